//! The `cluster wait` command: the gates before and after the restart of a node, for the printed steps and for the playbook.
//! It repeats a gate of `setup/plan/gates.rs` until that opens.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use serde_json::json;

use crate::nsctl::failure::{Failure, invalid, refused};
use crate::nsctl::health_status::{PROBE_TIMEOUT, is_pending, poll};
use crate::nsctl::outcome::Outcome;
use crate::nsctl::session::Session;
use crate::nsctl::setup::observe::comparison::{has_external_hmac_key, hmac_key_problem};
use crate::nsctl::setup::observe::record::{Record, last_run};
use crate::nsctl::setup::observe::views::{AdminClient, View, Views};
use crate::nsctl::setup::plan::gates;
use crate::nsctl::setup::spec::cluster_file::ClusterSpec;
use crate::nsctl::setup::spec::host::Host;
use crate::nsctl::setup::spec::hosts::Hosts;

/// The longest wait, unless `--timeout` gives another.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The time after which the voters repeat a probe that has passed, while somebody asks.
const PROBE_INTERVAL: Duration = Duration::from_secs(6);

const EXAMPLES: &str = r#"Examples:
  nsctl cluster wait lab beta --may-stop && ssh beta 'sudo systemctl stop hearthd && sudo reboot'
  nsctl cluster wait lab beta    before you stop the next node

A node is back when another voter sees it serve, and the voters can open new connections to each other. A voter may stop when the cluster works as well without it, so a broken voter may, and the only one that can hold the floating address may not. With one or two voters, that is when all serve. Unlike `cluster health`, this passes while members differ in their settings. It reaches the cluster through DIR/admin/nsctl.toml, and waits up to 60 s, or for --timeout.

Exit codes: 0 it is so, 4 not in time (the reason is printed).

JSON: {"host": "beta"}"#;

/// Wait until a node is back in the cluster, or until it may be stopped
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Wait {
    /// The directory that `cluster init` wrote
    dir: PathBuf,

    /// The name of the node's directory in DIR
    #[arg(id = "node", value_name = "HOST")]
    name: String,

    /// Wait until the cluster can do without the node
    #[arg(long)]
    may_stop: bool,

    /// For the playbook: the node must also run the files of its directory, and answer the administrator
    #[arg(long, hide = true)]
    changed: bool,

    /// For the playbook: the node has got another certificate or CA, so probes from before do not count
    #[arg(long, hide = true)]
    reprobe: bool,

    /// For the playbook: no more voters than this could fail before the change, so no more need to afterwards
    #[arg(long, hide = true)]
    could_fail: Option<usize>,

    /// For the playbook: a warning of the plan, which is the likely cause of a failure
    #[arg(long, hide = true)]
    suspect: Option<String>,

    /// For the playbook: the node is new, so it must have the HMAC key of the others
    #[arg(long, hide = true)]
    joins: bool,

    /// For the playbook: the plan's warning that this copy is behind, or an empty text. The wait fails if a later run of apply
    /// begins, because that may be stopping a voter that `--limit` has left out here
    #[arg(long, hide = true)]
    behind: Option<String>,
}

/// The result of one check of the gate.
enum Check<'a> {
    /// With the view that has opened it.
    Open(&'a View),
    /// With the reason, which may go away.
    Closed(String),
    /// With a reason that no wait removes.
    Failed(String),
}

impl Wait {
    pub(crate) async fn run(&self, session: &Session) -> Result<Outcome, Failure> {
        let spec = ClusterSpec::read(&self.dir)?;
        let hosts = Hosts::read(&self.dir, &spec)?;
        let host = self.find_host(&hosts)?;
        let client = AdminClient::new(&self.dir)?;
        let record = Record::read(&self.dir)?;
        let timeout = node_timeout(session);

        // The time at which the gate has opened, unless it has closed again.
        let mut open_since = None;
        let request = async |waited: Duration| {
            let views = client.ask().await;
            match self.check(&hosts, host, &record, &views) {
                Check::Open(view) => {
                    let since = *open_since.get_or_insert(waited);
                    (Ok(()), self.confirm_until(view, since, waited, timeout))
                }
                Check::Closed(reason) => {
                    open_since = None;
                    (Err(reason), timeout)
                }
                Check::Failed(reason) => (Err(reason), Duration::ZERO),
            }
        };
        let result = poll(request).await;
        result.map_err(|reason| self.failure(host, &reason))?;

        let name = &host.name;
        let text = if self.may_stop {
            format!("{name} may stop")
        } else {
            format!("{name} is back in the cluster")
        };
        Ok(Outcome::done(text, json!({"host": name})))
    }

    fn find_host<'a>(&self, hosts: &'a Hosts) -> Result<&'a Host, Failure> {
        let is_meant = |host: &&Host| host.name.eq_ignore_ascii_case(&self.name);
        hosts.all.iter().find(is_meant).ok_or_else(|| {
            let names: Vec<&str> = hosts.all.iter().map(|host| host.name.as_str()).collect();
            invalid(
                format!("{} has no node {:?}", self.dir.display(), self.name),
                &format!("name one of these: {}", names.join(", ")),
            )
        })
    }

    fn check<'a>(
        &self,
        hosts: &Hosts,
        host: &Host,
        record: &Record,
        views: &'a Views,
    ) -> Check<'a> {
        // Of two such warnings, the greater one names the later run.
        let behind_now = record.behind_warning(views.members().filter_map(last_run));
        if self.behind.is_some() && behind_now > self.behind {
            return Check::Failed("another run of apply has begun".to_owned());
        }
        let gate = if self.may_stop {
            gates::may_stop(views, host, hosts.voters().count())
        } else {
            gates::is_back(views, host, self.could_fail)
        };
        let view = match gate {
            Ok(view) => view,
            Err(reason) => return Check::Closed(reason),
        };
        if !self.changed {
            return Check::Open(view);
        }
        // Fail at once for a wrong HMAC key, because the node admits the wrong clients for as long as it runs.
        if self.joins
            && let Some(problem) = new_node_key_problem(hosts, host, views, view)
        {
            return Check::Failed(format!("it {problem}"));
        }
        if let Some(settings) = hosts.settings_of(host)
            && let Some(reason) = gates::unapplied_change(&self.dir, host, settings, views, view)
        {
            return Check::Closed(reason);
        }
        Check::Open(view)
    }

    /// Returns until when to keep checking a gate that has been open `since` that time. All times count from the first check.
    fn confirm_until(
        &self,
        view: &View,
        since: Duration,
        now: Duration,
        timeout: Duration,
    ) -> Duration {
        if self.may_stop && is_pending(&view.health) {
            // Give the pending probes time. They may yet show that the floating address cannot move to the last restarted node.
            timeout.min(since + PROBE_TIMEOUT)
        } else if self.reprobe && now < since + PROBE_INTERVAL {
            // Keep checking until the voters have repeated their probes with the new certificates.
            Duration::MAX
        } else {
            Duration::ZERO
        }
    }

    fn failure(&self, host: &Host, reason: &str) -> Failure {
        let name = &host.name;
        if self.may_stop {
            return refused(
                format!("{name} must not be stopped: {reason}"),
                "first mend what `nsctl cluster health` reports, or replace a voter that is lost. If the cluster has no majority \
                 and the change would mend that, stop all nodes, and start them together",
            );
        }
        let likely_cause = match &self.suspect {
            Some(warning) => format!("{warning}.\n  "),
            None => String::new(),
        };
        refused(
            format!("{name} is not back in the cluster: {likely_cause}{reason}"),
            &format!(
                "stop no other node, and read this one's log. If it only needs more time, use --timeout SECONDS. {}",
                host.firewall_hint()
            ),
        )
    }
}

/// Returns a problem if a new node lacks the HMAC key that the others have from outside the directories, or from only some of them.
fn new_node_key_problem(hosts: &Hosts, host: &Host, views: &Views, view: &View) -> Option<String> {
    let settings = hosts.settings_of(host);
    let has_key_in_settings = settings.is_some_and(|settings| settings.hmac_key().is_some());
    let keys_may_differ = hosts.differ_in_hmac_key() || views.members().any(has_external_hmac_key);
    if has_key_in_settings || !keys_may_differ {
        return None;
    }
    hmac_key_problem(&view.status, view.member_on(host)?)
}

/// Returns the longest wait for a node.
pub(super) fn node_timeout(session: &Session) -> Duration {
    if session.is_timeout_typed {
        session.wait_limit.unwrap_or(Duration::MAX)
    } else {
        TIMEOUT
    }
}
