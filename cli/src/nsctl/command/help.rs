//! The layout of the help. In that of `nsctl` itself, commands stand in groups, and the shared options come last. A
//! command's help only points to the shared options, so that it fits on a screen.
//!
//! clap's templates can express none of this, so this module rearranges the text that clap has wrapped and styled.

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

/// The last line of a command's help.
const SHARED_POINTER: &str =
    "For the shared options, such as -n HOST and -o json, see `nsctl --help`.";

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
    let shared_options = take_shared_options(&mut lines);
    lines.push(EMPTY_LINE);
    let text = if lists_all_groups(&lines) {
        lines.extend(shared_options);
        with_groups(&lines)
    } else {
        lines.push((SHARED_POINTER, SHARED_POINTER));
        let styled_lines = Vec::from_iter(lines.iter().map(|(_, styled)| *styled));
        styled_lines.join("\n")
    };
    // clap makes errors of these kinds only while it parses.
    Command::new("nsctl")
        .override_help(text)
        .arg_required_else_help(true)
        .try_get_matches_from(arguments)
        .err()
        .unwrap_or(error)
}

/// A line without its styles, and with them.
type Line<'a> = (&'a str, &'a str);

const EMPTY_LINE: Line<'static> = ("", "");

/// Removes the section of the shared options, and returns it. The other lines then end with one that is not empty.
fn take_shared_options<'a>(lines: &mut Vec<Line<'a>>) -> Vec<Line<'a>> {
    let is_heading = |(plain, _): &Line<'_>| plain.strip_suffix(':') == Some(SHARED_HEADING);
    let is_unindented = |(plain, _): &Line<'_>| plain.starts_with(|first| first != ' ');
    let Some(start) = lines.iter().position(is_heading) else {
        return Vec::new();
    };
    let body = &lines[start + 1..];
    let body_len = body.iter().position(is_unindented).unwrap_or(body.len());
    let section = lines.drain(start..=start + body_len).collect();
    lines.pop_if(|(plain, _)| plain.is_empty());
    section
}

/// Returns the heading of the group whose first command this line lists.
fn group_title(plain: &str) -> Option<&'static str> {
    let name = plain.strip_prefix("  ")?.split(' ').next()?;
    let (_, title) = GROUPS.iter().find(|(first, _)| *first == name)?;
    Some(title)
}

/// Returns true for the help of `nsctl` itself.
fn lists_all_groups(lines: &[Line<'_>]) -> bool {
    let titles = Vec::from_iter(lines.iter().filter_map(|(plain, _)| group_title(plain)));
    GROUPS.iter().all(|(_, title)| titles.contains(title))
}

/// Joins the lines of the help of `nsctl` itself, and gives each group of commands its heading.
fn with_groups(lines: &[Line<'_>]) -> String {
    let (mut text, mut heading) = (String::new(), None);
    for (plain, styled) in lines {
        if *plain == "Commands:" {
            heading = Some(styled);
            // Each group brings its own empty line.
            text.pop();
            continue;
        }
        heading = heading.filter(|_| !plain.is_empty());
        if let Some((heading, title)) = heading.zip(group_title(plain)) {
            text.extend(["\n", &heading.replace("Commands", title), "\n"]);
        }
        text.extend([styled, "\n"]);
    }
    text
}
