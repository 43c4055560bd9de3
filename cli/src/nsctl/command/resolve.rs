//! The `resolve` command.

use clap::Args;
use hearth_cli::{Address, ClientError, NameServer, resolve, resolve_at};
use hearth_wire::Uri;
use hearth_wire::uri::{Location, Target};
use serde_json::json;

use super::uri_hint;
use crate::nsctl::failure::Failure;
use crate::nsctl::outcome::Outcome;
use crate::nsctl::session::{Effect, Place, Session};

const EXAMPLES: &str = "\
Examples:
  nsctl resolve PYRONAME:sensor.1
  nsctl resolve PYRONAME:sensor.1@neptune:9090   at the name server on that host
  nsctl resolve PYROMETA:sensor,outdoor          one of the objects with both tags, at random

JSON: {\"uri\": \"PYRO:obj@host:4000\"}";

/// Resolve a PYRONAME: or PYROMETA: URI to a PYRO: URI
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Resolve {
    /// The URI; its host overrides -n
    pub(crate) uri: String,
}

impl Resolve {
    pub(crate) async fn run(&self, session: &Session) -> Result<Outcome, Failure> {
        let uri =
            Uri::parse(&self.uri, session.config.ns_port).map_err(|error| Failure::Hinted {
                error: error.into(),
                hint: uri_hint::for_resolve(&self.uri),
            })?;
        let text = resolved(&uri, true, session).await?.to_string();
        Ok(Outcome::done(text.clone(), json!({"uri": text})))
    }
}

/// Resolves a URI at the name server that it names, or else at the name server of the session. `is_typed` is false
/// for a registered URI, which any client may have chosen.
pub(super) async fn resolved(uri: &Uri, is_typed: bool, session: &Session) -> Result<Uri, Failure> {
    let config = &session.config;
    if matches!(uri.target, Target::Object(_)) {
        return Ok(uri.clone());
    }
    if let Some(location @ Location::Tcp { .. }) = &uri.location {
        let mut config = config.clone();
        // The keys belong to the servers of the options, if there are any.
        if is_typed && matches!(session.place, Place::Pyro { host: None, .. }) {
            config.connect = session.options_without_file_keys();
        } else {
            let address = Address::from_location(location).map_err(ClientError::from)?;
            session.confine(&mut config.connect, &address).await;
        }
        return resolve(&uri.to_string(), &config)
            .await
            .map_err(Failure::located);
    }
    let work = async |server: &mut NameServer| Ok(resolve_at(server, uri, config).await?);
    let (_, resolved) = session.on_name_server(Effect::Reads, work).await?;
    Ok(resolved)
}
