//! Loads Pyro4 name servers, etcd and ZooKeeper with the same names and values, and checks every response.

mod arguments;
mod client;
mod echo;
mod etcd;
mod failover;
mod fill;
mod idle;
mod load;
mod names;
mod process;
mod pyro;
mod zookeeper;

use std::process::ExitCode;

use arguments::Arguments;

type Error = Box<dyn std::error::Error + Send + Sync>;
type Result<T> = std::result::Result<T, Error>;

const USAGE: &str = "\
usage: hearth-loadgen fill     --target T --names N --clients N
       hearth-loadgen load     --target T --names N --clients N --operation O --seconds S --warm-up S
                               --pids PID,... [--rate CALLS_PER_SECOND]
       hearth-loadgen failover --target T --names N --pid PID --signal KILL|STOP
       hearth-loadgen idle     --target T --clients N --pid PID
       hearth-loadgen echo     --listen HOST:PORT

T is pyro4://, pyro5://, etcd://, zookeeper:// or echo://, followed by HOST:PORT,...
O is register, lookup, stale-lookup or connect-lookup.
The result is one line of JSON. After an error there is no result, and the exit code is 1.";

#[tokio::main]
async fn main() -> ExitCode {
    match run().await {
        Ok(report) => {
            println!("{report}");
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}

async fn run() -> Result<serde_json::Value> {
    let mut words = std::env::args().skip(1);
    let command = words.next().unwrap_or_default();
    let arguments = Arguments::parse(words)?;
    match command.as_str() {
        "fill" => fill::run(arguments).await,
        "load" => load::run(arguments).await,
        "failover" => failover::run(arguments).await,
        "idle" => idle::run(arguments).await,
        "echo" => echo::serve(arguments).await?,
        _ => Err(USAGE.into()),
    }
}
