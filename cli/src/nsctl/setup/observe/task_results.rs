//! Ansible's results of its visit to a host: the facts, or its own error with the cure, where that is known.

use serde::Deserialize;
use serde_json::Value as Json;

use crate::nsctl::setup::observe::facts::Facts;

/// What ssh says if the machine may be switched off.
const SILENCES: &str = "timed out|No route to host|Connection refused|is unreachable|Could not resolve|not responding|Broken pipe";

/// Words of an error, what they mean, and the cure. The first row that fits counts.
#[rustfmt::skip]
const CAUSES: [(&str, &str, &str); 8] = [
    ("Host key verification failed", "ssh does not know its host key, or the key has changed",
     "Log in there with ssh once, and compare the fingerprint"),
    ("Permission denied (", "ssh cannot log in", "Use ssh-copy-id, or name the user after the directory, as in -- -u USER"),
    ("Connection refused", "it cannot be reached", "If sshd has another port, name it in ~/.ssh/config, or as ansible_port"),
    ("waiting for privilege escalation|waiting for become", "Ansible does not recognise sudo's prompt",
     "With sudo-rs, add -- -e ansible_become_exe=sudo.ws, or use ansible-core 2.22.1 or later"),
    ("Missing sudo password|a password is required|authentication is required", "sudo does not make the user root",
     "Add -- -K to give its password, or log in as root with -- -u root"),
    ("SyntaxError|requires Python|minimum of Python", "its Python is too old for this Ansible",
     "Install Python 3.9 or later there, or use ansible-core 2.16 here"),
    ("set the interpreter|module interpreter", "Ansible finds no Python there", "Install python3, or set ansible_python_interpreter"),
    ("/ansible-tmp-", "Ansible cannot use its temporary directory", "Set remote_tmp to a local directory with room, such as /var/tmp"),
];

/// The results of the login, of the inspection as root, of the trial of a program, and of the probe from this machine.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Visit {
    login: Json,
    inspection: Json,
    trial: Json,
    probe: String,
}

impl Visit {
    pub(crate) fn is_silent(&self) -> bool {
        self.login["unreachable"] == true && has_any(&self.login.to_string(), SILENCES)
    }

    pub(crate) fn facts(&self) -> Result<Facts, String> {
        if self.login["rc"] != 0 {
            return Err(explain(&self.login, "it cannot be reached"));
        }
        let mut facts: Facts = parse(&self.inspection, "Ansible cannot work there as root")?;
        if self.trial["skipped"] != true {
            facts.offered = parse(&self.trial, "Ansible cannot copy the program there")?;
        }
        facts.unreached_by_admin = Some(self.probe.clone()).filter(|it| !it.is_empty());
        Ok(facts)
    }
}

fn parse<'a, T: Deserialize<'a>>(result: &'a Json, what: &str) -> Result<T, String> {
    let output = result["stdout"].as_str().unwrap_or_default();
    serde_json::from_str(output).map_err(|_| explain(result, what))
}

fn has_any(text: &str, words: &str) -> bool {
    words.split('|').any(|it| text.contains(it))
}

fn explain(result: &Json, what: &str) -> String {
    let keys = ["msg", "stderr", "stdout", "module_stderr", "module_stdout"];
    let texts = keys.map(|key| result[key].as_str().unwrap_or_default());
    let tells =
        |line: &&str| !line.is_empty() && !has_any(line, "Shared connection to|See stdout/stderr");
    let ends = texts
        .iter()
        .filter_map(|it| it.lines().map(str::trim).rfind(tells));
    let error = Vec::from_iter(ends).join("; ");
    match CAUSES.iter().find(|it| has_any(&error, it.0)) {
        Some((_, what, cure)) => format!("{what} ({error}). {cure}"),
        None => format!("{what} ({error})"),
    }
}
