//! The floating address of a run: the real keepalived beside the nodes, with the files that `nsctl cluster init` writes.

use std::net::Ipv4Addr;
use std::process::Command;
use std::sync::Arc;

use crate::error::Result;
use crate::net::Net;
use crate::node::Settings;
use crate::process::Process;
use crate::programs;
use crate::run::Run;

/// The last byte of the address. No node has that place.
pub(crate) const PLACE: u8 = 252;

/// Returns the floating address of a network.
pub(crate) fn address(net: &Net) -> Ipv4Addr {
    net.address(PLACE.into())
}

/// Adds the address to `settings`, and starts keepalived at `places`. It runs until the result is dropped.
pub(crate) fn start(
    run: &Arc<Run>,
    net: &Net,
    settings: &mut Settings,
    places: &[u64],
) -> Result<Vec<Process>> {
    let (option, out) = (
        format!("--floating-address={}", address(net)),
        run.folder().join("floating"),
    );
    let mut init = Command::new(settings.programs.join("nsctl"));
    programs::clear_environment(&mut init);
    init.args(["cluster", "init", &option, "--out"]).arg(&out);
    programs::run(init.args(places.iter().map(|&place| net.address(place).to_string())))?;
    settings.options.extend([option, "--http=9093".to_owned()]);
    let start = |&place: &u64| {
        let dir = out.join(net.address(place).to_string());
        let mut command = net.command(place, "keepalived");
        command.args(["--dont-fork", "--vrrp", "--log-console", "--no-syslog"]);
        // The places share /run. Since 2.3.2, keepalived locks the pid file of BFD even if it does not use BFD.
        for (option, file) in [
            ("-f", "keepalived.conf"),
            ("-p", "parent.pid"),
            ("-r", "vrrp.pid"),
            ("-b", "bfd.pid"),
        ] {
            command.arg(option).arg(dir.join(file));
        }
        Process::spawn(
            run,
            &format!("keepalived {place}"),
            command,
            &dir.join("printed"),
            &dir.join("log"),
        )
    };
    places.iter().map(start).collect()
}
