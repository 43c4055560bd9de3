//! The sources of settings: the command line, the environment and the file, in this order of strength.
//!
//! [`Sources`] holds the strongest text of each setting with its origin. Reading a value parses that text, or the
//! setting's default. Every text that was given is checked when the sources are read, so that a mistake is
//! reported once, whoever reads the value later.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fmt;

use hearth_text::TextFile;

use super::backslashes::{ADVICE, check_backslashes, has_escape};
use super::links;
use super::parse::truth;
use super::pyro_items::{self, Meaning};
use super::table::{AnySetting, CONFIG, LOG_LEVEL, Row, Setting, TABLE};

/// Maximum length of the file of settings in bytes.
const FILE_LEN_MAX: u64 = 1 << 20;

/// All mistakes in a configuration.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}", mistakes.join("\n"))]
pub struct ConfigError {
    /// One sentence for each mistake, with the origin of the setting in front.
    pub mistakes: Vec<String>,
}

/// The options of a command line.
#[derive(Debug, Default)]
pub struct Options {
    /// The settings that were given: name and text.
    pub given: Vec<(&'static str, String)>,
    /// Words that are no options, and options without their argument.
    pub mistakes: Vec<String>,
    /// True if the settings are to be checked and printed, and no node is to run.
    pub only_check: bool,
}

impl Options {
    /// Returns the options of a command line that has only `--config file`.
    pub fn with_file(file: &str) -> Self {
        Self {
            given: vec![(CONFIG.row.name, file.to_owned())],
            ..Self::default()
        }
    }
}

/// The place where a text was given. Printed in front of a mistake in it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Origin {
    /// The option, as in `-n/--host`.
    Option(String),
    /// The environment variable.
    Environment(&'static str),
    /// File and key.
    File(String, &'static str),
}

impl Origin {
    /// Returns the option of a setting, or its first variable if it has none.
    fn preferred(row: &Row) -> Self {
        match (row.argument, row.short) {
            (Some(_), Some(short)) => Self::Option(format!("-{short}/--{}", row.name)),
            (Some(_), None) => Self::Option(format!("--{}", row.name)),
            (None, _) => Self::Environment(row.variables.first().copied().unwrap_or(row.name)),
        }
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Option(option) => f.write_str(option),
            Self::Environment(name) => f.write_str(name),
            Self::File(file, key) => write!(f, "{file}: {key}"),
        }
    }
}

/// A text and its origin.
#[derive(Debug, Clone)]
pub struct Given {
    /// The text, before it is parsed.
    pub text: String,
    /// The place where it was given.
    pub origin: Origin,
}

impl Given {
    /// Returns true if the text comes from one of Pyro's own environment variables.
    pub fn is_from_pyro(&self) -> bool {
        matches!(self.origin, Origin::Environment(name) if name.starts_with("PYRO_"))
    }
}

/// The settings that were given, and what is wrong with them. The default has no source.
#[derive(Debug, Default)]
pub struct Sources {
    given: BTreeMap<&'static str, Given>,
    /// The texts of the file as they are written, also those that a stronger source hides.
    pub(crate) in_file: BTreeMap<&'static str, String>,
    /// All `HEARTH_*` and `PYRO_*` variables.
    environment: BTreeMap<String, String>,
    /// Mistakes, each with the origin in front.
    pub mistakes: Vec<String>,
    /// Warnings about settings that do not have the effect that one might expect.
    pub notices: Vec<String>,
    /// Ways out of likely mistakes: printed with the mistakes if there are any, otherwise as warnings.
    pub hints: Vec<String>,
    /// Facts about variables that need no warning.
    pub remarks: Vec<String>,
    /// True if the settings are those of another machine, whose files cannot be seen.
    pub(crate) is_for_another_host: bool,
}

impl Sources {
    /// Reads all sources and checks every text on its own.
    pub fn read(
        options: Options,
        environment: impl IntoIterator<Item = (OsString, OsString)>,
    ) -> Self {
        let mut sources = Self {
            mistakes: options.mistakes,
            ..Self::default()
        };
        for (name, text) in options.given {
            if let Some(setting) = setting(name) {
                sources.offer(setting.row(), text, Origin::preferred(setting.row()));
            }
        }
        sources.read_environment(environment);
        if let Some(file) = sources.given(&CONFIG).filter(|file| !file.is_empty()) {
            sources.read_file(&file);
            sources.resolve_paths(&file);
        }
        sources.check_texts();
        sources
    }

    /// Reads `text` as another machine would read it in `file`, without its options and variables. Paths stay as they are.
    pub fn of_another_host(file: &str, text: &str) -> Self {
        let mut sources = Self {
            is_for_another_host: true,
            ..Self::default()
        };
        sources.read_toml(file, text);
        sources.check_texts();
        sources
    }

    fn check_texts(&mut self) {
        for setting in TABLE {
            if let Some(given) = self.given.get(setting.row().name)
                && let Err(reason) = setting.check(&given.text)
            {
                self.mistakes.push(format!("{}: {reason}", given.origin));
            }
        }
    }

    /// Takes a text for a setting, unless a stronger source has given one.
    fn offer(&mut self, row: &Row, text: String, origin: Origin) {
        self.given.entry(row.name).or_insert(Given { text, origin });
    }

    /// Replaces the text that was given for a setting.
    pub(crate) fn replace(&mut self, setting: &dyn AnySetting, text: String) {
        if let Some(given) = self.given.get_mut(setting.row().name) {
            given.text = text;
        }
    }

    /// Ends the reading, and puts the hints where they belong.
    ///
    /// # Errors
    /// [`ConfigError`] with every mistake that was recorded.
    pub fn finish(mut self) -> Result<Self, ConfigError> {
        if !self.mistakes.is_empty() {
            let mistakes = [self.mistakes, self.hints].concat();
            return Err(ConfigError { mistakes });
        }
        self.notices.append(&mut self.hints);
        Ok(self)
    }

    fn read_environment(&mut self, environment: impl IntoIterator<Item = (OsString, OsString)>) {
        for (name, value) in environment {
            let Ok(name) = name.into_string() else {
                continue;
            };
            if !name.starts_with("PYRO_") && !name.starts_with("HEARTH_") {
                continue;
            }
            match value.into_string() {
                Ok(value) => {
                    self.environment.insert(name, value);
                }
                Err(_) => self
                    .mistakes
                    .push(format!("{name}: the value is not valid UTF-8")),
            }
        }
        for (name, value) in links::take_from(&mut self.environment) {
            let text = format!(
                "{name}={value} is ignored: it is how Kubernetes or Docker describes a service"
            );
            match is_setting(&name) {
                true => self.notices.push(text),
                false => self.remarks.push(text),
            }
        }
        for row in TABLE.iter().map(|setting| setting.row()) {
            for &variable in row.variables {
                let Some(value) = self.environment.get(variable) else {
                    continue;
                };
                // Pyro writes no log without a level, which stands before the file in the table.
                if variable == "PYRO_LOGFILE" && !self.is_given(&LOG_LEVEL) {
                    continue;
                }
                if variable.starts_with("PYRO_SSL_") && !self.has_pyro_tls() {
                    self.remarks
                        .push(format!("{variable}: TLS is off, as PYRO_SSL is"));
                    continue;
                }
                match pyro_items::translate(variable, value) {
                    Ok(Some(text)) => self.offer(row, text, Origin::Environment(variable)),
                    Ok(None) => {}
                    Err(reason) => self.mistakes.push(format!("{variable}: {reason}")),
                }
            }
        }
        for (name, value) in &self.environment {
            if !is_setting(name) {
                match pyro_items::judge(name, value) {
                    Ok(Meaning::Notice(notice)) => self.notices.push(notice),
                    Ok(Meaning::Remark(remark)) => self.remarks.push(remark),
                    Err(mistake) => self.mistakes.push(mistake),
                }
            }
        }
    }

    /// Returns true if Pyro's items about certificates have an effect.
    fn has_pyro_tls(&self) -> bool {
        self.variable("PYRO_SSL")
            .is_some_and(|text| truth(text) == Ok(true))
    }

    fn read_file(&mut self, file: &str) {
        match TextFile::new(file, FILE_LEN_MAX).read() {
            Ok(text) => self.read_toml(file, &text),
            Err(error) => self.mistake(&CONFIG, error),
        }
    }

    fn read_toml(&mut self, file: &str, text: &str) {
        let parsed = text.parse::<toml::Table>();
        if let Err(mistake) = check_backslashes(text, parsed.is_ok()) {
            return self.mistakes.push(format!("{file}: {mistake}"));
        }
        let table = match parsed {
            Ok(table) => table,
            Err(error) => {
                let advice = hearth_admin::spaces::advice(text, &error);
                let error = error.to_string();
                let mistake = format!("{file}: invalid TOML: {}{advice}", error.trim_end());
                return self.mistakes.push(mistake);
            }
        };
        for (key, value) in table {
            let Some(setting) = setting_of_file(&key) else {
                let advice = match setting_of_file(&usual_spelling(&key)) {
                    Some(meant) => format!("write {}", meant.row().name),
                    None => "the keys are the long options without the dashes in front".to_owned(),
                };
                self.mistakes
                    .push(format!("{file}: {key}: unknown key; {advice}"));
                continue;
            };
            let row = setting.row();
            match text_of(&value) {
                Some(text) if setting.path_in(&text).is_some_and(|it| has_escape(it.1)) => {
                    self.mistakes.push(format!("{file}: {key}: {ADVICE}"));
                }
                Some(text) => {
                    self.in_file.insert(row.name, text.clone());
                    self.offer(row, text, Origin::File(file.to_owned(), row.name));
                }
                None => self.mistakes.push(format!(
                    "{file}: {key}: expected a string, a number, a boolean or a list of strings"
                )),
            }
        }
    }

    /// Returns the value of a setting that has a default. A text that is not valid counts as not given.
    pub fn get<T: 'static>(&self, setting: &Setting<T>) -> T {
        self.given(setting)
            .or_else(|| setting.parse(setting.row.default?).ok())
            .expect("a setting that is read this way has a valid default, which a test checks")
    }

    /// Returns the value that was given for a setting. `None` if there is none or it is not valid.
    pub fn given<T: 'static>(&self, setting: &Setting<T>) -> Option<T> {
        setting.parse(&self.text(setting)?.text).ok()
    }

    /// Returns the text that was given for a setting.
    pub fn text(&self, setting: &dyn AnySetting) -> Option<&Given> {
        self.given.get(setting.row().name)
    }

    /// Returns the first key of the file whose value is a secret, even if a stronger source hides it.
    pub fn secret_in_file(&self) -> Option<&'static str> {
        let has_text = |row: &&Row| self.in_file.get(row.name).is_some_and(|it| !it.is_empty());
        let rows = TABLE.iter().map(|setting| setting.row());
        let secret = rows.filter(|row| row.is_secret).find(has_text)?;
        Some(secret.name)
    }

    /// Returns true if a text was given for a setting, valid or not.
    pub fn is_given(&self, setting: &dyn AnySetting) -> bool {
        self.text(setting).is_some()
    }

    /// Returns false if a text was given for a setting that is not valid.
    pub fn is_valid(&self, setting: &dyn AnySetting) -> bool {
        self.text(setting)
            .is_none_or(|given| setting.check(&given.text).is_ok())
    }

    /// Returns the value of an environment variable, which a stronger source may hide.
    pub fn variable(&self, name: &str) -> Option<&str> {
        self.environment.get(name).map(String::as_str)
    }

    /// Returns the place where a setting was given, or where it can be given.
    pub fn origin(&self, setting: &dyn AnySetting) -> Origin {
        match self.text(setting) {
            Some(given) => given.origin.clone(),
            None => Origin::preferred(setting.row()),
        }
    }

    /// Records a mistake in a setting.
    pub fn mistake(&mut self, setting: &dyn AnySetting, reason: impl fmt::Display) {
        let origin = self.origin(setting);
        self.mistakes.push(format!("{origin}: {reason}"));
    }

    /// Records a warning.
    pub fn notice(&mut self, notice: impl Into<String>) {
        self.notices.push(notice.into());
    }
}

/// Returns true if a setting has this variable.
fn is_setting(variable: &str) -> bool {
    TABLE
        .iter()
        .any(|setting| setting.row().variables.contains(&variable))
}

/// Returns the setting with this name.
fn setting(name: &str) -> Option<&'static dyn AnySetting> {
    TABLE
        .iter()
        .copied()
        .find(|setting| setting.row().name == name)
}

/// Returns the setting that this key of the file sets.
fn setting_of_file(key: &str) -> Option<&'static dyn AnySetting> {
    setting(key).filter(|setting| setting.row().name != CONFIG.row.name)
}

/// Returns `max-connections` for `max_connections`, `--max-connections` and `HEARTH_MAX_CONNECTIONS`.
fn usual_spelling(key: &str) -> String {
    let key = key.to_lowercase().replace(['_', ' '], "-");
    let key = key.trim_start_matches('-');
    key.trim_prefix("hearth-").to_owned()
}

/// Returns a value of the file as the text that the environment would have.
fn text_of(value: &toml::Value) -> Option<String> {
    match value {
        toml::Value::String(text) => Some(text.clone()),
        toml::Value::Integer(number) => Some(number.to_string()),
        toml::Value::Float(number) => Some(number.to_string()),
        toml::Value::Boolean(truth) => Some(truth.to_string()),
        toml::Value::Array(items) => {
            let items: Option<Vec<&str>> = items.iter().map(toml::Value::as_str).collect();
            Some(items?.join(","))
        }
        toml::Value::Datetime(_) | toml::Value::Table(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::super::table::{BCPORT, HOST, LOG_LEVEL, NATHOST, NOBC, PORT, TLS_CERT};
    use super::*;

    fn read(options: &[(&'static str, &str)], environment: &[(&str, &str)]) -> Sources {
        let given = options
            .iter()
            .map(|(name, text)| (*name, (*text).to_owned()));
        let options = Options {
            given: given.collect(),
            ..Options::default()
        };
        let environment = environment
            .iter()
            .map(|(name, value)| (OsString::from(name), OsString::from(value)));
        Sources::read(options, environment)
    }

    #[test]
    fn every_row_is_consistent() {
        let mut names = std::collections::BTreeSet::new();
        for setting in TABLE {
            let row = setting.row();
            if let Some(default) = row.default {
                assert_eq!(setting.check(default), Ok(()), "{}", row.name);
            }
            for name in row.variables.iter().chain([&row.name]) {
                assert!(names.insert(name), "{name} has two meanings");
            }
            assert_eq!(row.variables.is_empty(), row.name == "paths-relative-to");
        }
    }

    #[test]
    fn the_stronger_source_wins() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("hearth.toml");
        std::fs::write(&file, "host = 'file'\nport = 1\nbcport = 2\nnobc = true\n").unwrap();
        let sources = read(
            &[("host", "option"), ("config", file.to_str().unwrap())],
            &[
                ("PYRO_HOST", "environment"),
                ("PYRO_NS_PORT", "3"),
                ("HEARTH_BCPORT", "4"),
                ("PYRO_NS_BCPORT", "5"),
            ],
        );
        assert!(sources.mistakes.is_empty(), "{:?}", sources.mistakes);
        assert_eq!(sources.get(&HOST), "option");
        assert_eq!(sources.get(&PORT), 3);
        assert_eq!(sources.get(&BCPORT), 4);
        assert!(sources.get(&NOBC));
        assert_eq!(sources.given(&NATHOST), None);
    }

    #[test]
    fn a_bad_file_is_reported_completely() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("hearth.toml");
        let text = "hots = 'x'\nconfig = 'other'\nport = 1979-05-27\n[table]\n";
        std::fs::write(&file, text).unwrap();
        let mistakes = read(&[("config", file.to_str().unwrap())], &[]).mistakes;
        assert_eq!(mistakes.len(), 4, "{mistakes:?}");

        let absent = dir.path().join("absent");
        let mistakes = read(&[], &[("HEARTH_CONFIG", absent.to_str().unwrap())]).mistakes;
        assert_eq!(mistakes.len(), 1, "{mistakes:?}");
        assert!(
            mistakes[0].starts_with("HEARTH_CONFIG: cannot read "),
            "{mistakes:?}"
        );
        assert!(read(&[], &[("HEARTH_CONFIG", "")]).mistakes.is_empty());
    }

    #[test]
    fn variables_without_effect_are_reported() {
        let sources = read(
            &[],
            &[
                ("PYRO_THREADPOOL_SIZE", "100"),
                ("PYRO_NS_HOST", "elsewhere"),
                ("PYRO_BOGUS", "1"),
                ("PYRO_SSL", "off"),
                ("HEARTH_STORGE", "memory"),
                ("UNRELATED", "1"),
            ],
        );
        assert!(sources.mistakes.is_empty(), "{:?}", sources.mistakes);
        assert_eq!(sources.notices.len(), 3, "{:?}", sources.notices);
    }

    #[test]
    fn items_about_certificates_have_no_effect_without_pyro_ssl() {
        let certificate = ("PYRO_SSL_SERVERCERT", "server.pem");
        for (tls, is_given) in [("off", false), ("on", true)] {
            let sources = read(&[], &[("PYRO_SSL", tls), certificate]);
            assert_eq!(sources.is_given(&TLS_CERT), is_given);
        }
    }

    #[test]
    fn openraft_is_quieter_than_a_level_alone() {
        for (given, filter) in [
            ("info", "info,openraft=warn"),
            ("error", "error"),
            ("info,hearth_raft=debug", "info,hearth_raft=debug"),
        ] {
            let sources = read(&[("log-level", given)], &[]);
            assert_eq!(sources.get(&LOG_LEVEL), filter);
        }
    }

    #[test]
    fn log_levels_of_python_become_filters() {
        for (level, filter) in [
            ("DEBUG", "debug,openraft=error"),
            ("CRITICAL", "error"),
            ("", "warn,openraft=error"),
        ] {
            let sources = read(&[], &[("PYRO_LOGLEVEL", level)]);
            assert!(sources.mistakes.is_empty());
            assert_eq!(sources.get(&LOG_LEVEL), filter);
        }
        let mistakes = read(&[], &[("PYRO_LOGLEVEL", "LOUD")]).mistakes;
        assert_eq!(mistakes.len(), 1);
    }
}
