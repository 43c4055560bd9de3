//! Command lines that reach the same cluster with the same rights, and stay whole when they are copied from the screen.

use clap::{ArgMatches, Args, Command, FromArgMatches, parser::ValueSource};

use super::visible::{is_plain, width};
use crate::nsctl::session::{Place, Session};

/// The ids of the shared options that name credentials. The HMAC key itself is never shown.
const CREDENTIALS: [&str; 5] = [
    "config",
    "cluster_key_file",
    "tls_ca",
    "tls_cert",
    "tls_key",
];

/// The options among [`CREDENTIALS`] that were typed, with their values. The others hold for the next command anyway.
#[derive(Debug)]
pub(super) struct Credentials(Vec<String>);

impl FromArgMatches for Credentials {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let typed = |id: &str| {
            let value = matches.try_get_raw(id).ok()??.next()?.to_string_lossy();
            let words = [format!("--{}", id.replace('_', "-")), value.into_owned()];
            (matches.value_source(id) == Some(ValueSource::CommandLine)).then_some(words)
        };
        Ok(Self(
            CREDENTIALS
                .into_iter()
                .filter_map(typed)
                .flatten()
                .collect(),
        ))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

/// Adds no option: every command has these.
impl Args for Credentials {
    fn augment_args(command: Command) -> Command {
        command
    }

    fn augment_args_for_update(command: Command) -> Command {
        command
    }
}

/// Returns the words of `nsctl` with the options that reach the cluster of `session`.
pub(super) fn nsctl(session: &Session, credentials: Credentials) -> Vec<String> {
    let mut words = vec!["nsctl".to_owned()];
    match &session.place {
        Place::Endpoints(endpoints) => {
            let endpoints: Vec<String> = endpoints.iter().map(ToString::to_string).collect();
            words.extend(["--endpoints".to_owned(), endpoints.join(",")]);
        }
        Place::Pyro { host, port } => {
            words.extend(host.iter().flat_map(|it| ["-n".to_owned(), it.clone()]));
            words.extend(port.iter().flat_map(|it| ["-p".to_owned(), it.to_string()]));
        }
    }
    words.extend(credentials.0);
    words
}

/// Returns the lines of a command for a shell, each of at most `width_max` columns. All but the last end in a backslash.
/// There are none if a word cannot be shown as it is, because the copied command would then be another one.
pub(super) fn shell_lines(words: &[String], width_max: usize) -> Vec<String> {
    if !words.iter().all(|word| is_plain(word)) {
        return Vec::new();
    }
    let quoted = |word: &str| shlex::try_quote(word).expect("no zero byte").into_owned();
    let room = width_max.saturating_sub(2);
    let mut lines = Vec::new();
    let mut line = String::new();
    for word in words {
        if !line.is_empty() {
            line.push(' ');
            if width(&line) + width(&quoted(word)) > room {
                lines.push(std::mem::take(&mut line) + "\\");
            }
        }
        // A word that is too long for a line is quoted piece by piece, and the shell joins the pieces.
        let mut piece = String::new();
        for character in word.chars() {
            if !piece.is_empty() && width(&quoted(&format!("{piece}{character}"))) > room {
                let start = std::mem::take(&mut line);
                lines.push(format!("{start}{}\\", quoted(&std::mem::take(&mut piece))));
            }
            piece.push(character);
        }
        line.push_str(&quoted(&piece));
    }
    lines.push(line);
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shell_reads_the_lines_as_the_same_words() {
        let long = "it's $HOME; 灯 `x` \\ !".repeat(9);
        let words = ["printf", "%s|", "", "a b", &long, &"x".repeat(99), "-"].map(str::to_owned);
        for width_max in [20, 41, 80, 1000] {
            let lines = shell_lines(&words, width_max);
            assert!(lines.iter().all(|it| width(it) <= width_max), "{lines:?}");
            let mut bash = std::process::Command::new("bash");
            let output = bash.args(["-c", &lines.join("\n")]).output().expect("bash");
            let printed = String::from_utf8_lossy(&output.stdout);
            assert_eq!(printed, words[2..].join("|") + "|", "{lines:?}");
        }
        for word in ["a\n", "a\0"] {
            assert_eq!(shell_lines(&[word.to_owned()], 80), [""; 0]);
        }
    }
}
