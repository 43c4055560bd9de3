//! Fits a run of Ansible to the site's own settings, which win over Hearth's.

use std::ffi::OsString;
use std::path::Path;
use std::process::Command;

use crate::nsctl::platform::UTF8_LOCALE;

/// Without these, ssh hangs on a kept connection to a host that has lost power.
const KEEP_ALIVE: &str = "-o ServerAliveInterval=10";

/// Hearth's defaults, by the name of the setting, and of its variable after `ANSIBLE_`. They count where neither `ansible.cfg`
/// nor the environment has the setting. Options and inventories are stronger anyway.
const DEFAULTS: [(&str, &str, &str); 5] = [
    ("pipelining", "PIPELINING", "true"),
    // Root cannot read homes on NFS, and the keys do not belong on a file server.
    ("remote_tmp", "REMOTE_TMP", "/tmp"),
    ("INTERPRETER_PYTHON", "PYTHON_INTERPRETER", "auto_silent"),
    ("ssh_common_args", "SSH_COMMON_ARGS", KEEP_ALIVE),
    ("ssh_extra_args", "SSH_EXTRA_ARGS", KEEP_ALIVE),
];

/// Adds the defaults, and the site's inventory, which Hearth's would hide.
pub(crate) fn fit(command: &mut Command, words: &[OsString]) {
    let own = Path::new(command.get_program()).canonicalize();
    let beside = own.unwrap_or_default().with_file_name("ansible-config");
    let dump = [beside, "ansible-config".into()].iter().find_map(|it| {
        let mut config = Command::new(it);
        config.envs([("LC_ALL", UTF8_LOCALE), ("ANSIBLE_FORCE_COLOR", "0")]);
        let done = config.args(["dump", "--only-changed", "-tall"]).output();
        done.ok().filter(|it| it.status.success())
    });
    let Some(dump) = dump else { return };
    let dump = String::from_utf8_lossy(&dump.stdout);
    let value = |name: &str| {
        let line = dump.lines().find(|it| it.split('(').next() == Some(name))?;
        Some(line.split_once(") = ")?.1)
    };
    for (_, variable, default) in DEFAULTS.iter().filter(|it| value(it.0).is_none()) {
        command.env(format!("ANSIBLE_{variable}"), default);
    }
    if let Some(list) = value("INVENTORY_ENABLED") {
        let list = list.replace(['[', ']', '\'', ' '], "");
        command.env("ANSIBLE_INVENTORY_ENABLED", list + ",yaml");
    }
    let mut words = words.iter().map(|it| it.to_string_lossy());
    if !words.any(|it| it.starts_with("-i") || it.starts_with("--inv")) {
        let list = value("DEFAULT_HOST_LIST").unwrap_or("['/etc/ansible/hosts']");
        let files = list.split('\'').filter(|it| Path::new(it).exists());
        command.args(files.map(|it| format!("--inventory={it}")));
    }
}

/// Replaces `-K` in the words, and asks for sudo's password once for all runs. Without a terminal, Ansible asks.
pub(crate) fn take_password(words: &mut [OsString]) -> Option<Vec<u8>> {
    const ASK: &str = r#"exec <>/dev/tty 2>&0 && IFS= read -rsp 'BECOME password: ' it && echo >&2 && printf %s "$it""#;
    let index = (words.iter()).position(|it| it == "-K" || it == "--ask-become-pass")?;
    let password = Command::new("bash").args(["-c", ASK]).output().ok()?.stdout;
    (!password.is_empty()).then(|| {
        words[index] = "--become-password-file=-".into();
        password
    })
}
