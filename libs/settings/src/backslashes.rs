//! Paths of Windows in TOML: between double quotes, `C:\temp\names` has a tab and a line break.

use hearth_platform::HAS_DRIVES;

pub(crate) const ADVICE: &str = r"between double quotes, a backslash begins an escape; put the path in single quotes, as in 'C:\names'";

/// Returns true if a path has what only an escape can have put there, because Windows allows no control characters.
pub(crate) fn has_escape(path: &str) -> bool {
    HAS_DRIVES && path.contains(|c: char| c.is_ascii_control())
}

/// Returns the mistake in a text that has such a path. `is_valid` says whether it is TOML at all.
///
/// On other systems a valid text may mean what it says, as in a key.
pub fn check_backslashes(text: &str, is_valid: bool) -> Result<(), String> {
    let mut lines = (1..).zip(text.lines());
    match lines.find(|(_, line)| has_escaped_path(line)) {
        Some((number, _)) if HAS_DRIVES || !is_valid => Err(format!("line {number}: {ADVICE}")),
        _ => Ok(()),
    }
}

/// Returns true if a line's value is in double quotes, and has a drive with a single backslash.
fn has_escaped_path(line: &str) -> bool {
    let value = line.split_once('=').filter(|(key, _)| !key.contains('#'));
    let quoted =
        value.and_then(|(_, value)| value.trim_start().strip_prefix('"')?.split('"').next());
    // The path may follow a prefix such as `rocksdb:`.
    format!(":{}", quoted.unwrap_or_default()).as_bytes().windows(5).any(|it| {
        matches!(it, [b':', drive, b':', b'\\', next] if drive.is_ascii_alphabetic() && *next != b'\\')
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_single_backslashes_between_double_quotes_are_a_mistake() {
        for (line, is_wrong) in [
            (r#"storage = "rocksdb:C:\temp\names""#, true),
            (r#"access="d:\Users\access.toml" # rules"#, true),
            (r#"storage = "rocksdb:C:\\temp\\names""#, false),
            (r#"storage = "rocksdb:C:/temp" # not "C:\temp""#, false),
            (r"storage = 'rocksdb:C:\temp\names'", false),
            (r#"# storage = "C:\temp""#, false),
            (r#"key = "ab:\tc""#, false),
        ] {
            let found = check_backslashes(&format!("port = 1\n{line}"), false);
            assert_eq!(
                found.is_err_and(|it| it.starts_with("line 2: ")),
                is_wrong,
                "{line}"
            );
        }
        assert_eq!(check_backslashes(r#"key = "a:\tb""#, true), Ok(()));
    }
}
