//! The texts that the tables and sentences of several `cluster` commands share.

/// The text for an unknown value in a table.
const ABSENT: &str = "-";

pub(super) fn or_absent(value: Option<impl ToString>) -> String {
    value.map_or_else(|| ABSENT.to_owned(), |value| value.to_string())
}

pub(super) fn yes_or_no(is: bool) -> String {
    match is {
        true => "yes".into(),
        false => "no".into(),
    }
}

/// `leader node 2`, or `no leader`.
pub(super) fn leader_text(leader: Option<u64>) -> String {
    leader.map_or_else(|| "no leader".into(), |id| format!("leader node {id}"))
}
