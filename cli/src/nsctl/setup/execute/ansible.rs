//! Writes the playbook and its inventory into the administrator's directory, and runs `ansible-playbook`.

use std::collections::BTreeMap;
use std::env;
use std::ffi::OsString;
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::{self, Command};

use serde_json::{Value as Json, json};

use crate::nsctl::args::Format;
use crate::nsctl::draft::named;
use crate::nsctl::failure::Failure;
use crate::nsctl::platform::UTF8_LOCALE;
use crate::nsctl::session::Session;
use crate::nsctl::setup::execute::manual_steps::Changed;
use crate::nsctl::setup::execute::site;
use crate::nsctl::setup::observe::facts::Wanted;
use crate::nsctl::setup::render::transaction as directory;
use crate::nsctl::setup::render::transaction::{Edit, PUBLIC};
use crate::nsctl::setup::render::update::Draft;
use crate::nsctl::setup::spec::host::{ADMIN, failed};

pub(crate) const INVENTORY: &str = "inventory.yml";

macro_rules! part {
    ($name:literal) => {
        ($name, deployed!("ansible/", $name))
    };
}

/// The playbook, and the files that it uses.
const FILES: [(&str, &str); 6] = [
    part!("apply.yml"),
    part!("apply/change.yml"),
    part!("apply/host_facts.py"),
    part!("action_plugins/hearth_local.py"),
    part!("callback_plugins/hearth_steps.py"),
    (
        "apply/hearthd.service",
        deployed!("systemd/hearthd.service"),
    ),
];

/// The exit codes with which `ansible-playbook` says that a task has failed, or that a host was not reached.
const STOPPED: [i32; 2] = [2, 4];

/// `ansible-playbook`, with the person's words for it.
pub(crate) struct Playbook {
    ansible: PathBuf,
    words: Vec<OsString>,
    password: Option<Vec<u8>>,
}

impl Playbook {
    pub(crate) fn find(mut words: Vec<OsString>) -> Result<Self, Failure> {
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
        let password = site::take_password(&mut words);
        Ok(Self {
            ansible,
            words,
            password,
        })
    }

    /// Returns false if the playbook has stopped, and said why.
    pub(crate) fn run(
        &self,
        out: &Path,
        is_dry: bool,
        program: Option<&Path>,
        session: &Session,
        draft: &Draft,
        mut variables: Json,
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
        if is_dry {
            let names = ["host_vars", "group_vars"].into_iter();
            for name in names.filter(|it| admin.join(it).exists()) {
                link(&admin.join(name), name)?;
            }
            scratch.path().clone_into(&mut place);
        }
        let inventory = inventory(out, draft)?;
        write(if is_dry { &place } else { &admin }, &inventory)?;
        variables["hearth_dir"] = text_of(&dir)?.into();
        let program = program.map(|it| text_of(&link(it, "program")?));
        variables["hearth_program"] = program.transpose()?.into();
        let (file, pairs) = (scratch.path().join("vars.yml"), variables.as_object());
        let line = |(name, value)| format!("{name}: {}\n", yaml(value));
        let text = String::from_iter(pairs.into_iter().flatten().map(line));
        fs::write(&file, text)?;
        let mut command = Command::new(&self.ansible);
        command.args([place.join(FILES[0].0), "-i".into(), place.join(INVENTORY)]);
        site::fit(&mut command, &self.words);
        command
            .arg(format!("--extra-vars=@{}", text_of(&file)?))
            .args(is_dry.then_some("--check"))
            .args(&self.words)
            .env("ANSIBLE_STDOUT_CALLBACK", "hearth_steps")
            .env("ANSIBLE_HOST_PATTERN_MISMATCH", "ignore")
            .env("NSCTL_APPLY_PID", process::id().to_string())
            .env("PYTHONDONTWRITEBYTECODE", "1")
            .env("PYTHONWARNINGS", "ignore")
            // Ansible refuses to start with any other.
            .env("LC_ALL", UTF8_LOCALE);
        if let Some(password) = &self.password {
            let (reader, mut writer) = io::pipe()?;
            writer.write_all(password)?;
            command.stdin(reader);
        }
        if session.format != Format::Text {
            command.stdout(io::stderr());
        }
        let status = command.status().map_err(|it| named(&self.ansible, it))?;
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

fn inventory(out: &Path, draft: &Draft) -> Result<String, Failure> {
    let nsctl = env::current_exe()?;
    let beside = Some(nsctl.with_file_name("hearthd")).filter(|it| it.is_file());
    Ok(format!(
        "# `nsctl cluster apply` writes this file anew. Put your own variables into host_vars or group_vars beside it.\n\
         hearth_nodes:\n  vars:\n    hearth_nsctl: {}\n    hearth_own_program: {}\n{}",
        yaml(&json!(text_of(&nsctl)?)),
        yaml(&json!(beside.as_deref().map(text_of).transpose()?)),
        hosts(out, draft)?
    ))
}

/// Returns the part of the inventory that lists the hosts, each with what the playbook is to look at there.
pub(crate) fn hosts(out: &Path, draft: &Draft) -> Result<String, Failure> {
    let (staying, left) = (&draft.rollout.hosts, draft.rollout.removed.iter());
    let mut all = Vec::from_iter(left.map(|it| (&it.0, json!({"has_left": true}))));
    for Changed { target, .. } in staying {
        let (node, wanted) = (&target.node, Wanted::of(out, draft, target)?);
        let peers = staying.iter().map(|it| &it.target.node);
        let peers = peers.filter(|it| *it != node && !(it.is_learner && node.is_learner));
        let questions = json!({
            "name": node.name,
            "ports": [node.port, node.peer_port, node.http_port],
            "endpoint": (!node.is_learner).then_some((&node.host, node.port)),
            "peers": BTreeMap::from_iter(peers.map(|it| (&it.name, (&it.host, it.peer_port)))),
            "data_dir": wanted.data_dir(),
            "floating_address": wanted.floating_address(),
        });
        all.push((node, questions));
    }
    all.sort_by_key(|(node, _)| &node.name);
    let mut text = "  hosts:\n".to_owned();
    for (node, questions) in all {
        let (name, questions) = (json!(node.name), yaml(&json!(questions.to_string())));
        text += &format!("    {name}:\n      hearth_questions: {questions}\n");
        if node.host != node.name {
            text += &format!("      ansible_host: {}\n", yaml(&json!(node.host)));
        }
    }
    Ok(text)
}

/// Writes the files that differ.
fn write(place: &Path, inventory: &str) -> Result<(), Failure> {
    for folder in ["apply", "action_plugins", "callback_plugins"].map(|it| place.join(it)) {
        fs::create_dir_all(&folder).map_err(|error| named(&folder, error))?;
    }
    let edit = |(name, text)| Edit::new(place.join(name), PUBLIC, text);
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
    let escaped = |text: &str| String::from_iter(text.chars().map(escape));
    match value {
        Json::String(text) => format!("!unsafe \"{}\"", escaped(text)),
        Json::Array(items) => format!("[{}]", Vec::from_iter(items.iter().map(yaml)).join(", ")),
        other => other.to_string(),
    }
}

/// Returns a path as the text that Ansible needs.
pub(crate) fn text_of(path: &Path) -> Result<String, Failure> {
    let reason = format!("the path {path:?} is not UTF-8, which Ansible needs");
    let text = path.to_str().map(str::to_owned);
    text.ok_or_else(|| failed(reason, "move it to another place"))
}
