//! Durations and sizes as people write them.

use std::time::Duration;

use bytesize::ByteSize;

/// Parses a number of seconds, or a duration with units: `0.5`, `90s`, `250ms`, `1h 30m`.
pub fn parse_duration(text: &str) -> Option<Duration> {
    match text.trim().parse() {
        Ok(seconds) => Duration::try_from_secs_f64(seconds).ok(),
        Err(_) => humantime::parse_duration(text.trim()).ok(),
    }
}

/// Parses a number of bytes, or a size with a unit: `4096`, `1MiB`, `1.5 GB`.
pub fn parse_size(text: &str) -> Option<u64> {
    let text = text.trim();
    // `0.5` is no number of bytes; its writer has left out a unit.
    let has_unit = text.ends_with(|it: char| it.is_ascii_alphabetic());
    match has_unit {
        true => text.parse().ok().map(|size: ByteSize| size.as_u64()),
        false => text.parse().ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_is_seconds_unless_it_has_a_unit() {
        for (text, millis) in [
            ("90", 90_000),
            (" 90s ", 90_000),
            ("0.5", 500),
            ("1.5 min", 90_000),
            ("250ms", 250),
            ("1h 30m", 5_400_000),
            ("0", 0),
        ] {
            assert_eq!(parse_duration(text), Some(Duration::from_millis(millis)));
        }
        for text in [
            "",
            "s",
            "-1",
            "-1s",
            "nan",
            "inf",
            "1e30",
            "1,5",
            "5 parsecs",
        ] {
            assert_eq!(parse_duration(text), None, "{text}");
        }
    }

    #[test]
    fn a_size_is_bytes_unless_it_has_a_unit() {
        for (text, size) in [
            ("4096", 4096),
            ("1MiB", 1 << 20),
            (" 1.5 kib ", 1536),
            ("2MB", 2_000_000),
        ] {
            assert_eq!(parse_size(text), Some(size));
        }
        for text in ["", "MiB", "-1", "-1MiB", "0.5", "1,5MiB", "1 mile"] {
            assert_eq!(parse_size(text), None, "{text}");
        }
    }
}
