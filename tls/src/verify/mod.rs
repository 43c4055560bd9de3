//! The verification of certificates: rustls's own, and the exceptions that Python's ssl module makes.
//!
//! A certificate that is itself among the trusted ones is accepted, whatever it may be used for, if it is valid now and,
//! for a server, names the host. A server's certificate without alternative names names the host by its common name.

use std::sync::Arc;
use std::time::Duration;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{verify_tls13_signature, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

use crate::config::provider;
use crate::{Certificate, Roots, TlsError};

/// The verification of clients.
#[derive(Debug)]
pub(crate) struct Clients {
    trusted: Vec<CertificateDer<'static>>,
    chains: Arc<dyn ClientCertVerifier>,
    demands_certificate: bool,
}

impl Clients {
    pub(crate) fn new(roots: &Roots, demands_certificate: bool) -> Result<Self, TlsError> {
        let chains =
            WebPkiClientVerifier::builder_with_provider(Arc::new(roots.store()), provider())
                // The hints would name every trusted certificate in each handshake, and clients have one certificate.
                .clear_root_hint_subjects()
                .build()
                .map_err(|_| TlsError::NoRoots { peer: "client" })?;
        Ok(Self {
            trusted: roots.certificates.clone(),
            chains,
            demands_certificate,
        })
    }
}

impl ClientCertVerifier for Clients {
    fn client_auth_mandatory(&self) -> bool {
        self.demands_certificate
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.chains.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        if self.trusted.contains(end_entity) {
            check_validity(end_entity, now)?;
            return Ok(ClientCertVerified::assertion());
        }
        self.chains
            .verify_client_cert(end_entity, intermediates, now)
            .map_err(|error| explain(error, end_entity))
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chains.verify_tls12_signature(message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.chains.supported_verify_schemes()
    }
}

/// The verification of servers.
#[derive(Debug)]
pub(crate) struct Servers {
    trusted: Vec<CertificateDer<'static>>,
    chains: Arc<WebPkiServerVerifier>,
}

impl Servers {
    pub(crate) fn new(roots: &Roots) -> Result<Self, TlsError> {
        let chains =
            WebPkiServerVerifier::builder_with_provider(Arc::new(roots.store()), provider())
                .build()
                .map_err(|_| TlsError::NoRoots { peer: "server" })?;
        Ok(Self {
            trusted: roots.certificates.clone(),
            chains,
        })
    }
}

impl ServerCertVerifier for Servers {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if self.trusted.contains(end_entity) {
            check_validity(end_entity, now)?;
            check_name(end_entity, server_name)?;
            return Ok(ServerCertVerified::assertion());
        }
        let verified = self.chains.verify_server_cert(
            end_entity,
            intermediates,
            server_name,
            ocsp_response,
            now,
        );
        match verified {
            // rustls compares the name last, so everything else is verified.
            Err(Error::InvalidCertificate(
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
            )) => check_name(end_entity, server_name).map(|()| ServerCertVerified::assertion()),
            verified => verified.map_err(|error| explain(error, end_entity)),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chains.verify_tls12_signature(message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.chains.supported_verify_schemes()
    }
}

/// Verifies that the owner of a certificate has signed `message`. rustls does not read certificates of version 1, so it
/// gets their public key.
fn verify_signature(
    message: &[u8],
    der: &CertificateDer<'_>,
    dss: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, Error> {
    let algorithms = provider().signature_verification_algorithms;
    let certificate = describe(der)?;
    if certificate.version > 1 {
        return verify_tls13_signature(message, der, dss, &algorithms);
    }
    let key = SubjectPublicKeyInfoDer::from(certificate.public_key);
    verify_tls13_signature_with_raw_key(message, &key, dss, &algorithms)
}

fn describe(der: &CertificateDer<'_>) -> Result<Certificate, Error> {
    Certificate::from_der(der).map_err(|_| CertificateError::BadEncoding.into())
}

/// Gives its right name to the error about a certificate that nobody trusted has signed. rustls objects to the use of an
/// authority's certificate for a peer first, and to the signature if another authority has the same name.
fn explain(error: Error, der: &CertificateDer<'_>) -> Error {
    let is_untrusted = match &error {
        Error::InvalidCertificate(CertificateError::BadSignature) => true,
        Error::InvalidCertificate(CertificateError::Other(_)) => {
            Certificate::from_der(der).is_ok_and(|certificate| certificate.is_authority)
        }
        _ => false,
    };
    match is_untrusted {
        true => CertificateError::UnknownIssuer.into(),
        false => error,
    }
}

fn check_validity(der: &CertificateDer<'_>, now: UnixTime) -> Result<(), Error> {
    let certificate = describe(der)?;
    let now = std::time::UNIX_EPOCH + Duration::from_secs(now.as_secs());
    if now < certificate.not_before {
        return Err(CertificateError::NotValidYet.into());
    }
    if now > certificate.not_after {
        return Err(CertificateError::Expired.into());
    }
    Ok(())
}

/// Compares the alternative names with the host. A certificate without any is compared by its common name, as Python's
/// clients do. The error has the names of the certificate as people write them.
pub(crate) fn check_name(der: &CertificateDer<'_>, host: &ServerName<'_>) -> Result<(), Error> {
    let certificate = describe(der)?;
    if let ServerName::DnsName(host) = host
        && certificate.host_names.is_empty()
        && let Some(name) = certificate.names.first()
        && name.eq_ignore_ascii_case(host.as_ref())
    {
        return Ok(());
    }
    let parsed = rustls::server::ParsedCertificate::try_from(der);
    let compared = parsed.and_then(|parsed| rustls::client::verify_server_name(&parsed, host));
    compared.map_err(|_| {
        CertificateError::NotValidForNameContext {
            expected: host.to_owned(),
            presented: certificate.host_names,
        }
        .into()
    })
}
