//! Tips for mistakes on the command line, where the most similar word is not the one that was meant.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue};
use clap::{Command, Error};

const PREFIX_TIP: &str =
    "to remove all names with a prefix, use a pattern, as in: nsctl removematching 'sensor\\.'";

/// Replaces the tip of an `error` that `nsctl` has found in `arguments`, if there is a better one.
pub(crate) fn improve(mut error: Error, nsctl: Command, arguments: &[OsString]) -> Error {
    let word = |kind| error.get(kind).map(ToString::to_string);
    let (command, option) = (
        word(ContextKind::InvalidSubcommand),
        word(ContextKind::InvalidArg),
    );
    let inner = command.map_or_else(Vec::new, |name| inner_commands(&nsctl, &name));
    let Ok(understood) = nsctl.ignore_errors(true).try_get_matches_from(arguments) else {
        return error;
    };
    match (understood.subcommand_name(), option.as_deref()) {
        (None, _) if !inner.is_empty() => {
            error.insert(
                ContextKind::SuggestedSubcommand,
                ContextValue::Strings(inner),
            );
        }
        (Some("remove"), Some("--prefix")) => {
            error.remove(ContextKind::SuggestedArg);
            error.insert(
                ContextKind::Suggested,
                ContextValue::StyledStrs(vec![PREFIX_TIP.into()]),
            );
        }
        _ => {}
    }
    error
}

/// Returns the commands with this name in all groups, such as `cluster health` for `health`.
fn inner_commands(nsctl: &Command, name: &str) -> Vec<String> {
    let groups = nsctl.get_subcommands();
    groups
        .filter(|group| group.find_subcommand(name).is_some())
        .map(|group| format!("{} {name}", group.get_name()))
        .collect()
}
