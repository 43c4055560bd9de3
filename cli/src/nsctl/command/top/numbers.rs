//! Numbers for people, or to the last digit.

use indicatif::{DecimalBytes, HumanCount};

/// Returns a number with a comma between groups of three digits.
pub(super) fn count(number: u64, is_raw: bool) -> String {
    match is_raw {
        true => number.to_string(),
        false => HumanCount(number).to_string(),
    }
}

/// Returns a number of bytes with a unit.
pub(super) fn bytes(number: u64, is_raw: bool) -> String {
    match is_raw {
        true => number.to_string(),
        false => DecimalBytes(number).to_string(),
    }
}
