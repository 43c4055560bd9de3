//! A name server on the tokio runtime of another program, beside the program's own work.
//!
//! ```console
//! $ cargo run --package hearth-node --example own_event_loop
//! ```

use std::time::Duration;

use hearth_node::config::{Bind, NodeConfig};
use hearth_node::{NodeError, start_ns};

#[tokio::main]
async fn main() -> Result<(), NodeError> {
    let mut config = NodeConfig::default();
    config.listen.bind = Bind::tcp("localhost", 9090);
    let stop = async {
        // Without a handler for Ctrl-C, the program stops at once.
        let _ = tokio::signal::ctrl_c().await;
    };
    run(config, stop).await
}

/// Runs a name server until `stop` resolves or the server fails.
pub(crate) async fn run(
    config: NodeConfig,
    stop: impl Future<Output = ()>,
) -> Result<(), NodeError> {
    let mut ns = start_ns(config).await?;
    println!("Pyro programs find names at {}", ns.uri());

    let mut own_work = tokio::time::interval(Duration::from_secs(1));
    tokio::pin!(stop);
    let result = loop {
        tokio::select! {
            _ = own_work.tick() => println!("the program does its own work"),
            () = &mut stop => break Ok(()),
            // The server has ended its service, for example because its disk failed.
            failure = ns.failed() => break Err(failure),
        }
    };
    ns.shutdown().await;
    result
}
