//! Files with certificates and keys, read within a bound, and the blocks of PEM in them.

use std::path::Path;

use hearth_text::{FileProblem, TextFile, decode};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;

use crate::TlsError;

/// Maximum length of a file in bytes. The certificates of all public authorities have 0.2 MB.
const FILE_LEN_MAX: u64 = 4 << 20;

const BEGIN: &str = "-----BEGIN ";

/// The text of a file in PEM format.
pub(crate) struct Pem {
    pub(crate) text: String,
    /// True if it was saved as UTF-16, which OpenSSL does not read.
    pub(crate) is_utf16: bool,
}

/// The text between `-----BEGIN label-----` and `-----END label-----`.
pub(crate) struct Block<'a> {
    pub(crate) label: &'a str,
    /// `None` if the end is missing.
    body: Option<&'a str>,
}

impl Pem {
    /// Reads a file in UTF-8 or UTF-16. Around the blocks, any other bytes may stand as well, as with OpenSSL.
    pub(crate) fn read(file: &Path) -> Result<Self, TlsError> {
        let bytes = read(file)?;
        let lossy = String::from_utf8_lossy(&bytes);
        let text = match decode(&bytes) {
            Ok(text) => text,
            // UTF-16 that was appended to UTF-8 has blocks that would be lost.
            Err(_) if lossy.contains(BEGIN) && !lossy.contains("-\0-\0B\0") => lossy.to_string(),
            Err(error) => {
                let reason = match bytes.as_slice() {
                    [0x30, 0x81..=0x83, ..] | [0x30, _, 0x02, 0x01, ..] => {
                        "it is binary, in DER or PKCS #12 format; convert it with openssl x509 -inform der, \
                         openssl pkey -inform der or openssl pkcs12"
                            .to_owned()
                    }
                    _ => error.to_string(),
                };
                let file = name(file);
                return Err(TlsError::NotPem { file, reason });
            }
        };
        let is_utf16 = text.contains(BEGIN) && !lossy.contains(BEGIN);
        Ok(Self { text, is_utf16 })
    }

    /// Returns the blocks in their order. One that is commented out, with text in front of it, is none.
    pub(crate) fn blocks(&self) -> impl Iterator<Item = Block<'_>> {
        self.text.match_indices(BEGIN).filter_map(|(start, _)| {
            let (before, rest) = self.text.split_at(start);
            let before = before.trim_end_matches('\u{feff}');
            // Files without a last line end may have been joined.
            let is_joined = before.ends_with("-----");
            if !(before.is_empty() || before.ends_with(['\n', '\r']) || is_joined) {
                return None;
            }
            let (label, rest) = rest.strip_prefix(BEGIN)?.split_once("-----")?;
            let body = rest.split_once("-----");
            let body = body.filter(|(_, end)| end.starts_with("END "));
            Some(Block {
                label,
                body: body.map(|(body, _)| body),
            })
        })
    }
}

impl Block<'_> {
    /// Returns the content in DER format, or the reason why there is none.
    pub(crate) fn der(&self) -> Result<Vec<u8>, String> {
        let body = self.body.ok_or("its line -----END is missing")?;
        // rustls decodes only the labels that it knows.
        let block = format!("{BEGIN}CERTIFICATE-----\n{body}\n-----END CERTIFICATE-----\n");
        let der = CertificateDer::from_pem_slice(block.as_bytes());
        der.map(|der| der.to_vec())
            .map_err(|error| error.to_string())
    }
}

/// Reads a whole file.
pub(crate) fn read(file: &Path) -> Result<Vec<u8>, TlsError> {
    let read = TextFile::new(file, FILE_LEN_MAX).read_bytes();
    read.map(|(bytes, _)| bytes).map_err(|error| {
        let file = error.file;
        match error.problem {
            FileProblem::Unreadable(source) => TlsError::Unreadable { file, source },
            FileProblem::TooLong { len_max } => TlsError::TooLong { file, len_max },
            FileProblem::NoText(error) => {
                let reason = error.to_string();
                TlsError::NotPem { file, reason }
            }
        }
    })
}

/// The path in messages.
pub(crate) fn name(file: &Path) -> String {
    file.display().to_string()
}
