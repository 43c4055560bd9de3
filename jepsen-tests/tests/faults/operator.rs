//! A short run with an operator as the nemesis. `HEARTH_SEED` selects other random choices.

use std::time::Duration;

use hearth_jepsen_tests::artifacts::Valid;
use hearth_jepsen_tests::net::Net;
use hearth_jepsen_tests::operator::{self, Options, Step};
use tokio::sync::watch;

use crate::alone;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn no_step_of_an_operator_fools_health_or_loses_more_than_it_must() {
    if let Some(reason) = Net::why_not() {
        return hearth_test_support::skipped(reason);
    }
    let _alone = alone().await;
    let folder = tempfile::tempdir().unwrap().keep();
    eprintln!("a failure keeps {}", folder.display());
    let options = Options {
        voters: 3,
        time: Duration::ZERO,
        seed: hearth_test_support::seed(),
        steps: Step::all(),
        folder,
    };
    let (_sender, interrupted) = watch::channel(false);
    let report = operator::run(&options, interrupted).await.unwrap();
    assert_eq!(report.valid(), Valid::True, "{report}");
    std::fs::remove_dir_all(&options.folder).unwrap();
}
