//! The `register` command.

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use hearth_cli::{ABSENT, ClientError, IfTaken, NameServer, Registry};
use hearth_wire::NamingErrorKind;
use serde_json::json;

use super::uri_hint;
use crate::nsctl::args::tag_set;
use crate::nsctl::failure::{Failure, TAKEN_HINT};
use crate::nsctl::outcome::Outcome;

const EXAMPLES: &str = "\
Examples:
  nsctl register sensor.1 PYRO:obj_7@10.0.0.9:4000
  nsctl register sensor.1 PYRO:obj_8@10.0.0.9:4000 --replace
  nsctl register sensor.1 PYRO:obj_7@10.0.0.9:4000 --meta roof --meta outdoor
  nsctl register sensor.1 PYRO:obj_8@10.0.0.9:4000 --if-revision 1798832190425015.0
  nsctl register worker. PYRO:obj@10.0.0.9:4001 --unique --lease $lease

--lease, --if-revision and --unique require Hearth. The exit code is 4 if the name is taken or has another revision, and 3 \
if the lease has ended.

JSON: {\"name\": \"sensor.1\", \"uri\": \"PYRO:o@h:4000\", \"registered\": true}; with one of these three options \
also the keys of `nsctl get`";

/// Register a URI under a name
#[derive(Debug, Default, Args)]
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
    /// Remove the name when this lease ends; see `nsctl help lease`
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) lease: Option<String>,
    /// Replace the entry only if it has this revision; 0.0 means that the name is not registered
    #[arg(long, value_name = "REVISION", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) if_revision: Option<String>,
    /// Append a suffix that makes the name unique in the cluster
    #[arg(long, conflicts_with_all = ["replace", "if_revision"])]
    pub(crate) unique: bool,
}

impl Register {
    pub(crate) async fn run(&self, name_server: &mut NameServer) -> Result<Outcome, Failure> {
        if self.lease.is_some() || self.if_revision.is_some() || self.unique {
            return self.run_on_hearth(name_server).await;
        }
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

    async fn run_on_hearth(&self, name_server: &mut NameServer) -> Result<Outcome, Failure> {
        let mut registry = Registry::on(name_server.connection().await?);
        let (name, uri, tags, lease) = (&self.name, &self.uri, &self.meta, self.lease.as_deref());
        let record = if self.unique {
            registry.register_unique(name, uri, tags, lease).await
        } else {
            let revision = self
                .if_revision
                .as_deref()
                .or((!self.replace).then_some(ABSENT));
            registry.register(name, uri, tags, lease, revision).await
        };
        let record = record.map_err(|error| self.explain(error))?;
        let mut json = json!(record);
        json["registered"] = json!(true);
        Ok(Outcome::done(format!("Registered {}", record.name), json))
    }

    /// Adds the form of a URI to the server's refusal of an invalid one, and the way out to that of a taken name.
    fn explain(&self, error: ClientError) -> Failure {
        if self.if_revision.is_none() && error.naming_kind() == Some(NamingErrorKind::Conflict) {
            let hint = TAKEN_HINT.into();
            return Failure::Hinted { error, hint };
        }
        let exception = error.exception();
        let is_about_uri = exception.is_some_and(|raised| raised.class.name() == "PyroError");
        match uri_hint::for_register(&self.name, &self.uri) {
            Some(hint) if is_about_uri => Failure::Hinted { error, hint },
            _ => Failure::Call(error),
        }
    }
}
