//! A client that takes the name of a lock from its holder, as a program does that cleans up. It records nothing.

use std::sync::Arc;
use std::time::{Duration, Instant};

use hearth_cli::{ClientError, Registry};
use rand::RngExt;

use super::Stage;
use super::observers::PAUSE;
use crate::client::{Client, NO_ADDRESS};
use crate::error::Result;

/// Takes `name` away now and then until the work is over, as client `number`. `ttl` is that of the lock.
pub(super) async fn meddle(
    name: &'static str,
    ttl: Duration,
    number: u32,
    stage: Arc<Stage>,
) -> Result<()> {
    let (mut client, mut random) = (stage.client(number), stage.random(number));
    let mut due = Instant::now() + ttl;
    while !stage.is_over() {
        tokio::time::sleep(PAUSE).await;
        if Instant::now() < due {
            continue;
        }
        stage.wander(&mut client, &mut random);
        match take_away(name, random.random_range(0..3), &mut client).await {
            Ok(()) => due = Instant::now() + ttl.mul_f64(random.random_range(0.5..2.0)),
            Err(_) => client.move_on(),
        }
    }
    Ok(())
}

async fn take_away(
    name: &str,
    way: u8,
    client: &mut Client,
) -> std::result::Result<(), ClientError> {
    let mut registry = Registry::on(client.connection().await?);
    let lease = registry.get(name).await?.lease.unwrap_or_default();
    match way {
        0 => registry.remove(name, None).await.map(drop),
        1 => registry.revoke_lease(&lease).await.map(drop),
        _ => {
            // Under a lease, so that the name goes even if a fault stops this client here.
            let own = registry.grant_lease(Duration::from_secs(2)).await?;
            let overwrite = registry.register(name, NO_ADDRESS, &[], Some(&own), None);
            overwrite.await?;
            registry.remove(name, None).await.map(drop)
        }
    }
}
