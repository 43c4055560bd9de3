//! The command line of `lock`.

use std::ffi::OsString;
use std::time::Duration;

use clap::Args;

use crate::nsctl::args::seconds;

const EXAMPLES: &str = "\
Examples:
  nsctl lock lab.dome.lock -- python dome.py       on two machines: one runs, and one stands by
  nsctl lock backup.lock --no-wait -- ./backup.sh  skips the backup while another one runs

The name competes with hearth.elect. Choose one that the command does not register itself. The command gets the \
variable FENCING_TOKEN, which grows from holder to holder.

The job is the command and all its descendants. A signal to nsctl reaches each of them once, and the name is held until \
the last has exited. If the lease cannot be renewed, or nsctl is killed, they get SIGTERM and then SIGKILL, both before \
the lease can expire. The same happens to what a command leaves behind when it exits by itself.

The next holder starts once the last one has stopped, also if its name was removed. After a restore, or the start of a name \
server without RocksDB or with a new directory, that takes one --ttl.

The exit code is the command's, 4 if --no-wait finds that the name is not free, 5 if the name was lost, or 124 if --timeout has passed \
before the name was free.";

/// Wait until a name is free, and hold it while a command runs
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Lock {
    /// The name
    pub(super) name: String,
    /// Time after which the name of a dead or cut-off holder is free; 2 or more
    #[arg(long, value_name = "SECONDS", default_value = "10", value_parser = ttl)]
    pub(super) ttl: Duration,
    /// Exit with code 4 if the name is held, or its last holder may still run
    #[arg(long)]
    pub(super) no_wait: bool,
    /// The program and its arguments; options of nsctl come before it
    #[arg(trailing_var_arg = true, required = true)]
    pub(super) command: Vec<OsString>,
}

fn ttl(text: &str) -> Result<Duration, &'static str> {
    let ttl = seconds(text)
        .ok()
        .filter(|it| (2.0..=604_800.0).contains(&it.as_secs_f64()));
    ttl.ok_or("expected 2 to 604800 seconds")
}
