//! Fits a run of Ansible to the site's own settings, which win over Hearth's.

use std::ffi::OsString;
use std::path::Path;
use std::process::Command;

use crate::nsctl::platform::UTF8_LOCALE;

/// Without this option, ssh hangs on a kept connection to a host that has lost power.
const SSH_KEEP_ALIVE: &str = "-o ServerAliveInterval=10";

/// A value that Hearth gives a setting of Ansible, unless `ansible.cfg` or the environment sets it.
///
/// It is passed in the environment, so the site's options and inventories override it too.
struct AnsibleDefault {
    /// The name by which `ansible-config dump` shows the setting.
    setting: &'static str,
    variable: &'static str,
    value: &'static str,
}

const DEFAULTS: [AnsibleDefault; 5] = [
    AnsibleDefault {
        setting: "pipelining",
        variable: "ANSIBLE_PIPELINING",
        value: "true",
    },
    // Not in the login's home: root cannot read a home on NFS, and the keys do not belong on a file server.
    AnsibleDefault {
        setting: "remote_tmp",
        variable: "ANSIBLE_REMOTE_TMP",
        value: "/tmp",
    },
    AnsibleDefault {
        setting: "INTERPRETER_PYTHON",
        variable: "ANSIBLE_PYTHON_INTERPRETER",
        value: "auto_silent",
    },
    // Both, so that the option still applies if the site sets one of them.
    AnsibleDefault {
        setting: "ssh_common_args",
        variable: "ANSIBLE_SSH_COMMON_ARGS",
        value: SSH_KEEP_ALIVE,
    },
    AnsibleDefault {
        setting: "ssh_extra_args",
        variable: "ANSIBLE_SSH_EXTRA_ARGS",
        value: SSH_KEEP_ALIVE,
    },
];

/// The settings that the site has changed, as `ansible-config dump` prints them: one line `NAME(ORIGIN) = VALUE` for each.
struct SiteSettings {
    dump: String,
}

impl SiteSettings {
    /// Runs the `ansible-config` beside `ansible_playbook`, or else the one on the path.
    fn read(ansible_playbook: &Path) -> Option<Self> {
        let real_path = ansible_playbook.canonicalize().unwrap_or_default();
        let beside = real_path.with_file_name("ansible-config");
        for program in [beside, "ansible-config".into()] {
            let output = Command::new(program)
                .args(["dump", "--only-changed", "-tall"])
                .env("LC_ALL", UTF8_LOCALE)
                .env("ANSIBLE_FORCE_COLOR", "0")
                .output();
            if let Ok(output) = output
                && output.status.success()
            {
                let dump = String::from_utf8_lossy_owned(output.stdout);
                return Some(Self { dump });
            }
        }
        None
    }

    /// Returns a setting's value in Python's notation, or `None` if the site has not changed it.
    fn get(&self, name: &str) -> Option<&str> {
        let mut lines = self.dump.lines();
        let line = lines.find(|line| line.split('(').next() == Some(name))?;
        let (_, value) = line.split_once(") = ")?;
        Some(value)
    }
}

/// Adds Hearth's defaults and the site's inventory to a `command` for `ansible-playbook`. `arguments` are the person's own.
pub(super) fn add_site_settings(command: &mut Command, arguments: &[OsString]) {
    let Some(site) = SiteSettings::read(Path::new(command.get_program())) else {
        return;
    };
    for default in DEFAULTS {
        if site.get(default.setting).is_none() {
            command.env(default.variable, default.value);
        }
    }
    // The site may have turned off the plugin that reads Hearth's inventory.
    if let Some(plugins) = site.get("INVENTORY_ENABLED") {
        let plugins = plugins.replace(['[', ']', '\'', ' '], "");
        command.env("ANSIBLE_INVENTORY_ENABLED", format!("{plugins},yaml"));
    }
    // Hearth's `-i` hides the site's default inventory, which may have its logins. Name that too, unless the person has named one.
    let names_inventory = arguments.iter().any(|argument| {
        let argument = argument.to_string_lossy();
        argument.starts_with("-i") || argument.starts_with("--inv")
    });
    if !names_inventory {
        let list = site.get("DEFAULT_HOST_LIST");
        for path in list.unwrap_or("['/etc/ansible/hosts']").split('\'') {
            if Path::new(path).exists() {
                command.arg(format!("--inventory={path}"));
            }
        }
    }
}

/// If the `arguments` have `-K`, asks for sudo's password, and replaces that option by one that reads it from standard input.
///
/// The person is then asked once, however often the playbook runs. Without a terminal, `-K` stays, and Ansible asks.
pub(super) fn ask_sudo_password(arguments: &mut [OsString]) -> Option<Vec<u8>> {
    const PROMPT: &str = r#"exec <>/dev/tty 2>&0 && IFS= read -rsp 'BECOME password: ' it && echo >&2 && printf %s "$it""#;
    let option = arguments
        .iter_mut()
        .find(|argument| *argument == "-K" || *argument == "--ask-become-pass")?;
    let output = Command::new("bash").args(["-c", PROMPT]).output().ok()?;
    if output.stdout.is_empty() {
        return None;
    }
    *option = "--become-password-file=-".into();
    Some(output.stdout)
}
