//! Ansible's results of the tasks that inspect a host. They yield the host's facts, or an error with its likely cause.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use super::facts::HostFacts;

/// Phrases in an error of ssh that suggest that the machine is switched off.
const SWITCHED_OFF_PHRASES: &[&str] = &[
    "timed out",
    "No route to host",
    "Connection refused",
    "is unreachable",
    "Could not resolve",
    "not responding",
    "Broken pipe",
];

/// Phrases in the lines of Ansible's output that say nothing about an error.
const NOISE_PHRASES: &[&str] = &["Shared connection to", "See stdout/stderr"];

/// An error of Ansible whose cause is known.
struct KnownError {
    /// The error has one of these.
    phrases: &'static [&'static str],
    meaning: &'static str,
    remedy: &'static str,
}

/// The first entry that matches counts.
const KNOWN_ERRORS: &[KnownError] = &[
    KnownError {
        phrases: &["Host key verification failed"],
        meaning: "ssh does not know its host key, or the key has changed",
        remedy: "Log in there with ssh once, and compare the fingerprint",
    },
    KnownError {
        phrases: &["Permission denied ("],
        meaning: "ssh cannot log in",
        remedy: "Use ssh-copy-id, or name the user after the directory, as in -- -u USER",
    },
    KnownError {
        phrases: &["Connection refused"],
        meaning: "it cannot be reached",
        remedy: "If sshd has another port, name it in ~/.ssh/config, or as ansible_port",
    },
    KnownError {
        phrases: &["waiting for privilege escalation", "waiting for become"],
        meaning: "Ansible does not recognise sudo's prompt",
        remedy: "With sudo-rs, add -- -e ansible_become_exe=sudo.ws, or use ansible-core 2.22.1 or later",
    },
    KnownError {
        phrases: &[
            "Missing sudo password",
            "a password is required",
            "authentication is required",
        ],
        meaning: "sudo does not make the user root",
        remedy: "Add -- -K to give its password, or log in as root with -- -u root",
    },
    KnownError {
        phrases: &["SyntaxError", "requires Python", "minimum of Python"],
        meaning: "its Python is too old for this Ansible",
        remedy: "Install Python 3.9 or later there, or use ansible-core 2.16 here",
    },
    KnownError {
        phrases: &["set the interpreter", "module interpreter"],
        meaning: "Ansible finds no Python there",
        remedy: "Install python3, or set ansible_python_interpreter",
    },
    KnownError {
        phrases: &["/ansible-tmp-"],
        meaning: "Ansible cannot use its temporary directory",
        remedy: "Set remote_tmp to a local directory with room, such as /var/tmp",
    },
];

/// The variable `hearth_visit` of one host. A `Json` field is a task's registered result, whose keys are Ansible's.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct TaskResults {
    /// Of the login by ssh.
    login: Json,
    /// Of `host_facts.py inspect`, as root.
    inspection: Json,
    /// Of copying the offered program to the host, and of `host_facts.py try`.
    trial: Json,
    /// The output of `host_facts.py probe` on the administrator's machine: why it does not reach the node's port, or nothing.
    probe: String,
}

impl TaskResults {
    /// Returns true if ssh has failed in a way that a machine that is switched off would cause.
    pub(super) fn seems_switched_off(&self) -> bool {
        self.login["unreachable"] == true
            && contains_any(&self.login.to_string(), SWITCHED_OFF_PHRASES)
    }

    /// Returns the host's facts, or explains the first task that has failed.
    pub(crate) fn facts(&self) -> Result<HostFacts, String> {
        if self.login["rc"] != 0 {
            return Err(explain(&self.login, "it cannot be reached"));
        }
        let mut facts: HostFacts =
            parse_output(&self.inspection, "Ansible cannot work there as root")?;
        if self.trial["skipped"] != true {
            facts.offered = parse_output(&self.trial, "Ansible cannot copy the program there")?;
        }
        if !self.probe.is_empty() {
            facts.connect_error_of_admin = Some(self.probe.clone());
        }
        Ok(facts)
    }
}

/// Parses the JSON that a task has printed. `meaning` describes a failure of the task whose cause is not known.
fn parse_output<T: DeserializeOwned>(result: &Json, meaning: &str) -> Result<T, String> {
    let output = result["stdout"].as_str().unwrap_or_default();
    serde_json::from_str(output).map_err(|error| {
        // The task has worked if it has printed a whole JSON object. Its keys are then not the expected ones.
        if serde_json::from_str::<Json>(output).is_ok_and(|json| json.is_object()) {
            return format!(
                "the playbook is not that of this nsctl ({error}). `nsctl cluster apply` writes it anew"
            );
        }
        explain(result, meaning)
    })
}

/// Describes a failed task by the last line of each of its outputs, and adds the remedy if the error is a known one.
fn explain(result: &Json, meaning: &str) -> String {
    let mut last_lines = Vec::new();
    for key in ["msg", "stderr", "stdout", "module_stderr", "module_stdout"] {
        let output = result[key].as_str().unwrap_or_default();
        let mut lines = output.lines().map(str::trim);
        let last = lines.rfind(|line| !line.is_empty() && !contains_any(line, NOISE_PHRASES));
        last_lines.extend(last);
    }
    let error = last_lines.join("; ");
    let mut known_errors = KNOWN_ERRORS.iter();
    match known_errors.find(|known| contains_any(&error, known.phrases)) {
        Some(known) => format!("{} ({error}). {}", known.meaning, known.remedy),
        None => format!("{meaning} ({error})"),
    }
}

fn contains_any(text: &str, phrases: &[&str]) -> bool {
    phrases.iter().any(|phrase| text.contains(phrase))
}
