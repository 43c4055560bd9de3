//! Changes of settings that reach only some members. Until they are taken back, no node may call the cluster healthy.

use std::fs;

use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::SliceRandom;

use super::site::Site;
use crate::cluster::RECOVERY_TIMEOUT;
use crate::error::{Result, RigError};
use crate::node;

const RULES_DIFFER: &str = "access rules differ";

pub(super) async fn rules(site: &mut Site, random: &mut SmallRng) -> Result<()> {
    let rules = "[[rule]]\nwho = 'anyone'\nmay = ['read', 'write', 'admin']\nmay_not = 'write:telescope.'\n";
    let file = file(site, "other.toml");
    fs::write(&file, rules).map_err(RigError::system("other.toml"))?;
    differ(site, random, &[format!("--access={file}")], RULES_DIFFER).await
}

pub(super) async fn tls(site: &mut Site, random: &mut SmallRng) -> Result<()> {
    let mut options = vec!["--tls=off".to_owned()];
    if !site
        .cluster
        .node(1)
        .settings
        .options
        .iter()
        .any(|it| it == "--tls=optional")
    {
        let dir = file(site, &format!("certs-{}", site.clients.now()));
        site.nsctl(1, &["certs", "init", "--dir", &dir], &[0])
            .await?;
        site.nsctl(1, &["certs", "node", "ns", "--dir", &dir], &[0])
            .await?;
        options = vec![
            "--tls=optional".into(),
            format!("--tls-cert={dir}/ns.pem"),
            format!("--tls-key={dir}/ns-key.pem"),
        ];
    }
    differ(site, random, &options, "client TLS differs").await
}

pub(super) async fn keys(site: &mut Site, random: &mut SmallRng) -> Result<()> {
    let file = file(site, "other.key");
    // The copy has the mode of a secret.
    fs::copy(node::key_file(site.cluster.run()), &file)
        .and_then(|_| fs::read_to_string(&file))
        .and_then(|key| fs::write(&file, key + "\nthe key of an unfinished rotation\n"))
        .map_err(RigError::system("other.key"))?;
    differ(
        site,
        random,
        &[format!("--cluster-key-file={file}")],
        "cluster keys differ",
    )
    .await
}

fn file(site: &Site, name: &str) -> String {
    site.cluster.run().folder().join(name).display().to_string()
}

/// Restarts one or two members with `options`, checks the answers about health, and restarts them as they were.
async fn differ(
    site: &mut Site,
    random: &mut SmallRng,
    options: &[String],
    alarm: &str,
) -> Result<()> {
    let mut all = [site.voters.as_slice(), &[site.learner]].concat();
    all.shuffle(random);
    let (mut changed, mut hosts) = (all[..random.random_range(1..=2)].to_vec(), Vec::new());
    if alarm == RULES_DIFFER {
        // Rules on two voters would close the other members, and so would those on one a learner that joins anew.
        changed.dedup_by_key(|place| *place == site.learner);
        changed.sort_by_key(|place| *place != site.learner);
    }
    for &place in &changed {
        site.extras.insert(place, options.to_vec());
        restart(site, place).await?;
        hosts.push(site.peer_addr(place).replace(":9092", ")"));
    }
    let since = site.clients.now();
    let names_them = |site: &Site, place| {
        let said = site.look(place).health.unwrap_or_default();
        said.reason.contains(alarm) && hosts.iter().all(|host| said.reason.contains(host))
    };
    let all_name_them = |site: &Site| {
        all.iter()
            .all(|&it| site.serves(it, since) && names_them(site, it))
    };
    site.wait(&all, RECOVERY_TIMEOUT, all_name_them).await?;
    let looks = site.clients.looks.lock().clone();
    let answers = looks
        .into_iter()
        .filter(|it| it.at >= since)
        .filter_map(|it| it.health);
    for said in answers.filter(|it| it.healthy && !it.has_alarm) {
        site.broken.push((
            said.at,
            format!("healthy without an alarm, although {alarm}"),
        ));
    }
    for &place in changed.iter().rev() {
        restart(site, place).await?;
    }
    Ok(())
}

async fn restart(site: &mut Site, place: u64) -> Result<()> {
    site.stop(place).await?;
    match place == site.learner {
        true => site.join(place)?,
        false => site.start(place)?,
    }
    site.wait_until_they_serve(&[place], RECOVERY_TIMEOUT).await
}
