//! Finds out whether a server speaks TLS, for health checks.
//!
//! The server is not verified, so nothing secret may be sent over such a connection.

use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::sign::SingleCertAndKey;
use rustls::{ClientConfig, DigitallySignedStruct, Error, SignatureScheme};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWrite, AsyncWriteExt, BufReader};
use tokio_rustls::TlsConnector;

use crate::Identity;
use crate::config::provider;

/// The first bytes of the records with which a TLS server answers: an alert, or its part of the handshake.
const RECORD_TYPES: [u8; 2] = [0x15, 0x16];

/// The reaction of a server to [`offer_unverified`].
#[derive(Debug)]
pub enum Offer<S> {
    /// The handshake is done.
    Accepted(S),
    /// The server has sent these first bytes of another protocol. Empty if it has closed the connection.
    Declined(Vec<u8>),
}

/// Begins a TLS handshake with the server at `host`, and accepts any certificate. Presents `identity` if the server asks
/// for a certificate. Has no timeout.
///
/// # Errors
/// The server speaks TLS, and the handshake has failed.
pub async fn offer_unverified<S: AsyncRead + AsyncWrite + Unpin>(
    stream: S,
    host: &str,
    identity: Option<Identity>,
) -> io::Result<Offer<impl AsyncRead + AsyncWrite + Unpin + use<S>>> {
    // An address as the name leaves the name out of the handshake.
    let name = ServerName::try_from(host.to_owned()).unwrap_or(Ipv4Addr::LOCALHOST.into());
    let connector = TlsConnector::from(Arc::new(config(identity).map_err(io::Error::other)?));
    let (mut hello, mut written) = (Vec::new(), Ok(0));
    let mut handshake = connector.connect_with(name, BufReader::new(stream), |connection| {
        written = connection.write_tls(&mut hello);
    });
    written?;
    if let Some(stream) = handshake.get_mut() {
        // A server of another protocol may answer and close before it has read everything.
        let _ = stream.write_all(&hello).await;
        let answer = stream.fill_buf().await.unwrap_or_default();
        if !answer.first().is_some_and(|it| RECORD_TYPES.contains(it)) {
            return Ok(Offer::Declined(answer.to_vec()));
        }
    }
    handshake.await.map(Offer::Accepted)
}

fn config(identity: Option<Identity>) -> Result<ClientConfig, Error> {
    let builder = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(AnyServer));
    let mut config = match identity {
        Some(identity) => {
            builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity.key)))
        }
        None => builder.with_no_client_auth(),
    };
    config.resumption = rustls::client::Resumption::disabled();
    Ok(config)
}

/// Accepts every server.
#[derive(Debug)]
struct AnyServer;

impl ServerCertVerifier for AnyServer {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        provider()
            .signature_verification_algorithms
            .supported_schemes()
    }
}
