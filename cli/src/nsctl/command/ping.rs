//! The `ping` command.

use clap::Args;
use hearth_cli::{ClientError, Connection, NameServer};
use hearth_wire::Uri;
use hearth_wire::uri::Target;
use serde_json::json;

use super::resolve::resolved;
use crate::nsctl::failure::{Failure, failed, tls_hint};
use crate::nsctl::outcome::Outcome;
use crate::nsctl::session::Session;

/// Maximum number of lookups for a name whose URI names another name.
const LOOKUP_COUNT_MAX: usize = 8;

const EXAMPLES: &str = "\
Examples:
  nsctl ping
  nsctl --endpoints a,b,c --timeout 2 ping && echo up
  nsctl ping sensor.1        the object that is registered under this name

With a name, nsctl connects to the object's daemon, which confirms that it has the object. No method is called. The \
HMAC key, TLS, --protocol and --serializer apply to this connection too. Exit codes: 3 the name is not registered, \
5 the object cannot be reached, 6 its daemon refuses the key or certificate, 124 timed out.

JSON: {\"ok\": true}; with a name also \"name\" and \"uri\"";

/// Check that the name server responds, or the object behind a name
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Ping {
    /// A registered name, or a URI [default: the name server itself]
    pub(crate) name: Option<String>,
}

impl Ping {
    /// Pings the name server.
    pub(crate) async fn run(&self, name_server: &mut NameServer) -> Result<Outcome, Failure> {
        name_server.ping().await?;
        Ok(Outcome::done("Name server ping ok.", json!({"ok": true})))
    }

    /// Pings the object behind a name or a URI.
    pub(crate) async fn object(name: &str, session: &Session) -> Result<Outcome, Failure> {
        let uri = object_uri(name, session).await?;
        // The objects that are registered in a cluster share its HMAC key. A URI with a location can lead anywhere.
        let options = match Uri::parse(name, session.config.ns_port) {
            Ok(typed) if typed.location.is_some() => session.options_without_file_keys(),
            _ => session.config.connect.clone(),
        };
        if let Err(error) = Connection::connect_uri(&uri, &options).await {
            let hint = format!("{uri}: {}", hint(&error));
            return Err(Failure::Hinted { error, hint });
        }
        Ok(Outcome::report(
            vec![format!("{name} responds at {uri}")],
            json!({"ok": true, "name": name, "uri": uri.to_string()}),
        ))
    }
}

/// Returns the `PYRO:` URI that a name or a URI leads to.
async fn object_uri(name: &str, session: &Session) -> Result<Uri, Failure> {
    let parsed = Uri::parse(name, session.config.ns_port);
    let mut uri = parsed.unwrap_or_else(|_| Uri::name(name, None));
    for count in 0..LOOKUP_COUNT_MAX {
        uri = resolved(&uri, count == 0, session).await?;
        if matches!(uri.target, Target::Object(_)) {
            return Ok(uri);
        }
    }
    Err(failed(
        format!("{name} leads to no object within {LOOKUP_COUNT_MAX} lookups"),
        &format!("the last lookup returned {uri}; register the name with a PYRO: URI"),
    ))
}

/// Explains why the connection to an object failed.
fn hint(error: &ClientError) -> String {
    if let Some(fault) = error.tls_fault() {
        return tls_hint(fault);
    }
    match error {
        _ if error.is_denied() => {
            "the daemon is running, but its HMAC key differs from this one (PYRO_HMAC_KEY or -k), or only one side \
             has a key"
        }
        _ if error.is_timeout() => {
            "no response: the machine is off, a firewall drops the connection, or the daemon is busy"
        }
        ClientError::Rejected { reason, .. } if reason.contains("unknown object") => {
            "a daemon is running there, but it does not have this object; if it was restarted, it must register the \
             name again"
        }
        ClientError::Rejected { .. } => "the daemon is running, but it refused the connection",
        ClientError::Connect { .. } => {
            "the object's daemon is not running, or cannot be reached from this machine"
        }
        ClientError::WrongFamily { .. } => {
            "the daemon uses the other Pyro version; omit --protocol, and the HMAC key if it is Pyro5"
        }
        ClientError::Address(_) | ClientError::Uri(_) => "register the name again with a valid address",
        _ => "the server at this address is not a Pyro daemon, or it requires TLS",
    }
    .to_owned()
}
