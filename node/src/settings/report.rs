//! The report of `--check-config`: every setting in force, its value, and where it was given.

use std::fmt::Write;

use hearth_settings::Sources;
use hearth_settings::table::{CONFIG, PATHS_RELATIVE_TO, TABLE};

/// Width of the column of settings. A longer one moves its origin to the right.
const COLUMN_WIDTH: usize = 48;

/// Returns one line for each setting that was given or has a default, and one for each notice and remark. The text is TOML that
/// `--config` accepts: what it must not contain, such as secrets, is in comments.
pub(super) fn report(sources: &Sources) -> String {
    let mut report = String::new();
    for setting in TABLE {
        let row = setting.row();
        let (text, origin) = match (sources.text(*setting), row.default) {
            (Some(given), _) => (given.text.as_str(), given.origin.to_string()),
            (None, Some(default)) => (default, "default".to_owned()),
            (None, None) => continue,
        };
        let line = if row.is_secret {
            let value = if text.is_empty() { "empty" } else { "hidden" };
            format!("# {} = ({value})", row.name)
        } else {
            // The paths of the file are absolute by now, and those of the command line must keep their meaning.
            let comment = if [CONFIG.row.name, PATHS_RELATIVE_TO.row.name].contains(&row.name) {
                "# "
            } else {
                ""
            };
            format!("{comment}{} = {}", row.name, toml::Value::from(text))
        };
        let _ = writeln!(report, "{line:<COLUMN_WIDTH$} # {origin}");
    }
    for notice in &sources.notices {
        let _ = writeln!(report, "# warning: {notice}");
    }
    for remark in &sources.remarks {
        let _ = writeln!(report, "# {remark}");
    }
    report
}
