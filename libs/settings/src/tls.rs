//! The rules between the settings of TLS. No file is opened here.

use std::path::PathBuf;

use hearth_tls::Mode as TlsMode;

use super::sources::{Given, Sources};
use super::table::*;

/// Returns the mode and the certificate of TLS towards clients. `None` without TLS, and after a mistake.
pub fn clients(sources: &mut Sources) -> Option<(TlsMode, PathBuf)> {
    let companions: [&dyn AnySetting; 4] = [
        &TLS_KEY,
        &TLS_KEY_PASSWORD,
        &TLS_KEY_PASSWORD_FILE,
        &TLS_CLIENT_CA,
    ];
    let mode = mode(sources, &TLS, &TLS_CERT, &companions, "clients")?;
    let Some(certificate) = sources.given(&TLS_CERT) else {
        // One that is given and invalid has been reported.
        if !sources.is_given(&TLS_CERT) {
            let reason = "there is no certificate; name one with --tls-cert or PYRO_SSL_SERVERCERT (nsctl certs node HOST makes one)";
            sources.mistake(&TLS, reason);
        }
        return None;
    };
    Some((mode, certificate))
}

/// Returns the mode, the certificate and the authorities of TLS between nodes. `None` without TLS, and after a mistake.
pub fn peers(sources: &mut Sources) -> Option<(TlsMode, PathBuf, PathBuf)> {
    let companions: [&dyn AnySetting; 2] = [&PEER_TLS_KEY, &PEER_TLS_CA];
    let mode = mode(sources, &PEER_TLS, &PEER_TLS_CERT, &companions, "nodes")?;
    let (certificate, authorities) = (sources.given(&PEER_TLS_CERT), sources.given(&PEER_TLS_CA));
    let (Some(certificate), Some(authorities)) = (certificate, authorities) else {
        let reason =
            "requires --peer-tls-cert and --peer-tls-ca (nsctl certs node HOST makes both)";
        match sources.is_given(&PEER_TLS_CERT) {
            true => sources.mistake(&PEER_TLS_CERT, reason),
            false => sources.mistake(&PEER_TLS, reason),
        }
        return None;
    };
    Some((mode, certificate, authorities))
}

/// Warns of settings of TLS between nodes on a server that has no peers.
pub(super) fn without_peers(sources: &mut Sources) {
    let settings: [&dyn AnySetting; 3] = [&PEER_TLS_CERT, &PEER_TLS_KEY, &PEER_TLS_CA];
    let is_on = sources.given(&PEER_TLS).flatten().is_some();
    let switch = is_on.then_some(&PEER_TLS as &dyn AnySetting);
    if let Some(given) = given(sources, settings.into_iter().chain(switch)) {
        sources.notice(format!(
            "ignored, because this server is not in a cluster: {given}; TLS for clients needs --tls-cert"
        ));
    }
}

/// Returns the mode that `switch` and `certificate` ask for; `None` if TLS is off. Whoever names a file of TLS expects
/// its protection, so that is a mistake unless Hearth's own `switch` says off.
fn mode(
    sources: &mut Sources,
    switch: &Setting<Option<TlsMode>>,
    certificate: &Setting<PathBuf>,
    companions: &[&dyn AnySetting],
    who: &str,
) -> Option<TlsMode> {
    let is_off = match sources.given(switch) {
        Some(Some(mode)) => return Some(mode),
        // Its text has been reported.
        None if sources.is_given(switch) => return None,
        None if sources.is_given(certificate) => return Some(TlsMode::Required),
        given => given.is_some(),
    };
    let settings = [certificate as &dyn AnySetting].into_iter();
    let settings = settings.chain(companions.iter().copied());
    let given = given(
        sources,
        settings.filter(|&it| sources.is_valid(it) && !sources.is_off(it)),
    )?;
    let (origin, option) = (sources.origin(switch), switch.row.name);
    if !is_off {
        let certificate = certificate.row.name;
        sources.mistakes.push(format!(
            "{given}: without --{certificate}, {who} would connect without TLS; name a certificate (nsctl certs node \
             HOST makes one), or give --{option} off"
        ));
    } else if sources.text(switch).is_some_and(Given::is_from_pyro) {
        sources.mistakes.push(format!(
            "{given}: {origin} is off, so {who} would connect without TLS; unset {origin}, or give --{option} required \
             or --{option} off"
        ));
    } else {
        sources.notice(format!(
            "{origin} is off, so {who} connect without TLS in spite of {given}"
        ));
    }
    None
}

/// Lists the options or variables of those `settings` that are given; `None` if none is.
fn given<'a>(
    sources: &Sources,
    settings: impl Iterator<Item = &'a dyn AnySetting>,
) -> Option<String> {
    let given = settings.filter_map(|setting| sources.text(setting));
    let origins: Vec<String> = given.map(|given| given.origin.to_string()).collect();
    (!origins.is_empty()).then(|| origins.join(", "))
}
