//! An impaired network between nodes: packets are delayed, lost, duplicated or reordered.
//!
//! Not every kernel has `netem`, which does the same. A small program (`programs/shaper.py`) routes the packets
//! between nodes through devices of its own instead, and forwards them as requested. Its devices and routes end
//! with it.

use std::fmt;
use std::fs;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use rustix::process::Signal;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::error::{Result, RigError};
use crate::net::Net;
use crate::process::Process;
use crate::programs;
use crate::run::Run;

const SOURCE: &str = include_str!("../programs/shaper.py");

/// Limit on the time until the program has started or ended.
const TIMEOUT: Duration = hearth_test_support::PATIENCE;

/// The impairments of a network.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub struct Shape {
    /// The smallest and the largest delay of a packet, in milliseconds. Delayed packets stay in order.
    pub delay_ms: (f64, f64),
    /// The share of packets that are lost.
    pub lost: f64,
    /// The share of packets that are duplicated.
    pub duplicated: f64,
    /// The share of packets that others overtake.
    pub reordered: f64,
}

impl Shape {
    /// A network without impairments.
    pub const UNIMPAIRED: Self = Self {
        delay_ms: (0.0, 0.0),
        lost: 0.0,
        duplicated: 0.0,
        reordered: 0.0,
    };
}

impl fmt::Display for Shape {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (least, most) = self.delay_ms;
        let mut parts = Vec::new();
        if most > 0.0 {
            parts.push(format!("{least} to {most} ms delay"));
        }
        for (share, what) in [
            (self.lost, "lost"),
            (self.duplicated, "duplicated"),
            (self.reordered, "reordered"),
        ] {
            if share > 0.0 {
                parts.push(format!("{:.0} % {what}", share * 100.0));
            }
        }
        f.write_str(&parts.join(", "))
    }
}

/// The number of packets by what happened to them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
pub struct Counts {
    /// All packets.
    pub passed: u64,
    /// Lost packets.
    pub lost: u64,
    /// Duplicated packets.
    pub duplicated: u64,
    /// Packets that others could overtake.
    pub reordered: u64,
}

/// A running shaper. Dropping it stops it.
#[derive(Debug)]
pub struct Shaper {
    process: Process,
}

impl Shaper {
    /// Impairs the network for all packets over `links`, which are pairs of a sender and a receiver.
    ///
    /// # Errors
    /// [`RigError::Refused`] if there is no suitable Python, otherwise [`RigError`] if the program does not
    /// start. It requires root and `/dev/net/tun`.
    pub async fn start(
        run: &Arc<Run>,
        net: &Net,
        links: &[(u64, u64)],
        shape: Shape,
        seed: u64,
    ) -> Result<Self> {
        let refused = |reason: String| RigError::Refused {
            what: "a bad network".into(),
            reason,
        };
        let python = programs::python().map_err(refused)?;
        let program = run.folder().join("shaper.py");
        fs::write(&program, SOURCE).map_err(RigError::system(program.display().to_string()))?;
        let place = |node: u64| {
            let place = json!({"space": net.namespace(node), "address": net.address(node)});
            (node.to_string(), place)
        };
        let nodes: serde_json::Map<String, serde_json::Value> = links
            .iter()
            .flat_map(|&(from, to)| [place(from), place(to)])
            .collect();
        let orders = json!({
            "nodes": nodes,
            "links": links,
            "delay_ms": shape.delay_ms,
            "lost": shape.lost,
            "duplicated": shape.duplicated,
            "reordered": shape.reordered,
            "seed": seed,
        });
        let mut command = Command::new(python);
        command.arg(&program).arg(orders.to_string());
        let printed = run.folder().join("shaper-printed");
        let log = run.folder().join("shaper-log");
        let mut process = Process::spawn(run, "the shaper", command, &printed, &log)?;
        process.wait_for_line("shaping", TIMEOUT).await?;
        Ok(Self { process })
    }

    /// Stops the shaper. Packets take their usual way again.
    ///
    /// # Errors
    /// [`RigError`] if the program does not end, or does not print its counts.
    pub async fn end(mut self) -> Result<Counts> {
        self.process.signal(Signal::TERM);
        let status = self.process.wait(TIMEOUT).await?;
        let printed = self.process.printed();
        let last = printed.lines().last().unwrap_or_default();
        serde_json::from_str(last).map_err(|error| RigError::Unreadable {
            what: format!("the shaper ({status})"),
            reason: error.to_string(),
            text: format!("{printed}\n{}", self.process.log_tail(20)),
        })
    }
}
