//! Applies the rule for files of keys to the file of settings, and to the file of a password.

use std::fs;
use std::path::Path;

use hearth_settings::Sources;
use hearth_settings::table::{CONFIG, TLS_KEY_PASSWORD_FILE};

use crate::platform::file_mode;

/// Records a mistake for each of these files that shows a secret to other users.
pub(super) fn check_files(sources: &mut Sources) {
    if let Some(key) = sources.secret_in_file()
        && let Some(file) = sources.given(&CONFIG)
    {
        check(sources, key, Path::new(&file));
    }
    if let Some(file) = sources.given(&TLS_KEY_PASSWORD_FILE) {
        let origin = sources.origin(&TLS_KEY_PASSWORD_FILE).to_string();
        check(sources, &origin, &file);
    }
}

fn check(sources: &mut Sources, origin: &str, file: &Path) {
    // Reading the file reports the error.
    let Ok(metadata) = fs::metadata(file) else {
        return;
    };
    match file_mode::check_secret(&file.to_string_lossy(), &metadata) {
        Ok(warning) => sources.notices.extend(warning),
        Err(reason) => sources.mistakes.push(format!("{origin}: {reason}")),
    }
}
