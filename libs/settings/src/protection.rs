//! The protections that all members of a cluster must share, and how settings say that one is off on purpose.

use std::collections::BTreeSet;

use hearth_tls::Mode as TlsMode;
use serde::{Deserialize, Serialize};

use super::sources::Sources;
use super::table::{ACCESS, AnySetting, KEY, Setting, TLS, TLS_CLIENT_CA};

/// A setting by which a node keeps clients out. Nodes store these names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Protection {
    /// Access rules from a file.
    Rules,
    /// An HMAC key.
    HmacKey,
    /// TLS that is required.
    Tls,
    /// TLS that is required, with a certificate from each client.
    ClientCertificates,
}

impl Protection {
    /// All protections.
    pub const ALL: [Self; 4] = [
        Self::Rules,
        Self::HmacKey,
        Self::Tls,
        Self::ClientCertificates,
    ];

    /// Returns its name in a message.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Rules => "access rules",
            Self::HmacKey => "HMAC key",
            Self::Tls => "TLS",
            Self::ClientCertificates => "CA for client certificates",
        }
    }

    /// Returns the setting that turns it on, and the line that turns it off.
    pub const fn settings(self) -> (&'static str, &'static str) {
        match self {
            Self::Rules => ("--access", r#"access = "off""#),
            Self::HmacKey => ("PYRO_HMAC_KEY", r#"key = """#),
            Self::Tls => ("--tls-cert", r#"tls = "off""#),
            Self::ClientCertificates => ("--tls-client-ca", r#"tls-client-ca = "off""#),
        }
    }
}

impl Sources {
    /// Returns true if `off` was given in place of a setting's file.
    pub fn is_off(&self, setting: &dyn AnySetting) -> bool {
        self.text(setting)
            .is_some_and(|given| setting.row().is_off(&given.text))
    }

    /// Returns the file that was given for a setting which can be off.
    pub fn file<T: 'static>(&self, setting: &Setting<T>) -> Option<T> {
        self.given(setting).filter(|_| !self.is_off(setting))
    }

    /// Returns the protections that are written as off. Pyro's variables do not count: they may be set for other programs, or be
    /// empty by mistake.
    pub fn protections_off(&self) -> BTreeSet<Protection> {
        let is_own = |it: &dyn AnySetting| self.text(it).is_some_and(|it| !it.is_from_pyro());
        let admits_plain = is_own(&TLS) && self.given(&TLS) != Some(Some(TlsMode::Required));
        let is_off = |protection: &Protection| match protection {
            Protection::Rules => self.is_off(&ACCESS),
            Protection::HmacKey => is_own(&KEY) && self.given(&KEY).is_some_and(|it| it.is_empty()),
            Protection::Tls => admits_plain,
            Protection::ClientCertificates => {
                admits_plain || is_own(&TLS_CLIENT_CA) && self.is_off(&TLS_CLIENT_CA)
            }
        };
        Protection::ALL.into_iter().filter(is_off).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::Protection::{ClientCertificates, HmacKey, Rules, Tls};
    use super::*;
    use crate::Options;

    #[test]
    fn the_line_that_a_refusal_names_turns_a_protection_off_and_names_no_file() {
        for protection in Protection::ALL {
            let mut sources = Sources::of_another_host("f", protection.settings().1);
            sources.check_without_host();
            assert!(sources.protections_off().contains(&protection));
            assert_eq!(sources.named_files(), []);
            assert_eq!([sources.mistakes, sources.notices].concat(), [""; 0]);
        }
    }

    #[test]
    fn only_hearths_own_settings_turn_a_protection_off() {
        for (variable, value, expected) in [
            ("HEARTH_ACCESS", "off", &[Rules][..]),
            ("HEARTH_ACCESS", "./off", &[]),
            ("HEARTH_TLS", "optional", &[Tls, ClientCertificates]),
            ("HEARTH_TLS", "required", &[]),
            ("PYRO_SSL", "0", &[]),
            ("PYRO_HMAC_KEY", "", &[]),
        ] {
            let sources = Sources::read(Options::default(), [(variable.into(), value.into())]);
            let found = Vec::from_iter(sources.protections_off());
            assert_eq!(found, expected, "{variable}={value}");
        }
        let keyed = Sources::of_another_host("f", "key = 'off'");
        assert!(!keyed.protections_off().contains(&HmacKey));
    }
}
