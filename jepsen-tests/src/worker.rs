//! A worker: an ordinary Pyro4 or Pyro5 server that registers its object with a tag (`programs/worker.py`).

use std::sync::Arc;

use hearth_cli::Address;
use rustix::process::Signal;

use crate::cluster::RECOVERY_TIMEOUT;
use crate::error::Result;
use crate::net::Net;
use crate::node;
use crate::process::Process;
use crate::run::Run;
use crate::script::Script;

/// The tag of all workers.
pub(crate) const TAG: &str = "pool";

const WORKER: Script = Script(include_str!("../programs/worker.py"));

/// The port of worker 0. It lies below the ports that the system assigns to connections.
const FIRST_PORT: u16 = 19_100;

/// A running worker. Dropping it kills it.
#[derive(Debug)]
pub(crate) struct Worker {
    name: String,
    process: Process,
    is_paused: bool,
}

impl Worker {
    /// Starts a worker at a place, and waits until one of `nodes` has registered it. The place and the number
    /// determine its URI.
    ///
    /// # Errors
    /// See [`Script::start`] and [`Process::wait_for_line`].
    pub(crate) async fn start(
        run: &Arc<Run>,
        net: Option<&Arc<Net>>,
        place: u64,
        number: u16,
        family: &str,
        nodes: &[(u64, Address)],
    ) -> Result<Self> {
        let net = net.map(Arc::as_ref);
        let name = format!("worker-{number}");
        let (host, _) = node::place(run, net, place);
        let nodes: Vec<String> = nodes.iter().map(|node| node.1.to_string()).collect();
        let port = (FIRST_PORT + number).to_string();
        let args = [family, &nodes.join(","), &name, TAG, &host, &port];
        let mut process = WORKER.start(run, net.map(|net| (net, place)), &name, &args)?;
        // Faults may have begun already.
        let registered = process.wait_for_line("registered", 2 * RECOVERY_TIMEOUT);
        registered.await?;
        Ok(Self {
            name,
            process,
            is_paused: false,
        })
    }

    /// Returns its name in the registry, which is also the id of its object.
    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// Stops it with SIGSTOP.
    pub(crate) fn pause(&mut self) {
        self.process.pause();
        self.is_paused = true;
    }

    /// Continues it with SIGCONT.
    pub(crate) fn resume(&mut self) {
        self.process.signal(Signal::CONT);
        self.is_paused = false;
    }

    /// Kills it with SIGKILL.
    pub(crate) fn kill(&mut self) {
        self.process.signal(Signal::KILL);
    }

    /// Returns true between [`Self::pause`] and [`Self::resume`].
    pub(crate) fn is_paused(&self) -> bool {
        self.is_paused
    }
}
