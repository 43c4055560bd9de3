//! Compares the access rules with a server's keys, tokens and certificates.

use hearth_admin::access::{Access, Entrances};

use super::access::AccessRules;

/// The settings that decide together who is admitted.
#[derive(Debug, Clone)]
pub(crate) struct Admission {
    pub(crate) rules: AccessRules,
    pub(crate) file: Option<String>,
    pub(crate) entrances: Entrances,
    pub(crate) has_http: bool,
    pub(crate) has_token_file: bool,
}

impl Admission {
    /// Returns the reasons why this server refuses `access` as its rules.
    pub(crate) fn mistakes(&self, access: &Access) -> Vec<String> {
        let file = self.file.as_deref().unwrap_or_default();
        let all = access.mistakes_on(&self.entrances).into_iter();
        all.map(|mistake| format!("{file}: {mistake}")).collect()
    }

    /// Returns the warnings for operators, with the rules in force.
    pub(crate) fn warnings(&self) -> Vec<String> {
        self.rules.with(|access| {
            let file = self.file.as_deref().unwrap_or_default();
            let about_rules = access.warnings_on(&self.entrances).into_iter();
            let about_rules = about_rules.map(|warning| format!("{file}: {warning}"));
            let others = [self.about_http(access.for_http()), self.about_key(access)];
            about_rules.chain(others.into_iter().flatten()).collect()
        })
    }

    fn about_key(&self, access: &Access) -> Option<String> {
        let is_replaced = self.entrances.has_hmac_key && self.entrances.has_client_ca;
        (is_replaced && !access.asks_for_proof()).then(|| {
            "clients with a certificate (--tls-client-ca) need no HMAC key; to demand both, give access rules \
             (--access) with who = \"key\""
                .to_owned()
        })
    }

    fn about_http(&self, access: &Access) -> Option<String> {
        let Entrances {
            has_hmac_key,
            has_token,
            has_client_ca,
            ..
        } = self.entrances;
        if self.has_token_file && !self.has_http {
            return Some("--http-token-file has no effect without --http".to_owned());
        }
        let Some(file) = &self.file else {
            return (has_token && !has_hmac_key).then(|| {
                "--http-token-file protects changes over HTTP only: clients without the token still read all names \
                 there, and read and change them at the Pyro port; close that with access rules (--access) in which \
                 the token is who = \"key\", or with an HMAC key (PYRO_HMAC_KEY)"
                    .to_owned()
            });
        };
        let is_shut =
            has_hmac_key && !has_token && !has_client_ca && !access.has_rule_without_key();
        (self.has_http && is_shut).then(|| {
            format!(
                "this server has an HMAC key, so no HTTP client can read names or metrics, whatever {file} allows; \
                 give them a token (--http-token-file), or add without_key = true to a rule for them"
            )
        })
    }
}
