//! Measures the memory that a server needs for idle connections.

use std::time::Duration;

use serde_json::{Value, json};

use crate::arguments::Arguments;
use crate::client::{Reads, Target};
use crate::{Result, process};

pub async fn run(mut arguments: Arguments) -> Result<Value> {
    let target: Target = arguments.take("--target")?;
    let client_count: u64 = arguments.take("--clients")?;
    let pid: i32 = arguments.take("--pid")?;
    arguments.finish()?;

    let before = process::resident_bytes(pid)?;
    let mut clients = Vec::new();
    for index in 0..client_count {
        let mut client = target.connect(index).await?;
        client.lookup(0, Reads::Linearizable).await?;
        clients.push(client);
    }
    tokio::time::sleep(Duration::from_secs(1)).await;
    let after = process::resident_bytes(pid)?;
    // A connection that the server had closed would have cost it nothing.
    for client in &mut clients {
        client.lookup(0, Reads::Linearizable).await?;
    }
    Ok(json!({ "bytes_before": before, "bytes_after": after }))
}
