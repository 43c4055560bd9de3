//! The `doctor` command: examines from where it runs what keeps Pyro programs from finding and using their name server.
//!
//! `survey` and `objects` collect the facts, `diagnosis`, `failover` and `environment` judge them. The texts of the findings
//! are the documentation of each cause.

mod by_host;
mod certificates;
mod diagnosis;
mod environment;
mod failover;
mod finding;
mod hosts;
mod objects;
mod readiness;
mod reported;
mod server;
mod survey;

use std::collections::BTreeMap;
use std::env;
use std::io::{self, IsTerminal};
use std::time::{Duration, SystemTime};

use clap::Args;
use hearth_cli::Protocol;
use hearth_wire::Family;
use indicatif::ProgressBar;
use serde_json::{Value as Json, json};
use tokio::task::JoinSet;

use self::environment::Programs;
use self::finding::Finding;
use self::objects::{Objects, Registry};
use self::readiness::Waiting;
use self::server::{State, Trouble};
use self::survey::{Broadcast, Plan, Survey};
use crate::nsctl::exit_code::EXIT_FAILED;
use crate::nsctl::outcome::Outcome;
use crate::nsctl::output::counted;
use crate::nsctl::session::Session;

/// The longest time for connecting and for each call, unless `--timeout` is shorter. A name server in use answers much
/// faster.
const CALL_TIMEOUT: Duration = Duration::from_secs(3);

/// Maximum number of name servers whose names are examined.
const REGISTRY_COUNT_MAX: usize = 4;

/// Interval at which the progress on a terminal moves.
const TICK: Duration = Duration::from_millis(100);

const EXAMPLES: &str = "\
Examples:
  nsctl doctor                     the name server that programs on this machine find
  nsctl -n neptune doctor          also the one on host neptune
  nsctl --endpoints a,b,c doctor   also these, and whether they are one cluster
  nsctl doctor --protocol pyro4    for an environment with Pyro4 programs only

Run it on the machine of the failing program, with the same PYRO_ variables. It works with pyro4-ns and pyro5-ns, too, and \
changes nothing. It usually takes three seconds, and about half a minute at most for a server that is slow or hangs.

It looks for name servers on this machine, by broadcast, at PYRO_NS_HOST and at the hosts given; compares keys, \
serializers, protocol versions and TLS; and checks the PYRO_ variables, the hosts file and the addresses of the \
registered objects. Where a port refuses connections, it asks /readyz at that port + 3 whether a node waits for a \
majority. Hearth also reports unhealthy names, and loopback addresses that other machines have registered. It warns if programs here would not survive the loss of a node. The exit code is 0 if there is no problem, and 1 if there is one; warnings and notes do not count.

JSON: {\"healthy\": false, \"findings\": [{\"severity\": \"problem\", \"cause\": \"hmac_key\", \"text\": \"...\", \
\"fix\": \"...\"}], \"places\": [...], \"objects\": [...]}";

/// Find out why clients cannot reach their name server or objects
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Doctor {}

impl Doctor {
    pub(crate) async fn run(&self, session: &Session) -> Outcome {
        let mut config = session.config.clone();
        let asked = config.connect.timeout.unwrap_or(CALL_TIMEOUT);
        config.connect.timeout = Some(asked.min(CALL_TIMEOUT));
        let mut findings = Vec::new();
        let mut is_tls_beyond_nsctl = false;
        if config.connect.tls.is_some() || session.tls_mistake.is_some() {
            findings = certificates::findings(&session.tls_files, SystemTime::now());
            match certificates::config(&session.tls_files) {
                Ok(as_python) => config.connect.tls = Some(as_python),
                Err(error) if session.tls_mistake.is_none() => {
                    findings.push(certificates::unreadable(&error));
                }
                Err(error) => is_tls_beyond_nsctl = error.is_unsupported(),
            }
        }
        let has_key = config.connect.hmac_key.is_some();
        let variables = variables();
        let serializer = variables.iter().find(|(name, _)| name == "PYRO_SERIALIZER");
        let plan = Plan {
            config: &config,
            session,
            pickle: serializer
                .and_then(|(_, name)| hearth_settings::values::serializer_named(name))
                .filter(|it| it.is_pickle() && !config.connect.serpent_fallbacks.is_empty()),
            is_tls_beyond_nsctl,
        };
        let progress = match io::stderr().is_terminal() {
            true => ProgressBar::new_spinner(),
            false => ProgressBar::hidden(),
        };
        progress.enable_steady_tick(TICK);
        progress.set_message("looking for name servers");
        let survey = plan.survey().await;
        progress.set_message("calling the registered objects");
        let objects = examine_objects(&survey).await;
        progress.finish_and_clear();

        let programs = match config.connect.protocol {
            Protocol::Only(Family::Pyro5) => Programs::Pyro5,
            Protocol::Only(Family::Pyro4) => Programs::Pyro4,
            Protocol::Auto if has_key || survey.is_pyro4_only() => Programs::Pyro4,
            Protocol::Auto => Programs::Both,
        };
        findings.extend(environment::findings(&variables, programs));
        findings.extend(session.config_file.iter().map(|file| {
            let file = file.display();
            Finding::note(
                "config_file",
                format!(
                    "nsctl has read its settings from {file}. Pyro programs do not read that file."
                ),
                "To check only what Pyro programs see, run nsctl --config '' doctor.",
            )
        }));
        findings.extend(diagnosis::findings(&survey, has_key));
        let own_name = survey.own_name.as_ref();
        findings.extend(
            objects
                .iter()
                .flat_map(|objects| objects.findings(own_name)),
        );
        findings.sort_by_key(|finding| finding.severity);
        let trap = |finding: &Finding| finding.cause == "hosts_file";
        if findings.iter().any(|f| trap(f) && f.is_problem()) {
            findings.retain(|finding| finding.is_problem() || !trap(finding));
        }
        outcome(&survey, &objects, &findings)
    }
}

/// Returns the `PYRO_` variables of this process in the order of their names.
fn variables() -> Vec<(String, String)> {
    let all = env::vars_os().map(|(name, value)| {
        let text = |part: std::ffi::OsString| part.to_string_lossy().into_owned();
        (text(name), text(value))
    });
    let mut variables: Vec<_> = all.filter(|(name, _)| name.starts_with("PYRO_")).collect();
    variables.sort();
    variables
}

/// Examines the objects of each registry once.
async fn examine_objects(survey: &Survey) -> Vec<Objects> {
    let mut registries: BTreeMap<&str, Registry> = BTreeMap::new();
    for (place, server) in survey.serving() {
        let registry = registries
            .entry(&server.registry)
            .or_insert_with(|| Registry {
                address: place.address.clone(),
                options: server.options.clone(),
                name_count: server.name_count,
                is_shared: false,
                is_here: place.is_here(),
            });
        registry.is_shared |= !server.is_local_only;
    }
    let mut tasks = JoinSet::new();
    // A server without a majority has no count, and would not list its names either.
    let countable = registries
        .into_values()
        .filter(|registry| registry.name_count.is_some());
    for registry in countable.take(REGISTRY_COUNT_MAX) {
        let own_name = survey.own_name.clone();
        tasks.spawn(async move { Objects::examine(&registry, own_name.as_ref()).await });
    }
    let mut objects = Vec::new();
    while let Some(done) = tasks.join_next().await {
        // A task that panics has printed its message.
        objects.extend(done);
    }
    objects
}

fn outcome(survey: &Survey, objects: &[Objects], findings: &[Finding]) -> Outcome {
    let places = places(survey);
    let width = places
        .iter()
        .map(|(place, _)| place.chars().count())
        .max()
        .unwrap_or(0);
    let mut lines: Vec<String> = places
        .iter()
        .map(|(place, state)| format!("{place:width$}  {state}"))
        .collect();
    let shown = findings.iter().filter(|finding| !finding.is_redundant);
    for finding in shown.clone() {
        lines.push(String::new());
        lines.push(finding.to_string());
        lines.extend(finding.details.iter().map(|line| format!("  {line}")));
        lines.push(format!("  -> {}", finding.fix));
    }
    let problem_count = shown.filter(|finding| finding.is_problem()).count();
    lines.push(String::new());
    lines.push(match problem_count {
        0 => "No problem found.".to_owned(),
        count => format!("{} found.", counted(count as u64, "problem")),
    });
    let places: Vec<Json> = places
        .iter()
        .map(|(place, state)| json!({"place": place, "state": state}))
        .collect();
    let findings: Vec<Json> = findings.iter().map(Finding::to_json).collect();
    Outcome::Report {
        lines,
        json: json!({
            "healthy": problem_count == 0,
            "findings": findings,
            "places": places,
            "objects": objects,
        }),
        exit_code: if problem_count == 0 { 0 } else { EXIT_FAILED },
    }
}

/// The places that were examined, each with what is there.
fn places(survey: &Survey) -> Vec<(String, String)> {
    let state = |state: &State| match state {
        State::Serves(server) => server.describe(),
        State::Fails(Trouble::NotListening) => "no server".to_owned(),
        State::Fails(Trouble::Waiting(Waiting::ForMajority)) => {
            "Hearth, waits for a majority".to_owned()
        }
        State::Fails(Trouble::Waiting(Waiting::StartingOrStopping)) => {
            "Hearth, starts or stops".to_owned()
        }
        State::Fails(Trouble::Key(_)) => {
            "name server, refuses the HMAC key or its absence".to_owned()
        }
        State::Fails(Trouble::Tls(_)) => "TLS handshake fails".to_owned(),
        State::Fails(Trouble::Denied(_)) => "Hearth, denies reading names".to_owned(),
        State::Fails(Trouble::Foreign(_)) => "another protocol".to_owned(),
        State::Fails(Trouble::NoAddress) => "no such host".to_owned(),
        State::Fails(_) => "not usable".to_owned(),
    };
    let mut places: Vec<_> = survey
        .places
        .iter()
        .map(|place| (place.address.to_string(), state(&place.state)))
        .collect();
    let broadcast = match &survey.broadcast {
        Broadcast::Off => "not sent, because PYRO_PREFER_IP_VERSION is 6".to_owned(),
        Broadcast::Failed(reason) => format!("cannot be sent: {reason}"),
        Broadcast::Answers(answers) if answers.is_empty() => "no answer".to_owned(),
        Broadcast::Answers(answers) => {
            let answers: Vec<_> = answers
                .iter()
                .map(|a| format!("{} from {}", a.uri, a.from))
                .collect();
            finding::some_of(&answers, 4)
        }
    };
    places.push((
        format!("broadcast, UDP port {}", survey.broadcast_port),
        broadcast,
    ));
    places
}
