//! The configurations of rustls.

use std::sync::{Arc, LazyLock};

use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::sign::SingleCertAndKey;
use rustls::{ClientConfig, ServerConfig};

use crate::verify::Verifier;
use crate::{Identity, Purpose, Roots, TlsError};

/// The cryptography of all connections.
pub(crate) fn provider() -> Arc<CryptoProvider> {
    static PROVIDER: LazyLock<Arc<CryptoProvider>> =
        LazyLock::new(|| Arc::new(aws_lc_rs::default_provider()));
    Arc::clone(&PROVIDER)
}

/// Returns the configuration of a server that presents `identity`. With `clients`, each client must present a
/// certificate that is among them or signed by one of them.
///
/// # Errors
/// [`TlsError`] if `clients` trusts nobody.
pub fn server_config(
    identity: &Identity,
    clients: Option<&Roots>,
) -> Result<Arc<ServerConfig>, TlsError> {
    configure_server(identity, clients, true)
}

/// As [`server_config`], but a client may present no certificate at all; one that it presents must be trusted. The
/// caller decides what such a client may do: see [`crate::ServerStream::has_client_certificate`].
///
/// # Errors
/// [`TlsError`] if `clients` trusts nobody.
pub fn server_config_for_anonymous_clients(
    identity: &Identity,
    clients: Option<&Roots>,
) -> Result<Arc<ServerConfig>, TlsError> {
    configure_server(identity, clients, false)
}

fn configure_server(
    identity: &Identity,
    clients: Option<&Roots>,
    demands_certificate: bool,
) -> Result<Arc<ServerConfig>, TlsError> {
    let builder =
        ServerConfig::builder_with_provider(provider()).with_safe_default_protocol_versions()?;
    let builder = match clients {
        Some(roots) => {
            let mut verifier = Verifier::new(roots, Purpose::Client)?;
            verifier.demands_certificate = demands_certificate;
            builder.with_client_cert_verifier(Arc::new(verifier))
        }
        None => builder.with_no_client_auth(),
    };
    let key = match clients {
        Some(roots) => identity.completed_from(roots).key,
        None => Arc::clone(&identity.key),
    };
    let resolver = SingleCertAndKey::from(key);
    let mut config = builder.with_cert_resolver(Arc::new(resolver));
    // No program of Pyro resumes a session, and each ticket costs a client's connection memory and bytes.
    config.send_tls13_tickets = 0;
    config.session_storage = Arc::new(rustls::server::NoServerSessionStorage {});
    Ok(Arc::new(config))
}

/// Returns the configuration of a client that accepts servers whose certificate is among `roots` or signed by one of
/// them, and valid for the host that it connects to. If the server asks for a certificate, it presents `identity`.
///
/// # Errors
/// [`TlsError`] if `roots` trusts nobody.
pub fn client_config(
    identity: Option<&Identity>,
    roots: &Roots,
) -> Result<Arc<ClientConfig>, TlsError> {
    let builder = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(Verifier::new(roots, Purpose::Server)?));
    let mut config = match identity {
        Some(identity) => {
            let resolver = SingleCertAndKey::from(identity.completed_from(roots).key);
            builder.with_client_cert_resolver(Arc::new(resolver))
        }
        None => builder.with_no_client_auth(),
    };
    config.resumption = rustls::client::Resumption::disabled();
    Ok(Arc::new(config))
}
