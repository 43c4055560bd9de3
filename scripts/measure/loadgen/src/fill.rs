//! Registers the names that the other commands use.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::Result;
use crate::arguments::Arguments;
use crate::client::Target;

const CALL_TIME_MAX: Duration = Duration::from_secs(120);

pub async fn run(mut arguments: Arguments) -> Result<Value> {
    let target: Target = arguments.take("--target")?;
    let name_count: u64 = arguments.take("--names")?;
    let client_count: u64 = arguments.take("--clients")?;
    arguments.finish()?;

    let next = Arc::new(AtomicU64::new(0));
    let began = Instant::now();
    let mut tasks = JoinSet::<Result<()>>::new();
    for index in 0..client_count {
        let (mut client, next) = (
            timeout(CALL_TIME_MAX, target.connect(index)).await??,
            next.clone(),
        );
        tasks.spawn(async move {
            loop {
                let first = next.fetch_add(client.batch_len(), Ordering::Relaxed);
                if first >= name_count {
                    return Ok(());
                }
                let numbers = first..name_count.min(first + client.batch_len());
                timeout(CALL_TIME_MAX, client.create(numbers)).await??;
            }
        });
    }
    while let Some(result) = tasks.join_next().await {
        result??;
    }
    Ok(json!({ "seconds": began.elapsed().as_secs_f64() }))
}
