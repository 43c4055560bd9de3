//! The report of a failed command: its exit code and its two lines on standard error. The first
//! line is that of the original tools; the second says what can be done, unless the first does.

use std::io;
use std::path::PathBuf;

use hearth_cli::{Address, Attempt, ClientError, TlsFault};
use hearth_load::LoadError;
use hearth_wire::NamingErrorKind;
use hearth_wire::repr::str_repr;

use crate::nsctl::exit_code::{
    EXIT_CONFLICT, EXIT_DENIED, EXIT_FAILED, EXIT_NOT_FOUND, EXIT_TIMED_OUT, EXIT_UNREACHABLE,
    EXIT_USAGE,
};

const OUTCOME_UNKNOWN_HINT: &str =
    "the change may or may not have been applied; check before you retry";

/// The way out for a cluster whose nodes this release cannot talk to.
pub(crate) const UPGRADE_HINT: &str = "upgrade hearthd to 0.8.0 first, with the nsctl of that release, or stop all nodes and upgrade them together";

pub(crate) const TAKEN_HINT: &str = "`nsctl register --replace` replaces the existing entry";

const DENIED_HINT: &str = "one of these may help: the server's HMAC key (-k), the cluster key \
    (--cluster-key-file FILE, or --config FILE), -n localhost on the server's machine, or a rule in the server's --access file; \
    `nsctl access check` shows which rule decides";

/// The words by which a denial of `hearthd` names a remedy. A denial by the access rules has none of them.
const REMEDY_PHRASES: [&str; 2] = ["--cluster-key-file", "so this request needs"];

const WITHOUT_TLS: &str =
    "omit --tls-ca and --tls-cert, also as variables and in the config file, and unset PYRO_SSL";

/// The reason why a command failed.
#[derive(Debug)]
pub(crate) enum Failure {
    /// No name server was found.
    Locate(ClientError),
    /// A call failed.
    Call(ClientError),
    /// A call failed, and the command has a better hint than the general one.
    Hinted {
        /// The error, which gives the first line and the exit code.
        error: ClientError,
        /// The way out.
        hint: String,
    },
    /// A failure that the command describes itself.
    Explained {
        /// The reason.
        reason: String,
        /// The way out.
        hint: String,
        /// The exit code of `nsctl`.
        exit_code: u8,
    },
    /// A change was requested, and it is unknown if it was made.
    Unknown(ClientError),
    /// A node reported that it cannot serve; another node may be able to.
    NotHealthy,
    /// An address stands for no member, or for several.
    NoSingleMember(String),
    /// Standard input ended instead of answering a question.
    EndOfInput,
    /// An error of a local file or stream.
    Io(io::Error),
    /// A file that is not a valid snapshot, or received bytes that are not one.
    Snapshot(String),
    /// An import ended early. The names that were imported remain.
    Interrupted {
        /// The error that ended it.
        error: ClientError,
        /// What was done before, as a sentence.
        counts: String,
    },
    /// A file that would be overwritten.
    FileExists(PathBuf),
    /// Standard output is not a terminal, and the command needs one.
    NoTerminal,
    /// A load could not be run.
    Bench(LoadError),
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        Self::Call(error)
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

impl From<LoadError> for Failure {
    fn from(error: LoadError) -> Self {
        Self::Bench(error)
    }
}

impl Failure {
    /// Returns the failure for an error of locating the name server, or of a call.
    pub(crate) fn located(error: ClientError) -> Self {
        match error {
            error @ ClientError::NotLocated { .. } => Self::Locate(error),
            error => Self::Call(error),
        }
    }

    /// Returns the same failure with another hint.
    pub(crate) fn with_hint(self, hint: String) -> Self {
        let line = self.line();
        Self::Explained {
            reason: line.trim_start_matches("Error: ").to_owned(),
            hint,
            exit_code: self.exit_code(),
        }
    }

    /// The line of the original tools, such as `Error: NamingError - unknown name: zz`.
    pub(crate) fn line(&self) -> String {
        match self {
            Self::Locate(error) => format!("Error: {}", python_text(error)),
            Self::Call(error)
            | Self::Hinted { error, .. }
            | Self::Unknown(error)
            | Self::Interrupted { error, .. } => {
                format!("Error: {} - {}", class_name(error), python_text(error))
            }
            Self::NotHealthy => "Error: not healthy".into(),
            Self::EndOfInput => "Error: EOFError - EOF when reading a line".into(),
            Self::Io(error) => format!("Error: OSError - {error}"),
            Self::Snapshot(reason) | Self::NoSingleMember(reason) => format!("Error: {reason}"),
            Self::FileExists(path) => format!("Error: {} exists", path.display()),
            Self::NoTerminal => "Error: standard output is not a terminal".into(),
            Self::Bench(error) => format!("Error: {error}"),
            Self::Explained { reason, .. } => {
                format!("Error: {reason}")
            }
        }
    }

    /// The last line of the traceback that Python would print.
    pub(crate) fn traceback_end(&self) -> String {
        match self {
            Self::Locate(error)
            | Self::Call(error)
            | Self::Hinted { error, .. }
            | Self::Unknown(error)
            | Self::Interrupted { error, .. } => {
                let class = class_name(error);
                let module = if is_pyro_class(&class) {
                    "Pyro5.errors."
                } else {
                    ""
                };
                match python_text(error) {
                    text if text.is_empty() => format!("{module}{class}"),
                    text => format!("{module}{class}: {text}"),
                }
            }
            Self::NotHealthy => "not healthy".into(),
            Self::EndOfInput => "EOFError: EOF when reading a line".into(),
            Self::Io(error) => format!("OSError: {error}"),
            Self::Snapshot(reason) | Self::NoSingleMember(reason) => reason.clone(),
            Self::FileExists(path) => format!("{} exists", path.display()),
            Self::NoTerminal => "standard output is not a terminal".into(),
            Self::Bench(error) => error.to_string(),
            Self::Explained { reason, .. } => reason.clone(),
        }
    }

    /// The next step for the user, or the cause of the error.
    pub(crate) fn hint(&self) -> String {
        match self {
            Self::Locate(error) | Self::Call(error) => client_hint(error),
            Self::Unknown(_) => OUTCOME_UNKNOWN_HINT.into(),
            Self::NotHealthy => "`nsctl cluster status` shows the state of each member".into(),
            Self::NoSingleMember(_) => "`nsctl cluster members` lists the members".into(),
            Self::EndOfInput => "--yes skips the confirmation".into(),
            Self::Io(_) => {
                "this is an error of a local file or stream, not of the name server".into()
            }
            Self::Interrupted { counts, .. } => {
                format!("the import ended early ({counts}); repeat it to import the rest")
            }
            Self::FileExists(_) => "--yes replaces it".into(),
            Self::Snapshot(_) => "`nsctl snapshot save FILE` creates a new one".into(),
            Self::NoTerminal => {
                "--once prints one view; -o json prints one JSON line per interval".into()
            }
            Self::Bench(_) => "`nsctl help bench` describes the operations and options".into(),
            Self::Explained { hint, .. } | Self::Hinted { hint, .. } => hint.clone(),
        }
    }

    /// Returns true for a denial in which the server says what it requires. The server knows its own settings, whereas
    /// [`DENIED_HINT`] would also offer ways that do not work there.
    pub(crate) fn names_its_remedy(&self) -> bool {
        let Self::Call(error) = self else {
            return false;
        };
        let text = error.to_string();
        let is_denial = error.naming_kind() == Some(NamingErrorKind::Denied);
        is_denial && REMEDY_PHRASES.iter().any(|phrase| text.contains(phrase))
    }

    /// The exit code of `nsctl`.
    pub(crate) fn exit_code(&self) -> u8 {
        let error = match self {
            Self::Locate(error)
            | Self::Call(error)
            | Self::Hinted { error, .. }
            | Self::Interrupted { error, .. } => error,
            Self::FileExists(_) => return EXIT_CONFLICT,
            Self::NoTerminal | Self::NoSingleMember(_) => return EXIT_USAGE,
            Self::Explained { exit_code, .. } => {
                return *exit_code;
            }
            Self::Unknown(error) if error.is_timeout() => return EXIT_TIMED_OUT,
            _ => return EXIT_FAILED,
        };
        match kind_of(error) {
            Kind::Unknown | Kind::UnknownMember | Kind::UnknownLease | Kind::NoCandidate => {
                EXIT_NOT_FOUND
            }
            Kind::Taken | Kind::Conflict | Kind::Refused => EXIT_CONFLICT,
            Kind::Unreachable | Kind::NoQuorum => EXIT_UNREACHABLE,
            Kind::Denied => EXIT_DENIED,
            Kind::TimedOut => EXIT_TIMED_OUT,
            Kind::OutcomeUnknown | Kind::NotHearth | Kind::BadRegex | Kind::Other => EXIT_FAILED,
        }
    }
}

/// The kinds of errors that have their own exit code or hint.
enum Kind {
    Unknown,
    NoCandidate,
    Taken,
    Conflict,
    UnknownLease,
    BadRegex,
    Denied,
    TimedOut,
    NoQuorum,
    OutcomeUnknown,
    UnknownMember,
    Refused,
    NotHearth,
    Unreachable,
    Other,
}

fn kind_of(error: &ClientError) -> Kind {
    if error.is_denied() {
        return Kind::Denied;
    }
    if error.is_timeout() {
        return Kind::TimedOut;
    }
    match error {
        ClientError::Remote { exception, .. } => match error.naming_kind() {
            Some(NamingErrorKind::UnknownName) => Kind::Unknown,
            Some(NamingErrorKind::NameTaken) => Kind::Taken,
            Some(NamingErrorKind::Conflict) => Kind::Conflict,
            Some(NamingErrorKind::UnknownLease) => Kind::UnknownLease,
            Some(NamingErrorKind::TimedOut) => Kind::TimedOut,
            Some(NamingErrorKind::InvalidRegex) => Kind::BadRegex,
            Some(NamingErrorKind::UnknownMember) => Kind::UnknownMember,
            Some(NamingErrorKind::Refused) => Kind::Refused,
            Some(NamingErrorKind::NoQuorum) => Kind::NoQuorum,
            Some(NamingErrorKind::CannotAnswer) => Kind::Unreachable,
            Some(NamingErrorKind::OutcomeUnknown) => Kind::OutcomeUnknown,
            None if exception.class.name() == "TimeoutError" => Kind::TimedOut,
            _ => Kind::Other,
        },
        ClientError::NoCandidate { .. } => Kind::NoCandidate,
        ClientError::NotHearth { .. } => Kind::NotHearth,
        error if error.is_communication() => Kind::Unreachable,
        _ => Kind::Other,
    }
}

/// Says what to do about a failure of TLS.
pub(crate) fn tls_hint(fault: &TlsFault) -> String {
    match fault {
        TlsFault::NotTrusted => {
            "trust the CA of the server's certificate, or that certificate itself, with --tls-ca or PYRO_SSL_CACERTS"
                .into()
        }
        TlsFault::WrongHost { host, names } if names.is_empty() => format!(
            "the server's certificate names no host; `nsctl certs node {host}` makes one that does"
        ),
        TlsFault::WrongHost { host, names } => format!(
            "the server's certificate is for {}: connect to one of these, or make a certificate for {host} as well with \
             `nsctl certs node`",
            names.join(", ")
        ),
        TlsFault::Expired => {
            "the server needs a new certificate (`nsctl certs renew`), unless the clock of this machine is wrong".into()
        }
        TlsFault::NotYetValid => "compare the clocks of this machine and of the server".into(),
        TlsFault::WrongPurpose | TlsFault::Unverifiable(_) => {
            "the server needs a different certificate; `nsctl certs node` makes one".into()
        }
        TlsFault::Faulty(refusal) => refusal.explanation.clone(),
        TlsFault::NoCertificate => {
            "the server requires a client certificate: pass one with --tls-cert and --tls-key, or PYRO_SSL_CLIENTCERT and \
             PYRO_SSL_CLIENTKEY; `nsctl certs client` makes one"
                .into()
        }
        TlsFault::Refused(_) => {
            "use a certificate from a CA that the server trusts (hearthd --tls-client-ca, PYRO_SSL_CACERTS); \
             if you do, the server's log has the reason, such as an expired CA or a wrong clock"
                .into()
        }
        TlsFault::NotTls => {
            format!("this server has no TLS: {WITHOUT_TLS}")
        }
        TlsFault::Ended(_) => {
            format!("if this server has no TLS, {WITHOUT_TLS}; otherwise, its log has the reason")
        }
        _ => "the server's log has the reason".into(),
    }
}

fn client_hint(error: &ClientError) -> String {
    if let Some(fault) = error.tls_fault() {
        return match error {
            ClientError::NotLocated { attempts } => {
                format!("tried {}; {}", tried(attempts), tls_hint(fault))
            }
            _ => tls_hint(fault),
        };
    }
    match (kind_of(error), error) {
        _ if error.is_serializer_refused() => {
            "the server does not accept this serializer; without --serializer, NSCTL_SERIALIZER and PYRO_SERIALIZER, \
             nsctl finds one that it accepts"
                .into()
        }
        (Kind::Unknown, _) => "`nsctl list` shows the registered names".into(),
        (Kind::NoCandidate, _) => "`nsctl yplookup_any TAG` lists the names with a tag".into(),
        (Kind::Taken, _) => TAKEN_HINT.into(),
        (Kind::Conflict, _) => "nothing was changed; `nsctl get NAME` shows the current revision".into(),
        (Kind::UnknownLease, _) => {
            "the lease has expired or was revoked, or the id is wrong; `nsctl lease grant SECONDS` creates a new one".into()
        }
        (_, ClientError::Unsupported { .. }) => {
            format!("this nsctl needs hearthd 0.8.0 or later: {UPGRADE_HINT}")
        }
        (Kind::BadRegex, _) => {
            "expected a Python regular expression, which must match at the start of the name".into()
        }
        (Kind::Denied, ClientError::Remote { exception, .. })
            if exception.class.name() == "NamingError" =>
        {
            DENIED_HINT.into()
        }
        (Kind::Denied, ClientError::Connect { .. }) => DENIED_HINT.into(),
        (Kind::Denied, _) => {
            "the client's HMAC key (PYRO_HMAC_KEY or -k) must equal the server's, or both must be unset"
                .into()
        }
        (Kind::NoQuorum, _) => {
            "a majority of the cluster's voters must be running and able to reach each other".into()
        }
        (Kind::OutcomeUnknown, _) => {
            OUTCOME_UNKNOWN_HINT.into()
        }
        (Kind::UnknownMember, _) => "`nsctl cluster members` lists the node ids".into(),
        (Kind::Refused, _) => "`nsctl cluster status` shows the state of each member".into(),
        (Kind::NotHearth, _) => {
            "this command or option requires hearthd; this port may belong to pyro4-ns or pyro5-ns"
                .into()
        }
        (_, ClientError::NotLocated { attempts }) if !attempts.is_empty() => {
            format!("tried {}; `nsctl doctor` finds the cause", tried(attempts))
        }
        (_, ClientError::Protocol { source: hearth_wire::DecodeError::Version { found: ..48, .. }, .. }) => {
            "this server is older than Pyro4 4.38; to move its names, save the output of its own `pyro4-nsc list`, and \
             give that listing to `nsctl import`"
                .into()
        }
        (Kind::TimedOut, _) => "use --timeout SECONDS to wait longer".into(),
        (_, ClientError::WrongFamily { .. }) => {
            "use --protocol auto to detect the protocol; an HMAC key and the pickle serializers require Pyro4"
                .into()
        }
        _ if error.is_unserved() => {
            "nothing was changed; try again, or list other nodes with --endpoints".into()
        }
        (_, ClientError::Remote { address, .. }) => {
            format!("the name server at {address} raised this exception")
        }
        (Kind::Unreachable, ClientError::Closed { .. }) => {
            "the call may or may not have been executed".into()
        }
        (Kind::Unreachable, _) => {
            "check the host and the port; a cluster node opens its port only when a majority runs, and `nsctl doctor` \
             tells whether it waits for one"
                .into()
        }
        _ => "`nsctl help` describes commands and options".into(),
    }
}

fn tried(attempts: &[Attempt]) -> String {
    let attempts: Vec<String> = attempts.iter().map(ToString::to_string).collect();
    attempts.join("; ")
}

/// The name of the class that Pyro's own client raises for this error.
fn class_name(error: &ClientError) -> String {
    match error {
        ClientError::Remote { exception, .. } | ClientError::Undecodable { exception, .. } => {
            exception.class.name()
        }
        ClientError::Connect { .. } | ClientError::Rejected { .. } => "CommunicationError",
        ClientError::Closed { .. } => "ConnectionClosedError",
        ClientError::TimedOut { .. } => "TimeoutError",
        ClientError::Serializer { .. } | ClientError::Encode(_) => "SerializeError",
        ClientError::NotLocated { .. } | ClientError::NoCandidate { .. } => "NamingError",
        ClientError::Uri(_) | ClientError::NotHearth { .. } | ClientError::Unsupported { .. } => {
            "PyroError"
        }
        ClientError::Address(_) => "OverflowError",
        _ => "ProtocolError",
    }
    .to_owned()
}

fn is_pyro_class(class: &str) -> bool {
    hearth_wire::PyroClass::from_name(class).is_some()
}

/// The error's text with addresses in the form that Python prints.
fn python_text(error: &ClientError) -> String {
    let text = error.to_string();
    match error {
        ClientError::Connect { address, .. } | ClientError::Rejected { address, .. } => {
            text.replacen(&address.to_string(), &python_address(address), 1)
        }
        _ => text,
    }
}

fn python_address(address: &Address) -> String {
    match address {
        Address::Tcp { host, port } => format!("({}, {port})", str_repr(host)),
        Address::Unix(path) => path.display().to_string(),
    }
}

/// Returns the failure for arguments that cannot be used together.
pub(crate) fn invalid(reason: impl Into<String>, hint: &str) -> Failure {
    Failure::Explained {
        reason: reason.into(),
        hint: hint.to_owned(),
        exit_code: EXIT_USAGE,
    }
}

/// Returns the failure for a file or a value that cannot be used.
pub(crate) fn failed(reason: impl Into<String>, hint: &str) -> Failure {
    Failure::Explained {
        reason: reason.into(),
        hint: hint.to_owned(),
        exit_code: EXIT_FAILED,
    }
}

/// Returns the failure for a change that the present state does not allow.
pub(crate) fn refused(reason: impl Into<String>, hint: &str) -> Failure {
    Failure::Explained {
        reason: reason.into(),
        hint: hint.to_owned(),
        exit_code: EXIT_CONFLICT,
    }
}

#[cfg(test)]
mod tests {
    use hearth_wire::Exception;

    use super::*;

    fn raised(exception: Exception) -> Failure {
        Failure::Call(ClientError::Remote {
            address: Address::tcp("h", 1),
            exception: Box::new(exception),
        })
    }

    #[test]
    fn exceptions_are_told_apart_by_their_exit_code() {
        for (exception, code) in [
            (Exception::naming("unknown name: zz"), 3),
            (Exception::naming("name already registered: zz"), 4),
            (
                Exception::naming("invalid regex: nothing to repeat at position 0"),
                1,
            ),
            (Exception::naming("no quorum: 1 of 3 nodes"), 5),
            (Exception::naming("cannot answer: node is stopping"), 5),
            (
                Exception::naming("outcome unknown: no quorum since then"),
                1,
            ),
            (Exception::naming("unknown member: 7"), 3),
            (Exception::naming("unknown lease: 7"), 3),
            (Exception::naming("conflict: a has revision 7.0"), 4),
            (Exception::naming("timed out: a"), 124),
            (Exception::naming("refused: the last voter"), 4),
            (Exception::naming("denied: from elsewhere"), 6),
            (
                Exception::pyro(hearth_wire::PyroClass::SecurityError, "no"),
                6,
            ),
            (Exception::type_error("name must be a str"), 1),
        ] {
            let text = exception.text();
            assert_eq!(raised(exception).exit_code(), code, "{text}");
        }
    }

    #[test]
    fn a_denial_names_every_way_out() {
        let hint = raised(Exception::naming("denied: reading names from 10.0.0.1")).hint();
        for way in [
            "-k",
            "--cluster-key-file",
            "-n localhost",
            "--access",
            "nsctl access check",
        ] {
            assert!(hint.contains(way), "{way}: {hint}");
        }
    }

    #[test]
    fn a_denial_that_names_its_remedy_needs_no_hint() {
        let names_remedy = |text: &str| raised(Exception::naming(text)).names_its_remedy();
        assert!(names_remedy(
            "denied: a snapshot requires proof of the cluster key (nsctl --cluster-key-file FILE)"
        ));
        assert!(names_remedy(
            "denied: this server has an HMAC key, so this request needs that key (Pyro4)"
        ));
        assert!(!names_remedy(
            "denied: reading names from 10.0.0.1; the access rules of this name server (--access) do not allow it"
        ));
        assert!(!names_remedy("unknown name: --cluster-key-file"));
    }

    #[test]
    fn the_line_is_that_of_the_original_tools() {
        assert_eq!(
            raised(Exception::naming("unknown name: zz")).line(),
            "Error: NamingError - unknown name: zz"
        );
        let refused = ClientError::Connect {
            address: Address::tcp("h", 1),
            source: io::Error::from_raw_os_error(111),
        };
        assert_eq!(
            Failure::Call(refused).line(),
            "Error: CommunicationError - cannot connect to ('h', 1): [Errno 111] Connection refused"
        );
        let lost = ClientError::NotLocated { attempts: vec![] };
        assert_eq!(
            Failure::Locate(lost).line(),
            "Error: Failed to locate the nameserver"
        );
    }
}
