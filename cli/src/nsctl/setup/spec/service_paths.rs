//! The places where `hearthd.service`, the unit of the Debian package and of `apply`, lets a node write.

use std::path::Path;

use super::document::Document;

/// The only directory in which the service may keep data, unless a drop-in allows another.
pub(crate) const SERVICE_DATA_DIR: &str = "/var/lib/hearth";

/// The directories in which the service may write a log.
const LOG_DIRS: [&str; 4] = [SERVICE_DATA_DIR, "/var/log/hearth", "/run/hearth", "/dev"];

/// Replaces the paths that `init` writes without `--data-dir`. They would lead into `/etc/hearth`, where the service cannot write.
pub(crate) fn use_service_paths(settings: &mut Document) {
    if settings.string("storage") == Some("rocksdb:names") {
        settings.set("storage", format!("rocksdb:{SERVICE_DATA_DIR}/names"));
        settings.set("create-parents", true);
    }
    if settings.string("snapshot-dir") == Some("snapshots") {
        settings.set("snapshot-dir", format!("{SERVICE_DATA_DIR}/snapshots"));
    }
    if settings.string("audit-log") == Some("audit.jsonl") {
        settings.set("audit-log", format!("{SERVICE_DATA_DIR}/audit.jsonl"));
    }
}

/// Returns why the service could not open a log that the settings name. `writable` are the unit's `ReadWritePaths`.
pub(crate) fn unwritable_log(settings: &Document, writable: &[String]) -> Option<String> {
    for key in ["audit-log", "log-file"] {
        let file = settings.string(key).unwrap_or_default();
        let path = Path::new("/etc/hearth").join(file);
        let mut allowed = writable.iter().map(String::as_str).chain(LOG_DIRS);
        if !file.is_empty() && !allowed.any(|dir| path.starts_with(dir)) {
            return Some(format!(
                "hearthd.service would not start with {key} = {file:?}, because it may not write {}. Name a file in \
                 {SERVICE_DATA_DIR} or /var/log/hearth, or allow that place with ReadWritePaths in a drop-in",
                path.display()
            ));
        }
    }
    None
}
