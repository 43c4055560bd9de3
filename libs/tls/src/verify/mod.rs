//! The verification of certificates, by the rules of OpenSSL, which Pyro's programs use.
//!
//! The certificates that work with `pyro5-ns` must work here, and rustls-webpki 0.103 is made for the public web:
//!
//! - It refuses what labs make with `openssl`: version 1, a self-signed peer or one with `CA:TRUE`, a host in the common
//!   name.
//! - It checks neither the dates nor `CA:TRUE` of a trusted certificate, and ignores `keyUsage`.
//! - It refuses all constraints on directory names and URIs.
//!
//! Using it for modern chains alone would leave all of this code as a second path.
//!
//! So only the cryptography is rustls's here: `link` decodes a certificate, `chain` finds and checks the way to
//! a trusted one, and `names` compares names. `libs/tls/tests/openssl` compares the verdicts with those of Python.

mod chain;
mod link;
mod names;
mod refusal;
mod signature;

use std::cell::Cell;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, PeerMisbehaved,
    SignatureScheme,
};

use self::chain::Search;
pub(crate) use self::chain::{check_uses, date, issuers};
pub(crate) use self::link::Link;
pub use self::link::Purpose;
pub(crate) use self::names::text as attribute_text;
pub use self::refusal::Refusal;
pub(crate) use self::signature::SUPPORTED_KEYS;
use crate::config::provider;
use crate::roots::Rules;
use crate::{Roots, TlsError};

thread_local! {
    /// The names of the client that this thread has just verified. rustls takes no result from a verifier.
    static CLIENT_NAMES: Cell<Option<Vec<String>>> = const { Cell::new(None) };
}

/// Runs a step of a server's handshake. If that verifies the client, it also returns the names that give rights.
pub(crate) fn with_client_names<T>(step: impl FnOnce() -> T) -> (T, Option<Vec<String>>) {
    CLIENT_NAMES.set(None);
    (step(), CLIENT_NAMES.take())
}

/// The verification of the other side of connections.
#[derive(Debug)]
pub(crate) struct Verifier {
    roots: Roots,
    algorithms: WebPkiSupportedAlgorithms,
    /// False if a client may come without a certificate.
    pub(crate) demands_certificate: bool,
}

impl Verifier {
    /// Creates the verification of those who act as `purpose`.
    pub(crate) fn new(roots: &Roots, purpose: Purpose) -> Result<Self, TlsError> {
        if roots.is_empty() {
            let peer = purpose.name();
            return Err(TlsError::NoRoots { peer });
        }
        Ok(Self {
            roots: roots.clone(),
            algorithms: provider().signature_verification_algorithms,
            demands_certificate: true,
        })
    }

    fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        sent: &[CertificateDer<'_>],
        purpose: Purpose,
        now: UnixTime,
    ) -> Result<(Link, Vec<String>), Error> {
        let leaf = decode(leaf)?;
        let sent: Vec<Link> = sent.iter().filter_map(|der| decode(der).ok()).collect();
        let names = Search::verify(&leaf, &sent, &self.roots, purpose, now)?;
        Ok((leaf, names))
    }
}

impl ClientCertVerifier for Verifier {
    fn client_auth_mandatory(&self) -> bool {
        self.demands_certificate
    }

    /// The hints would name every trusted certificate in each handshake, and clients have one certificate.
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let (_, names) = self.verify(end_entity, intermediates, Purpose::Client, now)?;
        CLIENT_NAMES.set(Some(names));
        Ok(ClientCertVerified::assertion())
    }

    /// Verifies that the owner of a certificate has signed the handshake of TLS 1.2.
    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let mut schemes = self.algorithms.mapping.iter();
        let (_, algorithms) = schemes
            .find(|(scheme, _)| *scheme == dss.scheme)
            .ok_or(PeerMisbehaved::SignedHandshakeWithUnadvertisedSigScheme)?;
        let key = decode(cert)?.key;
        match key.verify(*algorithms, message, dss.signature()) {
            Some(true) => Ok(HandshakeSignatureValid::assertion()),
            _ => Err(CertificateError::BadSignature.into()),
        }
    }

    /// The same for TLS 1.3. rustls does not read all certificates, so it gets the public key.
    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = SubjectPublicKeyInfoDer::from(decode(cert)?.description.public_key);
        verify_tls13_signature_with_raw_key(message, &key, dss, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let (leaf, _) = self.verify(end_entity, intermediates, Purpose::Server, now)?;
        if leaf.names_host(server_name, self.roots.rules == Rules::Python) {
            return Ok(ServerCertVerified::assertion());
        }
        Err(CertificateError::NotValidForNameContext {
            expected: server_name.to_owned(),
            presented: leaf.hosts(),
        }
        .into())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        ClientCertVerifier::verify_tls12_signature(self, message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        ClientCertVerifier::verify_tls13_signature(self, message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

fn decode(der: &CertificateDer<'_>) -> Result<Link, Error> {
    Link::new(der).map_err(|_| CertificateError::BadEncoding.into())
}
