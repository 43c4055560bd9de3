//! The files of TLS that Pyro's items name for a client.

use std::path::PathBuf;
use std::sync::Arc;

use hearth_tls::rustls::ClientConfig;
use hearth_tls::{Identity, Part, Roots, TlsError, client_config};

/// The files of a client's TLS.
#[derive(Clone, Default)]
#[non_exhaustive]
pub struct TlsFiles {
    /// `SSL_CACERTS`: a file or directory. The authorities that this machine trusts are trusted, too.
    pub authorities: Option<PathBuf>,
    /// `SSL_CLIENTCERT`.
    pub certificate: Option<PathBuf>,
    /// `SSL_CLIENTKEY`.
    pub key: Option<PathBuf>,
    password: Option<String>,
}

/// Hides the password.
impl std::fmt::Debug for TlsFiles {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TlsFiles")
            .field("authorities", &self.authorities)
            .field("certificate", &self.certificate)
            .field("key", &self.key)
            .finish_non_exhaustive()
    }
}

impl TlsFiles {
    /// Takes the values that `variable` returns for the names of `PYRO_SSL_*` variables. An empty one is none.
    pub fn from_variables(variable: impl Fn(&str) -> Option<String>) -> Self {
        let text = |name| variable(name).filter(|value| !value.is_empty());
        let path = |name| text(name).map(PathBuf::from);
        Self {
            authorities: path("PYRO_SSL_CACERTS"),
            certificate: path("PYRO_SSL_CLIENTCERT"),
            key: path("PYRO_SSL_CLIENTKEY"),
            password: text("PYRO_SSL_CLIENTKEYPASSWD"),
        }
    }

    /// Reads the client's certificate and key, if it has any.
    ///
    /// # Errors
    /// As [`Identity::read`].
    pub fn identity(&self) -> Result<Option<Identity>, TlsError> {
        let password = self.password.as_deref().map(str::as_bytes);
        let read = |certificate| Identity::read(certificate, self.key.as_deref(), password);
        self.certificate.as_deref().map(read).transpose()
    }

    /// Reads all files. The error begins with the variable that is at fault, and a colon.
    pub(crate) fn config(&self) -> Result<Arc<ClientConfig>, String> {
        let of_authorities = |error| format!("PYRO_SSL_CACERTS: {error}");
        let named = self.authorities.as_deref().map(Roots::read).transpose();
        let roots = named.map_err(of_authorities)?.unwrap_or_default();
        let identity = self.identity().map_err(|error| {
            let variable = match error.part(self.key.as_deref()) {
                Part::Certificate => "PYRO_SSL_CLIENTCERT",
                Part::Key => "PYRO_SSL_CLIENTKEY",
                Part::Password => "PYRO_SSL_CLIENTKEYPASSWD",
            };
            format!("{variable}: {error}")
        })?;
        let roots = roots.and(Roots::of_this_machine());
        client_config(identity.as_ref(), &roots).map_err(of_authorities)
    }
}
