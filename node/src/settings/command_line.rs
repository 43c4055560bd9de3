//! The command line of `hearthd`, built from the table of settings: every option of `pyro4-ns`, and ours.
//!
//! Texts stay texts here, so that their mistakes are reported together with those of the other sources.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, ArgAction, ArgMatches, Command};
use hearth_settings::Options;
use hearth_settings::table::{Argument, Row, SECTIONS, TABLE};

const ABOUT: &str = "A replicated name server for Pyro4 and Pyro5.";

/// The text of `-h`: one screen, with the options that most users need.
const SHORT_HELP: &str = include_str!("short_help.txt");

/// The names of the commands besides the server. No first argument of a node is one of these words.
pub(crate) const COMMANDS: [&str; 6] = ["verify", "dump", "recover", "restore", "man", "probe"];

/// The long options of `pyro4-ns`, without the dashes.
const PYRO4_NS: [&str; 11] = [
    "help",
    "host",
    "port",
    "unixsocket",
    "bchost",
    "bcport",
    "nathost",
    "natport",
    "storage",
    "nobc",
    "key",
];

/// The result of reading a command line.
#[derive(Debug)]
pub(crate) enum Parsed {
    /// Help or version, for standard output.
    Text(String),
    /// The options.
    Options(Options),
}

/// The option that sets [`Options::only_check`].
const CHECK_CONFIG: &str = "check-config";

/// Reads a command line. `words` starts with the program's name. Continues after an unknown word, so that one
/// run reports all of them.
pub(crate) fn read(words: impl IntoIterator<Item = OsString>) -> Parsed {
    let mut words: Vec<OsString> = words.into_iter().collect();
    let mut mistakes = Vec::new();
    loop {
        let error = match command().try_get_matches_from(&words) {
            Ok(matches) => {
                return Parsed::Options(Options {
                    given: given(&matches),
                    mistakes,
                    only_check: matches.get_flag(CHECK_CONFIG),
                });
            }
            Err(error) => error,
        };
        let unknown = match (error.kind(), error.get(ContextKind::InvalidArg)) {
            (ErrorKind::DisplayHelp, _) if !words.iter().any(is_long_help) => {
                return Parsed::Text(SHORT_HELP.to_owned());
            }
            (ErrorKind::DisplayHelp | ErrorKind::DisplayVersion, _) => {
                let text = error.render().to_string();
                return Parsed::Text(format!("{}\n", text.trim_end()));
            }
            (ErrorKind::UnknownArgument, Some(ContextValue::String(word))) => Some(word),
            _ => None,
        };
        mistakes.push(unknown.map_or_else(|| first_line(&error), |word| explain_unknown(word)));
        if !unknown.is_some_and(|word| take_out(&mut words, word)) {
            return Parsed::Options(Options {
                mistakes,
                ..Options::default()
            });
        }
    }
}

/// Returns true for `--help` and its abbreviations.
fn is_long_help(word: &OsString) -> bool {
    let word = word.to_str().unwrap_or_default();
    word.starts_with("--he") && "--help".starts_with(word)
}

/// Returns the end of `--help`: the commands and examples of `-h`, and the settings that have no option.
fn after_help() -> String {
    let parts = SHORT_HELP.split("\n\n");
    let parts = parts.filter(|part| part.starts_with("Commands") || part.starts_with("Examples"));
    let rows = TABLE.iter().map(|setting| setting.row());
    let keys = rows.filter(|row| row.argument.is_none());
    format!(
        "{}\n\nA setting comes from the command line, else from the environment (HEARTH_*, and PYRO_* as pyro4-ns reads \
         them), else from the file of --config. These keys of the file have no option; docs/reference/hearthd.md describes them: {}",
        parts.collect::<Vec<_>>().join("\n\n").trim_end(),
        keys.map(|row| row.name).collect::<Vec<_>>().join(", ")
    )
}

/// Returns the command with an option for each setting that has one.
pub(crate) fn command() -> Command {
    let help = Arg::new("help")
        .short('h')
        .long("help")
        .aliases(abbreviations("help"))
        .help("Print a summary (-h) or all options (--help)")
        .action(ArgAction::Help);
    let check_config = Arg::new(CHECK_CONFIG)
        .long(CHECK_CONFIG)
        .help("Print the settings in effect and their sources, or all errors, and exit")
        .action(ArgAction::SetTrue);
    Command::new("hearthd")
        .version(env!("CARGO_PKG_VERSION"))
        .about(ABOUT)
        .after_help(after_help())
        .infer_long_args(true)
        .args_override_self(true)
        .disable_help_flag(true)
        .args(SECTIONS.iter().flat_map(|&(heading, settings)| {
            let options = settings.iter().filter_map(|setting| option(setting.row()));
            options.map(move |option| option.help_heading(heading))
        }))
        .arg(check_config)
        .arg(help)
}

/// Returns the abbreviations of an option that `pyro4-ns` or a release accepts. They keep their meaning, although
/// other options here may begin with them too.
fn abbreviations(name: &'static str) -> impl Iterator<Item = &'static str> {
    let is_unique = move |start: &&str| {
        let mut options = PYRO4_NS.iter().filter(|option| option.starts_with(start));
        options.next() == Some(&name) && options.next().is_none()
    };
    (1..name.len())
        .filter_map(move |len| name.get(..len))
        .filter(is_unique)
}

fn option(row: &'static Row) -> Option<Arg> {
    let arg = Arg::new(row.name)
        .long(row.name)
        .short(row.short)
        .aliases(abbreviations(row.name));
    let arg = match row.argument? {
        Argument::None => return Some(arg.help(row.help).action(ArgAction::SetTrue)),
        Argument::Text(name) => arg.value_name(name).allow_hyphen_values(true),
        Argument::Path(name) => arg.value_name(name),
    };
    let default = row.default.filter(|it| !it.is_empty()).or(row.otherwise);
    let default = default.map(|it| format!(" [default: {it}]"));
    let reload = row.reload.map(|it| format!(" [SIGHUP {}]", it.as_str()));
    let notes: String = default.into_iter().chain(reload).collect();
    Some(arg.help(format!("{}{notes}", row.help)))
}

fn given(matches: &ArgMatches) -> Vec<(&'static str, String)> {
    let text = |row: &'static Row| match row.argument? {
        Argument::None => matches.get_flag(row.name).then(|| "true".to_owned()),
        Argument::Text(_) | Argument::Path(_) => matches.get_one::<String>(row.name).cloned(),
    };
    let rows = TABLE.iter().map(|setting| setting.row());
    rows.filter_map(|row| Some((row.name, text(row)?)))
        .collect()
}

/// Returns the reason for which `word` is refused.
fn explain_unknown(word: &str) -> String {
    let Some(long) = word.strip_prefix("--") else {
        let kind = if word.starts_with('-') {
            "unknown option"
        } else if COMMANDS.contains(&word) {
            "a command must be the first argument"
        } else {
            "unexpected argument"
        };
        return format!("{word}: {kind}");
    };
    let candidates: Vec<_> = command()
        .get_arguments()
        .filter_map(Arg::get_long)
        .filter(|option| option.starts_with(long))
        .map(|option| format!("--{option}"))
        .collect();
    if candidates.len() > 1 {
        format!("{word}: ambiguous option: {}", candidates.join(", "))
    } else {
        format!("{word}: unknown option")
    }
}

/// Removes the first word that is `unknown`, alone or with its value after a `=`. Returns false if there is none.
fn take_out(words: &mut Vec<OsString>, unknown: &str) -> bool {
    let with_value = format!("{unknown}=");
    let is_it = |word: &OsString| {
        word.to_str()
            .is_some_and(|word| word == unknown || word.starts_with(&with_value))
    };
    let Some(position) = words.iter().skip(1).position(is_it) else {
        return false;
    };
    words.remove(position + 1);
    true
}

/// Returns the first line of clap's error, without its `error:` and its usage.
fn first_line(error: &clap::Error) -> String {
    let text = error.render().to_string();
    let line = text.lines().next().unwrap_or_default();
    line.trim_prefix("error: ").to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_all(words: &[&str]) -> Options {
        let words = ["hearthd"].iter().chain(words).map(OsString::from);
        match read(words) {
            Parsed::Options(options) => options,
            Parsed::Text(text) => panic!("unexpected text: {text}"),
        }
    }

    /// Asserts that the words give these settings, and no mistake.
    fn gives(words: &[&str], expected: &[(&str, &str)]) {
        let Options {
            given, mistakes, ..
        } = read_all(words);
        assert!(mistakes.is_empty(), "{words:?}: {mistakes:?}");
        let given: Vec<_> = given.iter().map(|(name, text)| (*name, &**text)).collect();
        assert_eq!(given, expected, "{words:?}");
    }

    #[test]
    fn the_command_is_consistent() {
        command().debug_assert();
    }

    #[test]
    fn options_are_read_in_all_spellings_of_pyro() {
        for words in [
            &["-n", "neptune", "-p0"][..],
            &["-nneptune", "-p", "0"],
            &["--host", "neptune", "--port=0"],
            &["--ho=neptune", "--po", "0"],
            &["-n", "first", "--host=neptune", "--p", "0"],
        ] {
            gives(words, &[("host", "neptune"), ("port", "0")]);
        }
        gives(&["-n", ""], &[("host", "")]);
        gives(&["--host="], &[("host", "")]);
        gives(&["-p", "-1"], &[("port", "-1")]);
        gives(&["-x"], &[("nobc", "true")]);
    }

    #[test]
    fn abbreviations_of_pyro4_ns_keep_their_meaning() {
        gives(&["--p", "7"], &[("port", "7")]);
        gives(&["--p=7"], &[("port", "7")]);
        gives(&["--no"], &[("nobc", "true")]);
        gives(&["--unix", "/s"], &[("unixsocket", "/s")]);
        gives(
            &["--peer-a", "h:1", "--nod", "3", "--heart=5"],
            &[
                ("node-id", "3"),
                ("peer-addr", "h:1"),
                ("heartbeat-interval", "5"),
            ],
        );
        let help = read(["hearthd", "--he"].map(OsString::from));
        assert!(matches!(help, Parsed::Text(_)));
    }

    #[test]
    fn all_unknown_words_are_reported() {
        let options = read_all(&["--bogus=1", "-n", "host", "extra", "-y", "--n=1"]);
        assert_eq!(options.given, [("host", "host".to_owned())]);
        assert_eq!(
            options.mistakes,
            [
                "--bogus: unknown option",
                "extra: unexpected argument",
                "-y: unknown option",
                "--n: ambiguous option: --nathost, --natport, --nobc, --node-id",
            ]
        );
    }

    #[test]
    fn a_missing_argument_is_reported() {
        for (words, option) in [
            (&["-p"][..], "--port"),
            (&["--log-file", "-x"], "--log-file"),
        ] {
            let mistakes = read_all(words).mistakes;
            assert!(
                mistakes.len() == 1 && mistakes[0].contains(option),
                "{mistakes:?}"
            );
        }
    }

    #[test]
    fn the_short_help_fits_on_a_screen_and_agrees_with_the_table() {
        let Parsed::Text(text) = read(["hearthd", "--heart=5", "-h"].map(OsString::from)) else {
            panic!("-h was not recognised");
        };
        assert!(text.lines().count() <= 40, "{text}");
        assert!(text.lines().all(|line| line.len() < 80), "{text}");
        let long = command().render_help().to_string();
        for line in text.lines().map(str::trim) {
            if line.starts_with('-') {
                let option = line.split("  ").next().unwrap();
                assert!(long.contains(option), "--help has no {option}");
            } else if let Some(example) = line.strip_prefix("hearthd -") {
                let example = format!("-{example}");
                let options = read_all(&example.split(' ').collect::<Vec<_>>());
                assert_eq!(options.mistakes, [""; 0], "{line}");
            }
        }
        for name in COMMANDS {
            assert!(text.contains(&format!("\n  {name} ")), "{name}");
        }
    }

    #[test]
    fn help_and_version_are_texts() {
        for (word, part) in [
            ("-h", "Usage: hearthd"),
            ("--help", "Cluster:"),
            ("--help", "Examples:"),
            ("--hel", "--snapshot-dir <DIR>"),
            ("--help", "[default: 9090]"),
            ("-V", "hearthd "),
        ] {
            match read(["hearthd", word].map(OsString::from)) {
                Parsed::Text(text) => assert!(text.contains(part), "{text}"),
                Parsed::Options(_) => panic!("{word} was not recognised"),
            }
        }
    }
}
