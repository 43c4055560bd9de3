//! The environment of the original tools, and their error texts for invalid variables.

use std::env;

use hearth_cli::{ClientError, Config, ConfigError, is_pickle, serializer};
use hearth_originals::{Configuration, Stop};
use hearth_wire::Family;
use hearth_wire::repr::str_repr;

use crate::nsctl::failure::Failure;

/// Returns the settings of the tool, and an error that it reports only when it looks for the name server.
pub(super) fn configure(family: Family) -> Result<(Config, Option<String>), Stop> {
    let variables: Vec<(String, String)> = env::vars_os()
        .map(|(name, value)| {
            let text = |text: std::ffi::OsString| text.to_string_lossy().into_owned();
            (text(name), text(value))
        })
        .collect();
    Configuration::read(family, &variables).map_err(Stop::Traceback)?;
    let variable = |name: &str| {
        let found = variables.iter().find(|(variable, _)| variable == name);
        found.map(|(_, value)| value.clone())
    };
    let unknown_serializer =
        variable("PYRO_SERIALIZER").filter(|name| serializer(name).is_none() && !is_pickle(name));
    let (mut config, errors) = Config::from_valid_variables(|name| match name {
        "PYRO_SERIALIZER" if unknown_serializer.is_some() => None,
        _ => variable(name),
    });
    // The originals do not search for a serializer that the server accepts.
    if variable("PYRO_SERIALIZER").is_none() {
        config.connect.serpent_fallbacks.clear();
    }
    let is_tls = |error: &ConfigError| matches!(error, ConfigError::Tls(_));
    let (tls, errors): (Vec<_>, Vec<_>) = errors.into_iter().partition(is_tls);
    if !errors.is_empty() {
        let mistakes = errors.iter().map(|error| format!("ValueError: {error}"));
        let mistakes = mistakes.collect::<Vec<_>>().join("\n");
        return Err(Stop::Traceback(mistakes));
    }
    match (unknown_serializer, family) {
        // The original reads the files when it connects.
        (None, _) if !tls.is_empty() => {
            let attempts = Vec::new();
            let failure = Failure::Locate(ClientError::NotLocated { attempts });
            Ok((config, Some(failure.line())))
        }
        (None, _) => Ok((config, None)),
        (Some(_), Family::Pyro5) => Err(Stop::Traceback(
            "ValueError: unknown serializer configured".into(),
        )),
        (Some(name), Family::Pyro4) => {
            let name = str_repr(&name);
            let complaint = format!("Error: serializer {name} is unknown or not available");
            Ok((config, Some(complaint)))
        }
    }
}
