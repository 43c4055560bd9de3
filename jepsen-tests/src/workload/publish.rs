//! The workload `publish`: programs keep a name each with `hearth.publish` and its default `ttl`
//! (`programs/publisher.py`). They are given one host name, but reach every node that runs,
//! and an outage of the cluster does not count against a
//! lease. So each name must remain the registration that it first was. Nothing listens at its address, which tempts
//! autoclean.

use std::collections::BTreeMap;
use std::sync::Arc;

use hearth_cli::wire::NamingErrorKind;
use hearth_cli::{ClientError, Registry};

use super::observers::PAUSE;
use super::program::FAMILIES;
use super::{Stage, Work, Workload, at_once, judged};
use crate::artifacts::{CheckerVerdict, FaultLine, Network};
use crate::check::steady::WrongRates;
use crate::check::{Verdict, Violation};
use crate::client::{Client, barrier};
use crate::error::Result;
use crate::history::{Action, Answer, Nanos, Operation, SECOND};
use crate::script::Script;
use crate::{node, programs};

/// The workload.
#[derive(Debug)]
pub struct Publish;

/// The name of the workload.
pub const NAME: &str = "publish";

const PUBLISHER: Script = Script(include_str!("../../programs/publisher.py"));

/// The kind of a look at a name. Its answer is the revision that created the name, or empty.
const LOOK: &str = "created";

const TTL: Nanos = 10 * SECOND;

impl Workload for Publish {
    fn name(&self) -> &'static str {
        NAME
    }

    fn about(&self) -> &'static str {
        "programs with the real Pyro4 and Pyro5 use hearth.publish; none loses its name, and no call hangs"
    }

    fn why_not_here(&self, _network: Network) -> Option<String> {
        programs::python().err()
    }

    fn work(&self, stage: Arc<Stage>) -> Work {
        let all = (0..).zip(FAMILIES);
        Box::pin(at_once(all.map(move |(number, family)| {
            publish(number, family, Arc::clone(&stage))
        })))
    }

    fn check(&self, history: &[Operation]) -> Vec<CheckerVerdict> {
        self.check_under(history, &[])
    }

    fn check_under(&self, history: &[Operation], faults: &[FaultLine]) -> Vec<CheckerVerdict> {
        let text = format!("{} looks at {} names", history.len(), FAMILIES.len());
        vec![judged(
            "no name is lost",
            NAME,
            check(history, faults),
            text,
        )]
    }
}

async fn publish(number: u32, family: &'static str, stage: Arc<Stage>) -> Result<()> {
    let name = format!("{NAME}.{family}");
    let uri = format!(
        "PYRO:dead@{}:1",
        node::place(&stage.run, stage.net.as_deref(), 1).0
    );
    let (server, mut environment) = stage.one_host_name(&name)?;
    let place = stage.net.as_deref().map(|it| (it, it.place_of_programs()));
    environment.extend(stage.swarm.client_environment(&stage.run));
    let args = [family, &server, &name, &uri];
    let mut process = PUBLISHER.start_with(&stage.run, place, &name, &args, environment)?;
    let mut client = stage.client(number);
    while !stage.is_over() {
        if let Some(status) = process.ended() {
            return Err(process.ended_early(status));
        }
        let (call, created) = (stage.recorder.now(), look(&mut client, &name).await);
        let told = client.record(call, Action::other(LOOK, &name), created.map(Answer::Text));
        if told.answer().is_none() {
            client.move_on();
        }
        tokio::time::sleep(5 * PAUSE).await;
    }
    Ok(())
}

async fn look(client: &mut Client, name: &str) -> std::result::Result<String, ClientError> {
    let connection = client.connection().await?;
    barrier(connection).await?;
    match Registry::on(connection).get(name).await {
        Err(error) if error.naming_kind() == Some(NamingErrorKind::UnknownName) => {
            Ok(String::new())
        }
        found => Ok(found?.created),
    }
}

fn check(history: &[Operation], faults: &[FaultLine]) -> Verdict {
    let wrong_rates = WrongRates::of(faults);
    let mut present: BTreeMap<&str, Option<&Operation>> = BTreeMap::new();
    for look in history {
        let (Some(name), Some(Answer::Text(created))) = (look.action.text_of(LOOK), look.answer())
        else {
            continue;
        };
        if let Some(before) = present.get_mut(name).and_then(Option::take)
            && before.answer() != look.answer()
            && !wrong_rates.overlap(before.call.saturating_sub(TTL), look.end)
        {
            return Verdict::Violated(Violation::new(
                name,
                "its running publisher lost it".to_owned(),
                [before, look],
            ));
        }
        if !created.is_empty() {
            present.insert(name, Some(look));
        }
    }
    match present.len() < FAMILIES.len() {
        true => Verdict::Undecided("a name was never registered".to_owned()),
        false => Verdict::Holds,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::tests::{assert_violated, ok};

    #[test]
    fn a_name_may_come_late_but_not_go_or_come_again() {
        let after = |last: &str| {
            let looks = [("a", ""), ("a", "1"), ("b", "2"), ("a", last)];
            let look = |(name, it): (&str, &str)| {
                ok(0, 0, 1, Action::other(LOOK, name), Answer::Text(it.into()))
            };
            check(&looks.map(look), &[])
        };
        assert_eq!(after("1"), Verdict::Holds);
        assert_violated(after(""), "lost it");
        assert_violated(after("3"), "lost it");
    }
}
