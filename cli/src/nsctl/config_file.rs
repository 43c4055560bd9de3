//! The configuration file of `nsctl`: endpoints, keys and certificates. Its keys are long options.

use std::env;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};

use hearth_cli::Address;
use hearth_text::TextFile;
use toml::{Table, Value};

use crate::nsctl::platform::open_mode;

/// Maximum length of a TOML file in bytes.
const FILE_LEN_MAX: u64 = 1 << 20;

const KEYS: [&str; 6] = [
    "endpoints",
    "cluster-key-file",
    "tls-ca",
    "tls-cert",
    "tls-key",
    "key",
];

/// The Jaro similarity from which an unknown key is taken for a misspelt one.
const SIMILARITY_MIN: f64 = 0.8;

/// The settings of a configuration file. Its relative paths are resolved.
#[derive(Default)]
pub(crate) struct ConfigFile {
    /// The file; `None` if there is none.
    pub(crate) path: Option<PathBuf>,
    pub(crate) endpoints: Vec<Address>,
    pub(crate) cluster_key_file: Option<PathBuf>,
    tls_ca: Option<PathBuf>,
    tls_cert: Option<PathBuf>,
    tls_key: Option<PathBuf>,
    hmac_key: Option<String>,
}

impl ConfigFile {
    /// Reads the file that is `named`, or else the user's own if it exists. An empty name stands for no file.
    ///
    /// # Errors
    /// All mistakes, one per line.
    pub(crate) fn find(named: Option<&OsStr>) -> Result<Self, Vec<String>> {
        let path = match named {
            Some(name) => (!name.is_empty()).then(|| PathBuf::from(name)),
            None => users_file().filter(|path| path.symlink_metadata().is_ok()),
        };
        path.map_or_else(|| Ok(Self::default()), |path| Self::read(&path))
    }

    fn read(path: &Path) -> Result<Self, Vec<String>> {
        let table = read_toml(path).map_err(|mistake| vec![mistake])?;
        // The keys and certificates lie beside the file that a link leads to.
        let target = hearth_platform::canonicalize(path)
            .ok()
            .filter(|_| path.is_symlink());
        let dir = target.as_deref().unwrap_or(path).parent();
        let mut file = Self {
            path: Some(path.to_owned()),
            ..Self::default()
        };
        let mut mistakes = Vec::new();
        for (key, value) in &table {
            if let Err(reason) = file.set(key, value, dir.unwrap_or(Path::new(""))) {
                mistakes.push(format!("{}: {reason}", file.origin(key)));
            }
        }
        if file.tls_key.is_some() && !table.contains_key("tls-cert") {
            mistakes.push(format!("{}: requires tls-cert", file.origin("tls-key")));
        }
        if !table.contains_key("endpoints") {
            let keys = ["cluster-key-file", "key"].into_iter();
            mistakes.extend(keys.filter(|key| table.contains_key(*key)).map(|key| {
                format!(
                    "{}: requires endpoints, because a key goes only to the cluster of its file; add a line such as \
                     endpoints = [\"alpha\"]",
                    file.origin(key)
                )
            }));
        }
        // Several administrators may share the file through its group. The mode of a pipe says nothing.
        if file.hmac_key.is_some()
            && path.is_file()
            && let Some(mode) = open_mode(path).filter(|mode| mode & 0o006 != 0)
        {
            mistakes.push(format!(
                "{}: the file has mode {mode:04o}, so other users of this machine can use the key; run chmod 600 {}",
                file.origin("key"),
                path.display()
            ));
        }
        if mistakes.is_empty() {
            Ok(file)
        } else {
            Err(mistakes)
        }
    }

    fn set(&mut self, key: &str, value: &Value, dir: &Path) -> Result<(), String> {
        let path = || match text(value)? {
            // Windows paths such as "C:\temp" contain escapes.
            path if path.contains(char::is_control) => Err(format!(
                "the path {path:?} has a control character; write it in single quotes"
            )),
            path if path.starts_with("~/") => Err(format!(
                "~ is not expanded in '{path}'; write an absolute path, or one relative to this file"
            )),
            path => Ok(Some(dir.join(path))),
        };
        match key {
            "endpoints" => self.endpoints = endpoints(value)?,
            "cluster-key-file" => self.cluster_key_file = path()?,
            "tls-ca" => self.tls_ca = path()?,
            "tls-cert" => self.tls_cert = path()?,
            "tls-key" => self.tls_key = path()?,
            "key" => self.hmac_key = Some(text(value)?.to_owned()),
            _ => return Err(unknown(key)),
        }
        Ok(())
    }

    /// Returns the value that this file gives to a variable of Pyro.
    pub(crate) fn pyro_variable(&self, name: &str) -> Option<String> {
        let path = match name {
            "PYRO_HMAC_KEY" => return self.hmac_key.clone(),
            "PYRO_SSL" if self.tls_ca.is_some() || self.tls_cert.is_some() => {
                return Some("on".to_owned());
            }
            "PYRO_SSL_CACERTS" => self.tls_ca.as_ref(),
            "PYRO_SSL_CLIENTCERT" => self.tls_cert.as_ref(),
            "PYRO_SSL_CLIENTKEY" => self.tls_key.as_ref(),
            _ => None,
        };
        path.map(|path| path.to_string_lossy().into_owned())
    }

    /// Returns `FILE: KEY`, for messages.
    pub(crate) fn origin(&self, key: &str) -> String {
        let path = self.path.as_deref().unwrap_or(Path::new(""));
        format!("{}: {}", path.display(), hearth_text::escaped(key))
    }
}

/// Reads a TOML file.
///
/// # Errors
/// The reason, which names the file.
pub(crate) fn read_toml(path: &Path) -> Result<Table, String> {
    let text = TextFile::new(path, FILE_LEN_MAX).read();
    let text = text.map_err(|error| error.to_string())?;
    let parsed = text.parse::<Table>();
    hearth_settings::check_backslashes(&text, parsed.is_ok())
        .map_err(|it| format!("{}: {it}", path.display()))?;
    // The text of the error would quote the line, which may hold a key.
    parsed.map_err(|error| {
        let before = text.bytes().take(error.span().unwrap_or_default().start);
        let line = before.filter(|&byte| byte == b'\n').count() + 1;
        let (path, reason) = (path.display(), error.message());
        let name = text
            .get(error.span().unwrap_or_default())
            .filter(|_| reason == "duplicate key");
        let advice = name
            .map(|it| format!(" {it:?}; keep the first, and move what belongs to this one there"));
        format!(
            "{path}: line {line}: invalid TOML: {reason}{}",
            advice.unwrap_or_else(|| hearth_admin::spaces::advice(&text, &error))
        )
    })
}

/// Returns the path of the user's own file, by the XDG Base Directory Specification, or in the place that Windows has for it.
fn users_file() -> Option<PathBuf> {
    let absolute = |name| {
        env::var_os(name)
            .map(PathBuf::from)
            .filter(|dir| dir.is_absolute())
    };
    let dir = absolute("XDG_CONFIG_HOME").or_else(|| {
        let (variable, below) = super::platform::USERS_SETTINGS;
        Some(absolute(variable)?.join(below))
    })?;
    Some(dir.join("hearth/nsctl.toml"))
}

fn text(value: &Value) -> Result<&str, String> {
    match value.as_str() {
        Some("") => Err("the string is empty; give a value, or remove the line".to_owned()),
        Some(text) => Ok(text),
        None => Err(format!("expected a string, found {}", value.type_str())),
    }
}

/// Reads a list of addresses. Commas separate them within a string, too.
fn endpoints(value: &Value) -> Result<Vec<Address>, String> {
    let items = value
        .as_array()
        .map_or(std::slice::from_ref(value), Vec::as_slice);
    let mut all = Vec::new();
    for item in items {
        for part in text(item)?.split(',').map(str::trim) {
            match part.parse::<Address>().map_err(|error| error.to_string())? {
                Address::Tcp { host, .. }
                    if host.is_empty() || host.contains([' ', '\t', '\n', ';', '/', '@']) =>
                {
                    return Err(format!(
                        "invalid address {part:?}: expected HOST or HOST:PORT, as in [\"alpha\", \"beta:9090\"]"
                    ));
                }
                address => all.push(address),
            }
        }
    }
    if all.is_empty() {
        return Err("the list is empty; name a server, or remove the line".to_owned());
    }
    Ok(all)
}

/// Returns the mistake for an unknown key, with the key that may be meant.
fn unknown(key: &str) -> String {
    let usual = key.to_lowercase().replace(['_', ' '], "-");
    let usual = usual.trim_start_matches('-').trim_start_matches("nsctl-");
    let rated = KEYS.map(|known| (strsim::jaro(usual, known), known));
    match rated.into_iter().max_by(|a, b| a.0.total_cmp(&b.0)) {
        Some((similarity, meant)) if similarity >= SIMILARITY_MIN => {
            format!("unknown key; did you mean {meant}?")
        }
        _ => format!("unknown key; expected one of {}", KEYS.join(", ")),
    }
}
