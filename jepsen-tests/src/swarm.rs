//! Swarm testing: each run draws the settings of its nodes from its seed, so that features meet which no test combines.

use std::fmt;
use std::fs;
use std::process::Command;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use crate::error::{Result, RigError};
use crate::node::Settings;
use crate::programs;
use crate::run::Run;

/// Rules under which no client may change all names, so that leases belong to their holders.
const RULES: &str = r#"
[[rule]]
who = "cluster-key"
may = ["read", "write", "admin"]

[[rule]]
who = "anyone"
may_not = "write:forbidden."

[[rule]]
who = "anyone"
may = ["read", "write"]
"#;

/// The drawn settings. The default draws nothing.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Swarm {
    /// True for autoclean.
    pub autoclean: bool,
    /// The kind of health checks.
    pub health_check: Option<&'static str>,
    /// The read mode, unless it is `linearizable`.
    pub reads: Option<&'static str>,
    /// True for access rules.
    pub access: bool,
    /// True for TLS between the nodes, and for the clients that ask for it.
    pub tls: bool,
    /// True for a learner in memory, which clients use like any node.
    pub learner: bool,
    /// True for a floating address, which programs use in place of a node.
    pub floating: bool,
}

impl Swarm {
    /// Draws the settings of a seed.
    pub fn draw(seed: u64) -> Self {
        let mut random = SmallRng::seed_from_u64(crate::seed::for_purpose(seed, "swarm"));
        Self {
            autoclean: random.random(),
            health_check: [None, Some("tcp"), Some("pyro")][random.random_range(0..3)],
            reads: [None, Some("available"), Some("stale")][random.random_range(0..3)],
            access: random.random(),
            tls: random.random(),
            learner: random.random(),
            floating: random.random(),
        }
    }

    /// Adds the settings to those of nodes at `hosts`, and writes their files.
    pub(crate) fn apply(
        &self,
        settings: &mut Settings,
        run: &Run,
        hosts: impl Iterator<Item = String>,
    ) -> Result<()> {
        let file = |name: &str| run.folder().join(name).display().to_string();
        if self.autoclean {
            settings
                .environment
                .push(("HEARTH_AUTOCLEAN".into(), "3".into()));
        }
        let mut options = Vec::from_iter(self.reads.map(|it| format!("--reads={it}")));
        options.extend(self.health_check.map(|it| format!("--health-check={it}")));
        if self.access {
            fs::write(file("access.toml"), RULES).map_err(RigError::system("access.toml"))?;
            options.push(format!("--access={}", file("access.toml")));
        }
        if self.tls {
            let certs = || {
                let mut command = Command::new(settings.programs.join("nsctl"));
                programs::clear_environment(&mut command);
                command.current_dir(run.folder()).arg("certs");
                command
            };
            programs::run(certs().arg("init"))?;
            programs::run(certs().args(["node", "ns.test"]).args(hosts))?;
            for tls in ["tls", "peer-tls"] {
                options.push(format!("--{tls}-cert={}", file("ns.test.pem")));
                options.push(format!("--{tls}-key={}", file("ns.test-key.pem")));
            }
            options.push(format!("--peer-tls-ca={}", file("ca.pem")));
            options.push("--tls=optional".into());
        }
        // The last of two options counts, and that is the one that was given.
        settings.options.splice(0..0, options);
        Ok(())
    }

    /// Returns the variables with which a Pyro program uses TLS, if the nodes have it.
    pub(crate) fn client_environment(&self, run: &Run) -> Vec<(String, String)> {
        let authority = run.folder().join("ca.pem").display().to_string();
        let all = [
            ("PYRO_SSL".into(), "1".into()),
            ("PYRO_SSL_CACERTS".into(), authority),
        ];
        all.into_iter().filter(|_| self.tls).collect()
    }
}

impl fmt::Display for Swarm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} reads", self.reads.unwrap_or("linearizable"))?;
        if let Some(kind) = self.health_check {
            write!(f, ", {kind} checks")?;
        }
        let all = [
            (self.autoclean, "autoclean"),
            (self.access, "access rules"),
            (self.tls, "TLS"),
            (self.learner, "a learner"),
            (self.floating, "a floating address"),
        ];
        all.iter()
            .filter(|it| it.0)
            .try_for_each(|it| write!(f, ", {}", it.1))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn a_seed_decides_the_settings_and_each_combination_occurs() {
        assert_eq!(Swarm::draw(7), Swarm::draw(7));
        let drawn: BTreeSet<_> = (0..6000)
            .map(|seed| Swarm::draw(seed).to_string())
            .collect();
        assert_eq!(drawn.len(), 3 * 3 * 2 * 2 * 2 * 2 * 2);
    }
}
