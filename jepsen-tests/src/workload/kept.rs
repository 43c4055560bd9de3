//! The workload `kept`: real Pyro4 and Pyro5 programs that look for the name server once, and keep their proxy. They use the
//! floating address if the run has one, and otherwise node 1. A partition gives that address a holder on each side.

use std::collections::BTreeMap;
use std::process::Command;
use std::sync::Arc;
use std::time::Instant;

use hearth_cli::Address;

use super::program::{FAMILIES, Finds, Program};
use super::slots::Slots;
use super::{FINAL_READ_TIMEOUT, Stage, Work, Workload, at_once, judged, names, pyro};
use crate::artifacts::{CheckerVerdict, Network};
use crate::check::{Verdict, Violation};
use crate::error::Result;
use crate::history::{Action, Operation};
use crate::{node, programs};

/// The workload.
#[derive(Debug)]
pub struct KeptProxies;

/// The name of the workload.
pub const NAME: &str = "kept";

impl Workload for KeptProxies {
    fn name(&self) -> &'static str {
        NAME
    }

    fn about(&self) -> &'static str {
        "programs with the real Pyro4 and Pyro5 keep one proxy, at the floating address if there is one; each name is \
         linearizable, and every proxy works once all is healed"
    }

    fn why_not_here(&self, _network: Network) -> Option<String> {
        programs::python().err()
    }

    fn work(&self, stage: Arc<Stage>) -> Work {
        let slots = Arc::new(Slots::new(4, 60, 3));
        // At least one client of each generation.
        let numbers = 0..stage.clients.max(2);
        Box::pin(at_once(numbers.map(move |number| {
            work(number, Arc::clone(&stage), Arc::clone(&slots))
        })))
    }

    fn final_reads(&self, stage: Arc<Stage>) -> Work {
        Box::pin(async move {
            let lists = names::last_lists(&stage.recorder.operations());
            stage.insist_everywhere(&lists).await
        })
    }

    fn check(&self, history: &[Operation]) -> Vec<CheckerVerdict> {
        let mut verdicts = names::check(NAME, history);
        let failed_count = history.iter().filter(|it| it.answer().is_none()).count();
        let text = format!("{failed_count} calls failed before");
        verdicts.push(judged(
            "kept proxies work again",
            NAME,
            recovered(history),
            text,
        ));
        verdicts
    }
}

async fn work(number: u32, stage: Arc<Stage>, slots: Arc<Slots>) -> Result<()> {
    let (place, net) = (stage.entrance(), stage.net.as_deref());
    let (host, port) = node::place(&stage.run, net, place);
    let variables = stage.swarm.client_environment(&stage.run);
    let variables = Vec::from_iter(
        variables
            .iter()
            .map(|(name, value)| (name.as_str(), value.clone())),
    );
    let mut program = Program::start(
        &stage.run,
        stage.first_process + number,
        FAMILIES[usize::from(number % 2 == 1)],
        Finds::Once(place, Address::tcp(host, port)),
        &variables,
        &stage.recorder,
        |python| {
            net.map_or_else(
                || Command::new(python),
                |net| net.command(net.place_of_programs(), python),
            )
        },
    )?;
    pyro::use_names(NAME, number, &mut program, &stage, &slots).await?;
    let (healed, mut random) = (Instant::now(), stage.random(number));
    loop {
        let name = format!("{NAME}.0.absent");
        let told = program.perform(Action::Lookup { name }).await?;
        if told.answer().is_some() || healed.elapsed() > FINAL_READ_TIMEOUT {
            break;
        }
        stage.rest_after(&told, &mut random).await;
    }
    program.stop().await;
    Ok(())
}

/// Checks that the last call of each client was answered.
fn recovered(history: &[Operation]) -> Verdict {
    let last: BTreeMap<_, _> = history.iter().map(|it| (it.client, it)).collect();
    match last.into_values().find(|it| it.answer().is_none()) {
        None => Verdict::Holds,
        Some(failed) => Verdict::Violated(Violation {
            subject: format!("client {}", failed.client),
            reason: "its calls still fail two minutes after the last fault".to_owned(),
            evidence: vec![failed.clone()],
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::tests::ok;
    use crate::history::{Answer, Outcome};

    #[test]
    fn a_proxy_that_never_works_again_is_found() {
        let answered = |client, call| {
            let name = "kept.0.1".to_owned();
            ok(
                client,
                call,
                call + 1,
                Action::Lookup { name },
                Answer::Entry(None),
            )
        };
        let failed = Operation {
            outcome: Outcome::Failed("refused".to_owned()),
            ..answered(1, 2)
        };
        let history = [answered(1, 0), failed, answered(2, 4), answered(1, 6)];
        assert!(matches!(recovered(&history[..3]), Verdict::Violated(_)));
        assert!(matches!(recovered(&history), Verdict::Holds));
    }
}
