//! Writes the playbook and its inventory into the administrator's directory, and runs `ansible-playbook`.

use std::env;
use std::ffi::OsString;
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::{self, Command};

use serde_json::{Value as Json, json};

use super::super::directory::{self, Edit, PUBLIC};
use super::super::node::{ADMIN, failed};
use super::super::update::Draft;
use super::facts::Wanted;
use crate::nsctl::draft::named;
use crate::nsctl::failure::Failure;
use crate::nsctl::platform::UTF8_LOCALE;

pub(super) const INVENTORY: &str = "inventory.yml";

macro_rules! deployed {
    ($path:literal) => {
        include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/", $path))
    };
}

/// The playbook, and the files that it uses.
const FILES: [(&str, &str); 5] = [
    ("apply.yml", deployed!("ansible/apply.yml")),
    ("apply/change.yml", deployed!("ansible/apply/change.yml")),
    (
        "apply/host_facts.py",
        deployed!("ansible/apply/host_facts.py"),
    ),
    (
        "apply/callback/hearth_steps.py",
        deployed!("ansible/apply/callback/hearth_steps.py"),
    ),
    (
        "apply/hearthd.service",
        deployed!("systemd/hearthd.service"),
    ),
];

/// The exit codes with which `ansible-playbook` says that a task has failed, or that a host was not reached.
const STOPPED: [i32; 2] = [2, 4];

pub(super) struct Options<'a> {
    pub(super) is_dry: bool,
    pub(super) prints_on_stderr: bool,
    pub(super) program: Option<&'a Path>,
    pub(super) words: &'a [OsString],
}

/// The programs that run the playbook.
pub(super) struct Playbook {
    ansible: PathBuf,
    nsctl: PathBuf,
}

impl Playbook {
    pub(super) fn find() -> Result<Self, Failure> {
        let nsctl = env::current_exe()?;
        // A virtual environment has both, also while it is not activated.
        let path = env::var_os("PATH").unwrap_or_default();
        let folders = env::split_paths(&path).chain(nsctl.parent().map(Path::to_owned));
        let mut files = folders.map(|it| it.join("ansible-playbook"));
        let ansible = files.find(|it| it.is_file()).ok_or_else(|| {
            failed(
                "ansible-playbook is not installed, and nothing was changed",
                "run `sudo apt install ansible-core`, or `pip install ansible-core` in a virtual environment. \
                 Without Ansible, follow the steps that `nsctl cluster update` prints",
            )
        })?;
        Ok(Self { ansible, nsctl })
    }

    pub(super) fn inventory(&self, out: &Path, draft: &Draft) -> Result<String, Failure> {
        let beside = Some(self.nsctl.with_file_name("hearthd")).filter(|it| it.is_file());
        Ok(format!(
            "# `nsctl cluster apply` writes this file anew. Put your own variables into host_vars or group_vars beside it.\n\
             hearth_nodes:\n  vars:\n    ansible_python_interpreter: auto_silent\n    hearth_nsctl: {}\n    hearth_own_program: {}\n{}",
            yaml(&json!(text_of(&self.nsctl)?)),
            yaml(&json!(beside.as_deref().map(text_of).transpose()?)),
            hosts(out, draft)?
        ))
    }

    /// Returns false if the playbook has stopped, and said why. `choices` are its variables.
    pub(super) fn run(
        &self,
        out: &Path,
        inventory: &str,
        choices: &[(&str, Json)],
        options: &Options<'_>,
    ) -> Result<bool, Failure> {
        let scratch = tempfile::Builder::new().prefix("nsctl-apply-").tempdir()?;
        // Ansible expands variables in paths, and splits them at commas and colons. So it gets links with plain names.
        let link = |target: &Path, name: &str| {
            let link = scratch.path().join(name);
            let linked = target
                .canonicalize()
                .and_then(|it| hearth_platform::link(&it, &link));
            linked.map(|()| link).map_err(|error| named(target, error))
        };
        let (dir, admin) = (link(out, "cluster")?, out.join(ADMIN));
        let mut place = dir.join(ADMIN);
        if options.is_dry {
            for name in ["host_vars", "group_vars"]
                .into_iter()
                .filter(|it| admin.join(it).exists())
            {
                link(&admin.join(name), name)?;
            }
            scratch.path().clone_into(&mut place);
        }
        write(if options.is_dry { &place } else { &admin }, inventory)?;
        let program = options
            .program
            .map(|it| text_of(&link(it, "program")?))
            .transpose()?;
        let paths = [
            ("hearth_dir", json!(text_of(&dir)?)),
            ("hearth_program", json!(program)),
        ];
        let mut variables = tempfile::Builder::new()
            .suffix(".yml")
            .tempfile_in(&scratch)?;
        for (name, value) in choices.iter().chain(&paths) {
            writeln!(variables, "{name}: {}", yaml(value))?;
        }
        let mut command = Command::new(&self.ansible);
        command
            .arg(place.join(FILES[0].0))
            .arg("--inventory")
            .arg(place.join(INVENTORY))
            .arg(format!("--extra-vars=@{}", text_of(variables.path())?))
            .args(options.is_dry.then_some("--check"))
            .args(options.words)
            .env("ANSIBLE_CALLBACK_PLUGINS", place.join("apply/callback"))
            .env("ANSIBLE_STDOUT_CALLBACK", "hearth_steps")
            .env("ANSIBLE_HOST_PATTERN_MISMATCH", "ignore")
            .env("NSCTL_APPLY_PID", process::id().to_string())
            .env("PYTHONDONTWRITEBYTECODE", "1")
            .env("PYTHONWARNINGS", "ignore")
            // Ansible refuses to start with any other.
            .env("LC_ALL", UTF8_LOCALE);
        // Otherwise ssh would ask about the unknown keys of several hosts at once. It would not take a password, though.
        let has_password = |it: &OsString| {
            let word = it.to_string_lossy();
            word.starts_with("--ask-pass")
                || word.starts_with("--conn")
                || ["-k", "-kK", "-Kk"].contains(&&*word)
        };
        if !options.words.iter().any(has_password)
            && env::var_os("ANSIBLE_SSH_EXTRA_ARGS").is_none()
        {
            command.env("ANSIBLE_SSH_EXTRA_ARGS", "-o BatchMode=yes");
        }
        if options.prints_on_stderr {
            command.stdout(io::stderr());
        }
        let status = command
            .status()
            .map_err(|error| named(&self.ansible, error))?;
        match status.code() {
            Some(0) => Ok(true),
            Some(code) if STOPPED.contains(&code) => Ok(false),
            _ => Err(failed(
                format!("ansible-playbook has ended with {status}"),
                "its message is above. It must be of ansible-core 2.14 or later. You can run this command again at any time",
            )),
        }
    }
}

/// Returns the part of the inventory that lists the hosts, each with what the playbook is to look at there.
pub(super) fn hosts(out: &Path, draft: &Draft) -> Result<String, Failure> {
    let mut all = Vec::new();
    for changed in &draft.rollout.hosts {
        let node = &changed.target.node;
        all.push((node, Wanted::of(out, draft, &changed.target)?.questions()));
    }
    all.extend(
        draft
            .rollout
            .removed
            .iter()
            .map(|it| (it, json!({"has_left": true}))),
    );
    all.sort_by_key(|(node, _)| &node.name);
    let lines = all.into_iter().map(|(node, questions)| {
        let (name, host) = (json!(node.name), yaml(&json!(node.host)));
        let questions = yaml(&json!(questions.to_string()));
        format!("    {name}:\n      ansible_host: {host}\n      hearth_questions: {questions}\n")
    });
    Ok(format!("  hosts:\n{}", String::from_iter(lines)))
}

/// Writes the files that differ.
fn write(place: &Path, inventory: &str) -> Result<(), Failure> {
    let folder = place.join("apply/callback");
    fs::create_dir_all(&folder).map_err(|error| named(&folder, error))?;
    let edit = |(name, text): (&str, &str)| Edit {
        path: place.join(name),
        mode: PUBLIC,
        content: text.into(),
    };
    let mut edits = Vec::from_iter(FILES.into_iter().chain([(INVENTORY, inventory)]).map(edit));
    edits.retain(|it| !fs::read(&it.path).is_ok_and(|old| old == it.content));
    match edits.is_empty() {
        true => Ok(()),
        false => directory::change(place, &edits, &[]),
    }
}

/// Returns a value as YAML in which Ansible takes no text for a template.
fn yaml(value: &Json) -> String {
    let escape = |c: char| match c {
        ' '..='~' if !"\"\\".contains(c) => c.to_string(),
        '"' | '\\' => format!("\\{c}"),
        _ => format!("\\U{:08x}", u32::from(c)),
    };
    match value {
        Json::String(text) => format!(
            "!unsafe \"{}\"",
            String::from_iter(text.chars().map(escape))
        ),
        Json::Array(items) => format!("[{}]", Vec::from_iter(items.iter().map(yaml)).join(", ")),
        other => other.to_string(),
    }
}

/// Returns a path as the text that Ansible needs.
fn text_of(path: &Path) -> Result<String, Failure> {
    let reason = || {
        format!(
            "the path {} is not UTF-8, which Ansible needs",
            path.display()
        )
    };
    let text = path
        .to_str()
        .ok_or_else(|| failed(reason(), "move it to another place"))?;
    Ok(text.to_owned())
}
