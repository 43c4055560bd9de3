//! The order of the help: commands stand in groups, and the shared options come last.
//!
//! clap's templates can express neither, so this module rearranges the text that clap has wrapped and styled.

use clap::error::ErrorKind;
use clap::{Command, Error};

use crate::nsctl::args::SHARED_HEADING;

/// The first command of each group, and the group's heading. The order is that of [`super::Command`].
const GROUPS: [(&str, &str); 6] = [
    ("list", "Commands for names"),
    ("wait", "Commands for waiting and leases"),
    ("ping", "Commands for checks"),
    ("import", "Commands for files and backups"),
    ("cluster", "Commands for setting up"),
    ("completions", "Commands for the shell"),
];

/// Rearranges the text of `error`, if that is a help. Its stream and its exit code stay the same.
pub(crate) fn arrange(error: Error) -> Error {
    let arguments: &[&str] = match error.kind() {
        ErrorKind::DisplayHelp => &["nsctl", "--help"],
        ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => &["nsctl"],
        _ => return error,
    };
    let help = error.render();
    let (plain, styled) = (help.to_string(), help.ansi().to_string());
    let mut lines: Vec<Line<'_>> = plain.lines().zip(styled.lines()).collect();
    move_shared_options(&mut lines);
    // clap makes errors of these kinds only while it parses.
    Command::new("nsctl")
        .override_help(with_groups(&lines))
        .arg_required_else_help(true)
        .try_get_matches_from(arguments)
        .err()
        .unwrap_or(error)
}

/// A line without its styles, and with them.
type Line<'a> = (&'a str, &'a str);

/// Moves the section of the shared options to the end.
fn move_shared_options(lines: &mut Vec<Line<'_>>) {
    let is_shared = |(plain, _): &Line<'_>| plain.strip_suffix(':') == Some(SHARED_HEADING);
    let is_unindented = |(plain, _): &Line<'_>| plain.starts_with(|first| first != ' ');
    if let Some(start) = lines.iter().position(is_shared)
        && let Some(count) = lines[start + 1..].iter().position(is_unindented)
    {
        lines.push(("", ""));
        lines[start..].rotate_left(count + 1);
    }
}

/// Joins the lines. If they list the top-level commands, each group gets its heading.
fn with_groups(lines: &[Line<'_>]) -> String {
    let group = |plain: &str| {
        let name = plain.strip_prefix("  ")?.split(' ').next()?;
        let (_, title) = GROUPS.iter().find(|(first, _)| *first == name)?;
        Some(*title)
    };
    let is_top = GROUPS
        .iter()
        .all(|(_, title)| lines.iter().any(|(plain, _)| group(plain) == Some(title)));
    let (mut text, mut heading) = (String::new(), None);
    for (plain, styled) in lines {
        if is_top && *plain == "Commands:" {
            heading = Some(styled);
            // Each group brings its own empty line.
            text.pop();
            continue;
        }
        heading = heading.filter(|_| !plain.is_empty());
        if let Some((heading, title)) = heading.zip(group(plain)) {
            text.extend(["\n", &heading.replace("Commands", title), "\n"]);
        }
        text.extend([styled, "\n"]);
    }
    text
}
