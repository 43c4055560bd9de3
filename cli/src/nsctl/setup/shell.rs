//! Quotes paths for the commands that messages tell a person to run.

use std::path::Path;

pub(crate) use crate::nsctl::platform::word as quote;

/// Quotes a path so that no program takes it for an option, and `scp` does not take it for a host.
pub(crate) fn quote_path(path: &Path) -> String {
    let text = path.to_string_lossy();
    let first_component = text.split('/').next().unwrap_or_default();
    let looks_like_host = first_component.contains(':') && !hearth_platform::HAS_DRIVES;
    if looks_like_host || text.starts_with('-') {
        quote(format!("./{text}"))
    } else {
        quote(text.into_owned())
    }
}

/// Returns a command that takes the cluster's directory, such as `nsctl cluster verify lab`.
pub(crate) fn cluster_command(name: &str, root: &Path) -> String {
    format!("nsctl cluster {name} {}", quote_path(root))
}
