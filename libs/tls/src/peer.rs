//! The verdict of one node about the certificate of another, ahead of a connection and without a private key.

use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::{CertificateError, Error};

use crate::identity::{completed, read_certificates};
use crate::verify::{Link, Verifier};
use crate::{Purpose, Roots, TlsError};

/// Reads all certificates in a PEM file; at least one.
///
/// # Errors
/// As [`crate::Certificate::read`].
pub fn read_der(file: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let links = read_certificates(file)?.into_iter();
    Ok(links.map(|link| link.der).collect())
}

impl Roots {
    /// Verifies the node at `host` as a node that trusts `self` does: as a server and as a client. The node at `host` has
    /// `chain` in the file of its certificate, and trusts `own`.
    ///
    /// # Errors
    /// The error with which a handshake would fail.
    pub fn verify_peer(
        &self,
        chain: &[CertificateDer<'static>],
        own: &Self,
        host: &str,
        now: SystemTime,
    ) -> Result<(), Error> {
        let sent = match chain {
            [leaf] => {
                let leaf = Link::new(leaf).map_err(|_| CertificateError::BadEncoding)?;
                completed(&leaf, own, now)
            }
            _ => chain.to_vec(),
        };
        let (leaf, others) = sent.split_first().ok_or(Error::NoCertificatesPresented)?;
        let host = ServerName::try_from(host).map_err(|_| Error::UnsupportedNameType)?;
        let now = UnixTime::since_unix_epoch(now.duration_since(UNIX_EPOCH).unwrap_or_default());
        let verifier = Verifier::new(&self.clone().for_peers(), Purpose::Server)
            .map_err(|_| CertificateError::UnknownIssuer)?;
        verifier.verify_server_cert(leaf, others, &host, &[], now)?;
        verifier.verify_client_cert(leaf, others, now).map(drop)
    }
}
