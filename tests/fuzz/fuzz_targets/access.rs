//! Fuzzes the reader of access files. A file with mistakes names their lines; any other gives rules that decide about
//! every caller and call, the same each time.

#![no_main]

use std::net::{IpAddr, Ipv4Addr};

use hearth_admin::access::{Access, Ask, Identity};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|text: &str| {
    let line_count = text.lines().count().max(1);
    let access = match Access::parse(text) {
        Ok(access) => access,
        Err(mistakes) => {
            assert!(!mistakes.is_empty());
            return mistakes
                .iter()
                .for_each(|mistake| drop(mistake.to_string()));
        }
    };
    assert_eq!(Access::parse(text).as_ref(), Ok(&access));
    let name = text.get(..8).unwrap_or("telescope.1");
    for address in [
        None,
        Some(Ipv4Addr::LOCALHOST),
        Some(Ipv4Addr::new(10, 1, 7, 12)),
    ] {
        for has_key in [false, true] {
            let caller = Identity {
                address: address.map(IpAddr::V4),
                has_key,
                has_cluster_key: !has_key,
                certificate_names: [name.to_owned()].into(),
            };
            for ask in [Ask::Read, Ask::Write(name), Ask::WriteAll(name), Ask::Admin] {
                let decision = access.decide(&caller, ask);
                match decision.by {
                    Some((rule, _)) => assert!(rule.line().is_some_and(|line| line <= line_count)),
                    None => assert!(!decision.is_allowed),
                }
            }
        }
    }
});
