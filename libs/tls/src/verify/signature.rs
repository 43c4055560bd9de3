//! Public keys, and the signatures that are verified with them. The cryptography is rustls's.

use rustls::pki_types::SignatureVerificationAlgorithm;
use x509_parser::asn1_rs::{Any, FromDer};
use x509_parser::public_key::PublicKey as Parsed;
use x509_parser::x509::SubjectPublicKeyInfo;

use crate::config::provider;

/// The least length of an RSA key in bits, as in Python 3.10 and later.
const RSA_BITS_MIN: usize = 2048;

/// The greatest length of an RSA key in bits that rustls takes.
const RSA_BITS_MAX: usize = 8192;

/// The keys that work, for messages.
pub(crate) const SUPPORTED_KEYS: &str =
    "RSA with 2048 to 8192 bits, ECDSA with P-256, P-384 or P-521, or Ed25519";

/// The public key of a certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PublicKey {
    /// The content of its algorithm identifier.
    algorithm: Vec<u8>,
    bytes: Vec<u8>,
    rsa_bits: Option<usize>,
    /// Its type, for people.
    pub(crate) kind: String,
}

impl PublicKey {
    pub(super) fn new(info: &SubjectPublicKeyInfo<'_>) -> Option<Self> {
        let rsa_bits = match info.parsed() {
            Ok(Parsed::RSA(key)) => {
                let mut bytes = key.modulus.iter().skip_while(|byte| **byte == 0);
                let zeros = bytes.next()?.leading_zeros() as usize;
                Some(8 * (1 + bytes.count()) - zeros)
            }
            _ => None,
        };
        let parameters = info.algorithm.parameters.as_ref();
        let curve = parameters.and_then(|parameters| parameters.as_oid().ok());
        let kind = match (info.algorithm.algorithm.to_id_string().as_str(), rsa_bits) {
            (_, Some(bits)) => format!("RSA with {bits} bits"),
            ("1.2.840.113549.1.1.10", _) => "RSA-PSS".to_owned(),
            ("1.2.840.10040.4.1", _) => "DSA".to_owned(),
            ("1.3.101.113", _) => "Ed448".to_owned(),
            ("1.2.840.10045.2.1", _) => curve.map_or_else(
                || "ECDSA with explicit parameters".to_owned(),
                |curve| format!("ECDSA with the curve {curve}"),
            ),
            (other, _) => other.to_owned(),
        };
        Some(Self {
            algorithm: elements(info.raw)?.first()?.data.to_vec(),
            bytes: info.subject_public_key.data.to_vec(),
            rsa_bits,
            kind,
        })
    }

    /// Returns true if Python refuses it as too short.
    pub(crate) fn is_weak(&self) -> bool {
        self.rsa_bits.is_some_and(|bits| bits < RSA_BITS_MIN)
    }

    /// Returns true if rustls has its algorithm.
    pub(crate) fn is_supported(&self) -> bool {
        let all = provider().signature_verification_algorithms.all;
        self.rsa_bits.is_none_or(|bits| bits <= RSA_BITS_MAX)
            && all.iter().any(|algorithm| self.fits(*algorithm))
    }

    /// Returns true if the owner has signed `message`, with the first of `algorithms` that fits the key. `None` if none
    /// fits.
    pub(super) fn verify<'a>(
        &self,
        algorithms: impl IntoIterator<Item = &'a &'static dyn SignatureVerificationAlgorithm>,
        message: &[u8],
        signature: &[u8],
    ) -> Option<bool> {
        let mut algorithms = algorithms.into_iter();
        let algorithm = algorithms.find(|algorithm| self.fits(**algorithm))?;
        let verified = algorithm.verify_signature(&self.bytes, message, signature);
        Some(verified.is_ok())
    }

    fn fits(&self, algorithm: &dyn SignatureVerificationAlgorithm) -> bool {
        algorithm.public_key_alg_id().as_ref() == self.algorithm
    }
}

/// The signature of a certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Signature {
    /// The content of its algorithm identifier.
    pub(super) algorithm: Vec<u8>,
    /// The same in dotted numbers, without the parameters.
    pub(super) oid: String,
    pub(super) message: Vec<u8>,
    pub(super) bytes: Vec<u8>,
}

impl Signature {
    /// Returns true if the owner of `key` has made it. `None` if rustls lacks the algorithm for such a key.
    pub(super) fn is_by(&self, key: &PublicKey) -> Option<bool> {
        key.verify(self.algorithms(), &self.message, &self.bytes)
    }

    /// Returns true if a key of this type can have made it.
    pub(super) fn fits(&self, key: &PublicKey) -> bool {
        self.algorithms().any(|algorithm| key.fits(*algorithm))
    }

    fn algorithms(&self) -> impl Iterator<Item = &&'static dyn SignatureVerificationAlgorithm> {
        let all = provider().signature_verification_algorithms.all.iter();
        all.filter(|known| known.signature_alg_id().as_ref() == self.algorithm)
    }

    /// Returns true if rustls has its algorithm for some key.
    pub(super) fn is_supported(&self) -> bool {
        self.algorithms().next().is_some()
    }

    /// Returns the name of its digest if Python refuses that.
    pub(super) fn weak_digest(&self) -> Option<&'static str> {
        match self.oid.as_str() {
            "1.2.840.113549.1.1.4" => Some("MD5"),
            "1.2.840.113549.1.1.5" | "1.2.840.10045.4.1" | "1.2.840.10040.4.3" => Some("SHA-1"),
            _ => None,
        }
    }
}

/// Returns the elements of the sequence that `der` begins with.
pub(super) fn elements(der: &[u8]) -> Option<Vec<Any<'_>>> {
    items(Any::from_der(der).ok()?.1.data)
}

/// Returns the values that follow each other in `content`.
pub(super) fn items(mut content: &[u8]) -> Option<Vec<Any<'_>>> {
    let mut items = Vec::new();
    while !content.is_empty() {
        let (rest, item) = Any::from_der(content).ok()?;
        items.push(item);
        content = rest;
    }
    Some(items)
}
