//! The options that all commands of `nsctl` share. The doc comments in this file are help texts; man pages and
//! completions show them as well.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};
use hearth_cli::{Address, NameHealth, Protocol, variable};
use hearth_wire::{Family, Serializer};

/// The heading of the shared options in the help.
pub(crate) const SHARED_HEADING: &str = "Server and output";

/// The options that every command takes.
#[derive(Debug, Args)]
#[command(next_help_heading = SHARED_HEADING)]
pub(crate) struct Global {
    /// HOST or HOST:PORT of the name server [default: PYRO_NS_HOST, or the first that Pyro's clients find]
    #[arg(short = 'n', long, global = true, value_name = "HOST")]
    pub(crate) host: Option<String>,

    /// Port of the name server, on this machine unless -n names another
    #[arg(short, long, global = true, value_name = "PORT")]
    pub(crate) port: Option<u16>,

    /// Unix socket of the name server
    #[arg(short, long, global = true, value_name = "PATH")]
    pub(crate) unixsocket: Option<String>,

    /// Name servers to try in order: HOST, HOST:PORT or ./u:PATH. -n, -p and -u override the variable
    #[arg(
        long,
        global = true,
        value_name = "A,B,C",
        env = "NSCTL_ENDPOINTS",
        value_delimiter = ',',
        hide_env_values = true
    )]
    pub(crate) endpoints: Vec<Address>,

    /// Let wait, watch, top, lock and keep-alive use only the given nodes, as behind a tunnel or NAT
    #[arg(long, global = true)]
    pub(crate) no_learn: bool,

    /// TOML file with endpoints, keys and certificates; "" for none [default: ~/.config/hearth/nsctl.toml]
    #[arg(
        long,
        global = true,
        value_name = "FILE",
        env = "NSCTL_CONFIG",
        hide_env_values = true
    )]
    pub(crate) config: Option<OsString>,

    /// HMAC key. Other users of this machine can see it, so prefer PYRO_HMAC_KEY
    #[arg(short, long, global = true, value_name = "KEY")]
    pub(crate) key: Option<String>,

    /// Cluster key file; every command gets the rights of this key
    #[arg(
        long,
        global = true,
        value_name = "FILE",
        env = "NSCTL_CLUSTER_KEY_FILE",
        hide_env_values = true
    )]
    pub(crate) cluster_key_file: Option<PathBuf>,

    /// Connect with TLS and trust the servers that this CA signed; a file or directory
    #[arg(
        long,
        global = true,
        value_name = "FILE",
        env = "NSCTL_TLS_CA",
        hide_env_values = true
    )]
    pub(crate) tls_ca: Option<PathBuf>,

    /// Connect with TLS and present this certificate
    #[arg(
        long,
        global = true,
        value_name = "FILE",
        env = "NSCTL_TLS_CERT",
        hide_env_values = true
    )]
    pub(crate) tls_cert: Option<PathBuf>,

    /// Private key of --tls-cert [default: in the same file]
    #[arg(
        long,
        global = true,
        value_name = "FILE",
        env = "NSCTL_TLS_KEY",
        hide_env_values = true
    )]
    pub(crate) tls_key: Option<PathBuf>,

    /// Wire protocol
    #[arg(
        long,
        global = true,
        value_enum,
        env = "NSCTL_PROTOCOL",
        hide_env_values = true,
        default_value_t
    )]
    pub(crate) protocol: ProtocolArg,

    /// Serializer of calls and replies [default: PYRO_SERIALIZER, else one that the server accepts]
    #[arg(
        long,
        global = true,
        value_enum,
        env = "NSCTL_SERIALIZER",
        hide_env_values = true
    )]
    pub(crate) serializer: Option<SerializerArg>,

    /// Timeout for connecting, for each call, and for `wait`; 0 means no limit [default: PYRO_COMMTIMEOUT, else 30]
    #[arg(
        long,
        global = true,
        value_name = "SECONDS",
        env = "NSCTL_TIMEOUT",
        hide_env_values = true,
        value_parser = seconds
    )]
    pub(crate) timeout: Option<Duration>,

    /// Output format
    #[arg(
        short,
        long,
        global = true,
        value_enum,
        env = "NSCTL_OUTPUT",
        hide_env_values = true,
        default_value_t
    )]
    pub(crate) output: Format,

    /// Skip confirmation prompts
    #[arg(short, long, global = true)]
    pub(crate) yes: bool,

    /// Print progress, and the name server that was found
    #[arg(short, long, global = true)]
    pub(crate) verbose: bool,
}

impl Global {
    /// Returns the variable of Pyro with this name, or the option that overrides it.
    pub(crate) fn pyro_variable(&self, name: &str) -> Option<String> {
        let option = match name {
            "PYRO_SSL"
                if self.tls_ca.is_some() || self.tls_cert.is_some() || self.tls_key.is_some() =>
            {
                return Some("on".to_owned());
            }
            "PYRO_SSL_CACERTS" => &self.tls_ca,
            "PYRO_SSL_CLIENTCERT" => &self.tls_cert,
            "PYRO_SSL_CLIENTKEY" => &self.tls_key,
            _ => &None,
        };
        match option {
            Some(file) => Some(file.to_string_lossy().into_owned()),
            // The variable has the key of another certificate.
            None if name == "PYRO_SSL_CLIENTKEY" && self.tls_cert.is_some() => None,
            None => variable(name),
        }
    }
}

/// How results are printed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub(crate) enum Format {
    /// The text of pyro4-nsc and pyro5-nsc
    #[default]
    Text,
    /// Columns
    Table,
    /// One JSON document
    Json,
    /// Rows for a spreadsheet; see `nsctl help export`
    Csv,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub(crate) enum ProtocolArg {
    /// Detected from the server
    #[default]
    Auto,
    /// Pyro4 only
    Pyro4,
    /// Pyro5 only
    Pyro5,
}

impl From<ProtocolArg> for Protocol {
    fn from(protocol: ProtocolArg) -> Self {
        match protocol {
            ProtocolArg::Auto => Self::Auto,
            ProtocolArg::Pyro4 => Self::Only(Family::Pyro4),
            ProtocolArg::Pyro5 => Self::Only(Family::Pyro5),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum SerializerArg {
    Serpent,
    Json,
    Marshal,
    Msgpack,
    Pickle,
    Cloudpickle,
    Dill,
}

impl From<SerializerArg> for Serializer {
    fn from(serializer: SerializerArg) -> Self {
        match serializer {
            SerializerArg::Serpent => Self::Serpent,
            SerializerArg::Json => Self::Json,
            SerializerArg::Marshal => Self::Marshal,
            SerializerArg::Msgpack => Self::Msgpack,
            SerializerArg::Pickle => Self::Pickle,
            SerializerArg::Cloudpickle => Self::Cloudpickle,
            SerializerArg::Dill => Self::Dill,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum HealthArg {
    Healthy,
    Unhealthy,
    Unknown,
}

impl From<HealthArg> for NameHealth {
    fn from(health: HealthArg) -> Self {
        match health {
            HealthArg::Healthy => Self::Healthy,
            HealthArg::Unhealthy => Self::Unhealthy,
            HealthArg::Unknown => Self::Unknown,
        }
    }
}

pub(crate) fn seconds(text: &str) -> Result<Duration, String> {
    hearth_text::parse_duration(text).ok_or_else(|| {
        "expected a number of seconds, 0 or more, or a duration such as 90s or 10m".into()
    })
}

/// Returns the tags of a command line, each once.
pub(crate) fn tag_set(tags: &[String]) -> BTreeSet<String> {
    tags.iter().cloned().collect()
}
