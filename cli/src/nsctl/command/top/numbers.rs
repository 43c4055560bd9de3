//! Numbers for people, or to the last digit.

use std::time::Duration;

/// Returns a number with a comma between groups of three digits.
pub(super) fn count(number: u64, is_raw: bool) -> String {
    let digits = number.to_string();
    if is_raw {
        return digits;
    }
    let mut text = String::with_capacity(digits.len() * 4 / 3);
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// Returns a number of bytes with three digits and a unit.
pub(super) fn bytes(number: u64, is_raw: bool) -> String {
    if is_raw {
        return number.to_string();
    }
    let mut amount = number as f64;
    for unit in ["B", "kB", "MB", "GB", "TB"] {
        if amount < 999.5 {
            let digit_count = usize::from(unit != "B" && amount < 9.95);
            return format!("{amount:.digit_count$} {unit}");
        }
        amount /= 1000.0;
    }
    format!("{amount:.0} PB")
}

/// Returns a length of time in its largest unit.
pub(super) fn age(age: Duration) -> String {
    match age.as_secs() {
        seconds @ 0..60 => format!("{seconds} s"),
        seconds @ 60..3600 => format!("{} min", seconds / 60),
        seconds @ 3600..86_400 => format!("{} h", seconds / 3600),
        seconds => format!("{} d", seconds / 86_400),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_short_or_exact() {
        for (number, text) in [(0, "0"), (999, "999"), (1_000, "1,000"), (81_552, "81,552")] {
            assert_eq!(count(number, false), text);
            assert_eq!(count(number, true), number.to_string());
        }
        for (number, text) in [
            (12, "12 B"),
            (1_200, "1.2 kB"),
            (12_345_678_901, "12 GB"),
            (999_700, "1.0 MB"),
            (u64::MAX, "18447 PB"),
        ] {
            assert_eq!(bytes(number, false), text);
            assert_eq!(bytes(number, true), number.to_string());
        }
        for (seconds, text) in [
            (59, "59 s"),
            (3599, "59 min"),
            (3600, "1 h"),
            (172_800, "2 d"),
        ] {
            assert_eq!(age(Duration::from_secs(seconds)), text);
        }
    }
}
