//! The values of the keys in `cluster.toml` that choose among a few modes.

use clap::ValueEnum;
use serde::Deserialize;
use strum::Display;
use toml::Value;

/// The values of `client-tls`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, Display)]
#[strum(serialize_all = "lowercase")]
#[serde(try_from = "Value")]
pub(crate) enum ClientTls {
    /// `false`, which `init` writes. Unlike `Off`, it never turns off TLS that a person has turned on by hand.
    NotChosen,
    Off,
    Optional,
    Required,
}

impl TryFrom<Value> for ClientTls {
    type Error = String;

    fn try_from(value: Value) -> Result<Self, String> {
        match &value {
            Value::Boolean(false) => Ok(Self::NotChosen),
            Value::Boolean(true) => Ok(Self::Required),
            Value::String(text) if text == "off" => Ok(Self::Off),
            Value::String(text) if text == "optional" => Ok(Self::Optional),
            Value::String(text) if text == "required" => Ok(Self::Required),
            _ => Err(format!(
                r#"invalid value {value}: expected "off", "optional" or "required""#
            )),
        }
    }
}

/// The values of `hearthd --reads`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, ValueEnum, Display)]
#[strum(serialize_all = "lowercase")]
#[serde(rename_all = "lowercase")]
pub(crate) enum Reads {
    /// Always current; without a majority, lookups fail
    #[default]
    Linearizable,
    /// Current while there is a majority; without one, from the node's own copy
    Available,
    /// Always from the node's own copy, which may be slightly old
    Stale,
}

/// The values of `hearthd --health-check`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, ValueEnum, Display)]
#[strum(serialize_all = "lowercase")]
#[serde(rename_all = "lowercase")]
pub(crate) enum HealthCheck {
    Off,
    Tcp,
    Pyro,
}
