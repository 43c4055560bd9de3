//! One row of the table of settings, with the parser of its value.

use std::any::Any;
use std::path::PathBuf;

use super::values::Storage;

/// A setting whose value is a `T`.
pub struct Setting<T> {
    /// The columns that do not depend on `T`.
    pub row: Row,
    parse: fn(&str) -> Result<T, String>,
}

/// The columns of the table that do not depend on the type of the value.
pub struct Row {
    /// The key in the file. With two dashes, the long option.
    pub name: &'static str,
    /// Environment variables, the strongest first. `PYRO_*` variables are those that Pyro4 and Pyro5 read, with
    /// their meaning there.
    pub variables: &'static [&'static str],
    /// The text of `--help`.
    pub help: &'static str,
    /// The text that applies where none is given.
    pub default: Option<&'static str>,
    /// The argument of the option. `None`: the setting has no option.
    pub argument: Option<Argument>,
    /// The letter of the option.
    pub short: Option<char>,
    /// Describes what applies if neither a text nor [`Self::default`] is there.
    pub otherwise: Option<&'static str>,
    /// The effect of SIGHUP, which `node/reload.rs` carries out. `None`: a change needs a restart.
    pub reload: Option<Reload>,
    /// True if the value must not be printed.
    pub is_secret: bool,
    /// True if the text `off` names no file, but says that there is none on purpose.
    pub can_be_off: bool,
}

impl Row {
    /// Returns true if `text` turns this setting off.
    pub fn is_off(&self, text: &str) -> bool {
        self.can_be_off && text == "off"
    }
}

/// The argument of an option.
#[derive(Clone, Copy)]
pub enum Argument {
    /// No argument: the option sets the value to true.
    None,
    /// A text, by its name in the help. It may begin with a hyphen.
    Text(&'static str),
    /// A path, by its name in the help. It does not begin with a hyphen: that is more likely the next option.
    Path(&'static str),
}

/// The effect of SIGHUP on a setting.
#[derive(Clone, Copy)]
pub enum Reload {
    /// The value is read again from the file of settings.
    Value,
    /// The file that the value names is read again.
    Contents,
    /// The file that the value names is opened again.
    Reopen,
}

impl Reload {
    /// Returns the effect in the words of the help.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Value => "reloads the value",
            Self::Contents => "reloads the file",
            Self::Reopen => "reopens the file",
        }
    }
}

impl<T> Setting<T> {
    pub(crate) const fn new(
        name: &'static str,
        variables: &'static [&'static str],
        parse: fn(&str) -> Result<T, String>,
        help: &'static str,
    ) -> Self {
        let row = Row {
            name,
            variables,
            help,
            default: None,
            argument: None,
            short: None,
            otherwise: None,
            reload: None,
            is_secret: false,
            can_be_off: false,
        };
        Self { row, parse }
    }

    pub(crate) const fn default(mut self, text: &'static str) -> Self {
        self.row.default = Some(text);
        self
    }

    pub(crate) const fn option(mut self, argument: Argument) -> Self {
        self.row.argument = Some(argument);
        self
    }

    pub(crate) const fn short(mut self, short: char) -> Self {
        self.row.short = Some(short);
        self
    }

    pub(crate) const fn otherwise(mut self, description: &'static str) -> Self {
        self.row.otherwise = Some(description);
        self
    }

    pub(crate) const fn reloads(mut self, reload: Reload) -> Self {
        self.row.reload = Some(reload);
        self
    }

    pub(crate) const fn secret(mut self) -> Self {
        self.row.is_secret = true;
        self
    }

    pub(crate) const fn or_off(mut self) -> Self {
        self.row.can_be_off = true;
        self
    }

    /// Returns the value that `text` stands for.
    ///
    /// # Errors
    /// The reason for which `text` is not valid, for operators.
    pub fn parse(&self, text: &str) -> Result<T, String> {
        (self.parse)(text)
    }
}

/// A setting without the type of its value.
pub trait AnySetting: Sync {
    /// Returns the columns of the table.
    fn row(&self) -> &Row;

    /// Checks that `text` is valid.
    ///
    /// # Errors
    /// The reason for which it is not, for operators.
    fn check(&self, text: &str) -> Result<(), String>;

    /// Splits `text` where its path begins. `None` if it holds no path, or is not valid.
    fn path_in<'a>(&self, text: &'a str) -> Option<(&'a str, &'a str)>;
}

impl<T: 'static> AnySetting for Setting<T> {
    fn row(&self) -> &Row {
        &self.row
    }

    fn check(&self, text: &str) -> Result<(), String> {
        self.parse(text).map(drop)
    }

    /// The type of the value or of the argument decides, so a new setting needs no mark.
    fn path_in<'a>(&self, text: &'a str) -> Option<(&'a str, &'a str)> {
        let value: &dyn Any = &self.parse(text).ok()?;
        if value.is::<Storage>() {
            return text.split_at_checked(text.find(':')? + 1);
        }
        let is_path = value.is::<PathBuf>() || matches!(self.row.argument, Some(Argument::Path(_)));
        (is_path && !self.row.is_off(text)).then_some(("", text))
    }
}
