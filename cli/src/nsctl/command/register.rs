//! The `register` command.

use clap::Args;
use hearth_cli::{ClientError, IfTaken, NameServer};
use serde_json::json;

use super::uri_hint;
use crate::nsctl::args::tag_set;
use crate::nsctl::failure::Failure;
use crate::nsctl::outcome::Outcome;

const EXAMPLES: &str = "\
Examples:
  nsctl register sensor.1 PYRO:obj_7@10.0.0.9:4000
  nsctl register sensor.1 PYRO:obj_8@10.0.0.9:4000 --replace
  nsctl register sensor.1 PYRO:obj_7@10.0.0.9:4000 --meta roof --meta outdoor

JSON: {\"name\": \"sensor.1\", \"uri\": \"PYRO:o@h:4000\", \"registered\": true}";

/// Register a URI under a name
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Register {
    /// The name
    pub(crate) name: String,
    /// The object's URI: PYRO:OBJECT_ID@HOST:PORT
    pub(crate) uri: String,
    /// Replace an existing entry, including its tags
    #[arg(long)]
    pub(crate) replace: bool,
    /// Metadata tag; may be repeated
    #[arg(long, value_name = "TAG")]
    pub(crate) meta: Vec<String>,
}

impl Register {
    pub(crate) async fn run(&self, name_server: &mut NameServer) -> Result<Outcome, Failure> {
        let if_taken = match self.replace {
            true => IfTaken::Replace,
            false => IfTaken::Refuse,
        };
        let tags = Some(tag_set(&self.meta)).filter(|tags| !tags.is_empty());
        name_server
            .register(&self.name, &self.uri, if_taken, tags.as_ref())
            .await
            .map_err(|error| self.explain(error))?;
        Ok(Outcome::done(
            format!("Registered {}", self.name),
            json!({"name": self.name, "uri": self.uri, "registered": true}),
        ))
    }

    /// Adds the form of a URI to the server's refusal of an invalid one.
    fn explain(&self, error: ClientError) -> Failure {
        let exception = error.exception();
        let is_about_uri = exception.is_some_and(|raised| raised.class.name() == "PyroError");
        match uri_hint::for_register(&self.name, &self.uri) {
            Some(hint) if is_about_uri => Failure::Hinted { error, hint },
            _ => Failure::Call(error),
        }
    }
}
