//! The files that the settings of TLS name.

use std::path::PathBuf;
use std::time::SystemTime;

use hearth_settings::parse::truth;
use hearth_settings::table::*;
use hearth_settings::{Given, Sources};
use hearth_text::{TextFile, decode};
use hearth_tls::TlsError;

use super::config::{Bind, NodeConfig, Tls, TlsFiles, TlsMode};
use crate::credentials::tls::Background;
use crate::platform::file_mode;

/// Pyro's item for certificates of clients. It has no option here: naming authorities demands certificates.
const DEMAND: &str = "PYRO_SSL_REQUIRECLIENTCERT";

/// Maximum length of the file of a password in bytes.
const PASSWORD_FILE_LEN_MAX: u64 = 64 << 10;

/// A mistake that [`Sources`] has recorded.
struct Mistake;

/// Reads the files of TLS towards clients. Returns `None` without TLS, and after a mistake.
pub(super) fn clients(sources: &mut Sources) -> Option<Tls> {
    warn_of_idle_items(sources);
    let (mode, certificate) = hearth_settings::tls::clients(sources)?;
    let (password, authorities) = (password(sources).ok()?, client_authorities(sources).ok()?);
    if authorities.is_some() && mode == TlsMode::Optional {
        let (origin, tls) = (sources.origin(&TLS_CLIENT_CA), sources.origin(&TLS));
        sources.notice(format!(
            "{origin} keeps nobody out while {tls} is optional: a client without TLS needs no certificate"
        ));
    }
    if matches!(sources.bind(), Bind::Unix(_)) {
        let origin = sources.origin(&TLS_CERT);
        sources.notice(format!(
            "{origin} has no effect on the unix socket, which has no TLS; its file mode decides who connects \
             (--unixsocket-mode)"
        ));
    }
    let password_source: &dyn AnySetting = match sources.is_given(&TLS_KEY_PASSWORD_FILE) {
        false if sources.is_given(&TLS_KEY_PASSWORD) => &TLS_KEY_PASSWORD,
        _ => &TLS_KEY_PASSWORD_FILE,
    };
    let background = Background {
        password_file: sources.given(&TLS_KEY_PASSWORD_FILE),
        issuers: sources
            .file(&TLS_CLIENT_CA)
            .filter(|_| authorities.is_none()),
        origins: origins(
            sources,
            [&TLS_CERT, &TLS_KEY, password_source, &TLS_CLIENT_CA],
        ),
    };
    let files = TlsFiles {
        certificate,
        key: sources.given(&TLS_KEY),
        password,
        authorities,
    };
    check_key(sources, &files);
    Tls::read_with(files, background, mode)
        .map_err(|unusable| sources.mistakes.push(unusable.to_string()))
        .ok()
}

/// Reads the files of TLS between nodes. Returns `None` without TLS, and after a mistake.
pub(super) fn peers(sources: &mut Sources) -> Option<Tls> {
    let (mode, certificate, authorities) = hearth_settings::tls::peers(sources)?;
    let files = TlsFiles {
        certificate,
        key: sources.given(&PEER_TLS_KEY),
        password: None,
        authorities: Some(authorities),
    };
    let key = match files.key {
        Some(_) => &PEER_TLS_KEY,
        None => &PEER_TLS_CERT,
    };
    let background = Background {
        origins: origins(sources, [&PEER_TLS_CERT, key, key, &PEER_TLS_CA]),
        ..Background::default()
    };
    check_key(sources, &files);
    let read = Tls::read_with(files, background, mode);
    read.map_err(|unusable| {
        let hint = match unusable.error {
            TlsError::NoPassword { .. } => {
                "; the key of a node has none, so decrypt it with openssl pkey"
            }
            _ => "",
        };
        sources.mistakes.push(format!("{unusable}{hint}"));
    })
    .ok()
}

/// Reports the certificates that need attention. A node raises their alarms only once it serves, which they may prevent.
/// It starts even if its peers will refuse it, since it may be the only voter; `--check-config` fails then.
pub(super) fn check_certificates(config: &NodeConfig, only_check: bool, sources: &mut Sources) {
    let now = SystemTime::now();
    if let Some(tls) = config.cluster.peers.as_ref().and_then(|it| it.tls.as_ref()) {
        let alarms = tls.for_peers().alarms(now);
        match only_check && tls.mode() == TlsMode::Required && tls.is_unfit_for_peers(now) {
            true => sources.mistakes.extend(alarms),
            false => sources.notices.extend(alarms),
        }
    }
    if let Some(tls) = config.clients.tls.as_ref().filter(|_| only_check) {
        sources.notices.extend(tls.alarms(now));
    }
}

/// Warns of Pyro's items that protect a server, if they have no effect. The originals start with them, too.
fn warn_of_idle_items(sources: &mut Sources) {
    let is_on = |name| {
        sources
            .variable(name)
            .is_some_and(|text| truth(text) == Ok(true))
    };
    let items = [
        "PYRO_SSL_SERVERCERT",
        "PYRO_SSL_SERVERKEY",
        "PYRO_SSL_SERVERKEYPASSWD",
    ];
    let is_set = |name: &&str| sources.variable(name).is_some_and(|text| !text.is_empty());
    let items = items.into_iter().filter(is_set);
    let items: Vec<&str> = items.chain(is_on(DEMAND).then_some(DEMAND)).collect();
    if !is_on("PYRO_SSL") && !items.is_empty() && !sources.is_given(&TLS_CERT) {
        let items = items.join(", ");
        sources.notice(format!(
            "{items} without PYRO_SSL=1: TLS is off, and anyone connects without it"
        ));
    }
}

fn origins(sources: &Sources, settings: [&dyn AnySetting; 4]) -> Option<[String; 4]> {
    Some(settings.map(|setting| sources.origin(setting).to_string()))
}

/// Warns of a private key that other users can read. It is no mistake: service managers and containers pass keys with
/// such modes.
fn check_key(sources: &mut Sources, files: &TlsFiles) {
    let key = files.key.as_ref().unwrap_or(&files.certificate);
    if let Some(warning) = file_mode::key_warning(key) {
        sources.notice(warning);
    }
}

/// Returns the password of the key, if there is one.
fn password(sources: &mut Sources) -> Result<Option<Box<[u8]>>, Mistake> {
    let Some(file) = sources.given(&TLS_KEY_PASSWORD_FILE) else {
        let text = sources.given(&TLS_KEY_PASSWORD);
        return Ok(text.map(|text| text.into_bytes().into()));
    };
    if sources.is_given(&TLS_KEY_PASSWORD) {
        let (unused, used) = (
            sources.origin(&TLS_KEY_PASSWORD),
            sources.origin(&TLS_KEY_PASSWORD_FILE),
        );
        sources.notice(format!("{unused} has no effect beside {used}"));
    }
    match TextFile::new(&file, PASSWORD_FILE_LEN_MAX).read_bytes() {
        Ok((bytes, _)) => {
            // A password may be any bytes.
            let text = decode(&bytes).map_or(bytes, String::into_bytes);
            Ok(Some(text.trim_ascii_end().into()))
        }
        Err(error) => {
            sources.mistake(&TLS_KEY_PASSWORD_FILE, error);
            Err(Mistake)
        }
    }
}

/// Returns the authorities of clients, if clients must present a certificate.
fn client_authorities(sources: &mut Sources) -> Result<Option<PathBuf>, Mistake> {
    let is_demanded = sources
        .variable(DEMAND)
        .is_some_and(|text| truth(text) == Ok(true));
    let is_from_pyro = sources
        .text(&TLS_CLIENT_CA)
        .is_some_and(Given::is_from_pyro);
    let authorities = sources.file(&TLS_CLIENT_CA);
    if authorities.is_none() && is_demanded {
        sources.mistakes.push(format!(
            "{DEMAND}: no client could be verified; name the CAs of their certificates with --tls-client-ca or \
             with PYRO_SSL=1 and PYRO_SSL_CACERTS"
        ));
        return Err(Mistake);
    }
    Ok(authorities.filter(|_| is_demanded || !is_from_pyro))
}
