//! The verdict of `cluster health` is true: cases of `programs/oracle.py`, which hides a fault in a cluster on separate
//! hosts and tests what the verdict predicts. Like the scenes of `failover.rs`, they need root.

#![allow(clippy::unwrap_used)]

use std::process::Command;

use hearth_jepsen_tests::net::Net;
use hearth_jepsen_tests::programs;

use crate::workspace::root;

fn run_case(case: &str) {
    if let Some(reason) = Net::why_not() {
        return hearth_test_support::skipped(reason);
    }
    let mut command = Command::new(programs::python().unwrap());
    programs::clear_environment(&mut command);
    let output = command
        .arg("-B")
        .arg(root().join("tests/programs/oracle.py"))
        .args([programs::folder().unwrap().as_os_str(), case.as_ref()])
        .arg("--verbose")
        .output()
        .unwrap();
    let [printed, errors] = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
    assert!(
        output.status.success() && printed.contains("agrees in 1 of 1"),
        "{printed}\n{errors}"
    );
}

/// Defines a test for each kind of fault, on a plain cluster with a floating address.
macro_rules! cases {
    ($($(#[$mark:meta])* $kind:ident,)*) => {$(
        #[test]
        $(#[$mark])*
        fn $kind() {
            run_case(stringify!($kind));
        }
    )*};
}

cases! {
    disk_hangs_at_followers,
    other_ca_at_all,
    address_dropped_at_all,
    only_clients_at_client_port,
    #[ignore = "slow"]
    disk_hangs_at_leader,
    #[ignore = "slow"]
    peer_port_closed_inwards,
    #[ignore = "slow"]
    name_wrong,
    #[ignore = "slow"]
    address_dropped_at_standbys,
    #[ignore = "slow"]
    address_taken,
    #[ignore = "slow"]
    slow_syncs,
}
