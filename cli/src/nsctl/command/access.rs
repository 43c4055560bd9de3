//! The `access` commands, about the access file of a name server.

use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::sync::Arc;

use clap::{Args, Subcommand, ValueEnum};
use hearth_admin::access::{Access, Ask, FILE_LEN_MAX, Identity, Who};
use hearth_text::TextFile;
use serde_json::json;

use crate::nsctl::exit_code::EXIT_DENIED;
use crate::nsctl::failure::{Failure, failed, invalid};
use crate::nsctl::outcome::Outcome;
use crate::nsctl::output::error_line;

const EXAMPLES: &str = "\
Examples:
  nsctl access check --access rules.toml 10.1.7.12 write telescope.dome
  nsctl access check --access rules.toml unix admin
  nsctl access check 10.1.7.12+cluster-key admin       the rules of a server without an access file

Contacts no server. A rule that cannot have its effect is a mistake; hearthd --check-config also finds those that \
depend on its settings. Exit codes: 0 allowed, 1 the file has mistakes, 6 denied.

JSON: {\"allowed\": true, \"own_names_only\": false, \"line\": 12, \"who\": \"10.1.7.0/24\"}";

/// Check the access rules of a name server (hearthd --access)
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct AccessCommand {
    #[command(subcommand)]
    subject: Subject,
}

#[derive(Debug, Subcommand)]
enum Subject {
    /// Report whether a client may make a call, and which rule decides
    Check {
        /// The client: its address, unix or loopback. +key: it signs with the HMAC key; +cluster-key: it proves that key;
        /// +cert:NAME: it has a certificate with this name
        #[arg(value_parser = identity)]
        who: Identity,
        /// The right that the call requires
        #[arg(value_enum)]
        right: Right,
        /// The name to change [default: every name]
        name: Option<String>,
        /// The access file [default: the rules of a server without one]
        #[arg(
            long,
            value_name = "FILE",
            env = "HEARTH_ACCESS",
            hide_env_values = true
        )]
        access: Option<PathBuf>,
        /// Decide as a server with an HMAC key: a client with neither key nor certificate needs a rule with without_key
        #[arg(long)]
        server_has_key: bool,
        /// The protocol of the client
        #[arg(long, value_enum, default_value = "pyro")]
        via: Via,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Via {
    Pyro,
    Http,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Right {
    /// Look up, list and count names
    Read,
    /// Register, change and remove names
    Write,
    /// Change the cluster, and save snapshots
    Admin,
}

impl AccessCommand {
    pub(crate) fn run(self) -> Result<Outcome, Failure> {
        let Subject::Check {
            who,
            right,
            name,
            access: file,
            server_has_key,
            via,
        } = self.subject;
        if via == Via::Http && who.has_cluster_key {
            return Err(invalid(
                "no HTTP client can prove the cluster key",
                "use --via pyro for nsctl, or +key for a client with the bearer token",
            ));
        }
        let file = file.filter(|file| file.as_os_str() != "off");
        let access = match &file {
            Some(file) => {
                // The limit is on the text, and UTF-16 takes two bytes for most characters.
                let source = TextFile::new(file, 2 * FILE_LEN_MAX as u64).named_by("--access");
                let text = source.read().map_err(io::Error::other)?;
                Access::parse(&text).map_err(|mistakes| {
                    let lines: Vec<String> = mistakes.iter().map(ToString::to_string).collect();
                    failed(
                        format!("{}: {}", file.display(), lines.join("; ")),
                        "correct the access file; hearthd would refuse it too",
                    )
                })?
            }
            None => Access::default(),
        };
        let ask = match (right, name.as_deref()) {
            (Right::Read, _) => Ask::Read,
            (Right::Admin, _) => Ask::Admin,
            (Right::Write, Some(name)) => Ask::Write(name),
            (Right::Write, None) => Ask::WriteAll(""),
        };
        let access = match via {
            Via::Pyro => &access,
            Via::Http => access.for_http(),
        };
        let decision = match server_has_key {
            true => access.decide_keyed(&who, ask),
            false => access.decide(&who, ask),
        };
        if via == Via::Pyro && file.is_some() && matches!(decision.by, Some((_, Who::Loopback))) {
            error_line(
                "note: a cluster node with a host name judges Pyro clients at localhost by its own address; for such a node, check that address",
            );
        }
        if right == Right::Admin && file.is_none() && decision.is_allowed && !who.has_cluster_key {
            error_line("note: a node that has a cluster key gives this right only to cluster-key");
        }
        let line = decision.by.and_then(|(rule, _)| rule.line());
        let group = decision.by.map(|(_, who)| who.to_string());
        let verdict = match (decision.is_allowed, decision.is_for_own) {
            (false, _) => "denied",
            (true, false) => "allowed",
            (true, true) => "allowed for free names and its own",
        };
        let reason = match (&group, line, &file) {
            (Some(group), Some(line), Some(file)) => {
                format!(
                    "by the rule on line {line} of {}, for {group}",
                    file.display()
                )
            }
            (Some(group), ..) => format!("by the default rules, for {group}"),
            (None, ..) if server_has_key && !who.has_proof() => {
                "no rule with without_key allows it".to_owned()
            }
            (None, ..) => "no rule allows it".to_owned(),
        };
        Ok(Outcome::Message {
            text: Some(format!("{verdict}: {reason}")),
            json: json!({
                "allowed": decision.is_allowed,
                "own_names_only": decision.is_for_own,
                "line": line,
                "who": group,
            }),
            exit_code: if decision.is_allowed { 0 } else { EXIT_DENIED },
        })
    }
}

/// Reads a client such as `10.1.7.12`, `unix` or `loopback+key`.
fn identity(text: &str) -> Result<Identity, String> {
    let mut parts = text.split('+');
    let address = match parts.next().unwrap_or_default() {
        "unix" => None,
        "loopback" => Some(IpAddr::V4(Ipv4Addr::LOCALHOST)),
        address => Some(address.parse().map_err(|_| {
            format!(
                "invalid client '{address}': expected an IP address such as 10.1.7.12, unix or loopback"
            )
        })?),
    };
    let mut identity = Identity {
        address,
        has_key: false,
        has_cluster_key: false,
        certificate_names: Arc::default(),
    };
    let mut names = Vec::new();
    for proof in parts {
        match proof {
            "key" => identity.has_key = true,
            "cluster-key" => identity.has_cluster_key = true,
            _ => match proof.strip_prefix("cert:") {
                Some(name) => names.push(name.to_owned()),
                None => {
                    return Err(format!(
                        "unknown proof '{proof}'; expected key, cluster-key or cert:NAME"
                    ));
                }
            },
        }
    }
    identity.certificate_names = names.into();
    Ok(identity)
}
