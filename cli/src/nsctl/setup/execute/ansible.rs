//! Writes the playbook and its inventory into the administrator's directory, and runs `ansible-playbook`.

use std::env;
use std::ffi::OsString;
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::{self, Command};
use std::time::Duration;

use super::contract::{PlanReport, RunVariables};
use super::inventory::{self, INVENTORY_YML};
use super::site;
use super::yaml::{self, path_text};
use crate::nsctl::draft::named;
use crate::nsctl::failure::{Failure, failed};
use crate::nsctl::platform::UTF8_LOCALE;
use crate::nsctl::setup::render::transaction::{self, Edit};
use crate::nsctl::setup::render::update::{RenderOptions, RenderedCluster};
use crate::nsctl::setup::spec::files::{ADMIN, PUBLIC_MODE};

const PLAYBOOK_YML: &str = "apply.yml";

/// A file that is compiled into `nsctl`, with its path in the administrator's directory.
pub(super) struct EmbeddedFile {
    pub(super) path: &'static str,
    pub(super) text: &'static str,
}

macro_rules! ansible_file {
    ($path:literal) => {
        EmbeddedFile {
            path: $path,
            text: deploy_file!("ansible/", $path),
        }
    };
}

/// The playbook, and the files that it uses.
pub(super) const FILES: [EmbeddedFile; 6] = [
    ansible_file!("apply.yml"),
    ansible_file!("apply/change.yml"),
    ansible_file!("apply/host_facts.py"),
    ansible_file!("action_plugins/hearth_local.py"),
    ansible_file!("callback_plugins/hearth_steps.py"),
    EmbeddedFile {
        path: "apply/hearthd.service",
        text: deploy_file!("systemd/hearthd.service"),
    },
];

/// The exit code of `ansible-playbook` if a task has failed.
const EXIT_TASK_FAILED: i32 = 2;

/// Its exit code if a host was not reached.
const EXIT_UNREACHABLE: i32 = 4;

/// The installed `ansible-playbook`, and what the person has given for it. One command may run it several times.
pub(crate) struct Playbook {
    program: PathBuf,
    arguments: Vec<OsString>,
    sudo_password: Option<Vec<u8>>,
}

/// The options of `nsctl cluster apply` for one run of the playbook.
pub(crate) struct RunOptions<'a> {
    pub(crate) is_dry: bool,
    pub(crate) program: Option<&'a Path>,
    pub(crate) render: RenderOptions,
    /// True if the answer to all questions is yes.
    pub(crate) yes: bool,
    /// The keys of the questions that the person has answered with yes.
    pub(crate) agreed_keys: Vec<String>,
    /// The `lines_digest` of the plan to which those answers were given.
    pub(crate) shown_digest: Option<String>,
    /// The time that a node has to return after a change.
    pub(crate) node_timeout: Duration,
    /// True if the playbook's lines go to standard error, because standard output is for JSON.
    pub(crate) prints_to_stderr: bool,
}

/// How a run of the playbook has ended.
pub(crate) struct RunResult {
    /// False if the playbook has stopped. It has then printed why.
    pub(crate) is_complete: bool,
    /// Empty after a dry run, and if the playbook has stopped before it had a plan.
    pub(crate) report: PlanReport,
}

impl Playbook {
    /// Finds `ansible-playbook`. If the `arguments` for it have `-K`, this asks for sudo's password.
    pub(crate) fn find(mut arguments: Vec<OsString>) -> Result<Self, Failure> {
        let path = env::var_os("PATH").unwrap_or_default();
        let mut dirs: Vec<PathBuf> = env::split_paths(&path).collect();
        // Also look beside `nsctl`, because a virtual environment may have both without being activated.
        dirs.extend(env::current_exe()?.parent().map(Path::to_owned));
        let mut candidates = dirs.iter().map(|dir| dir.join("ansible-playbook"));
        let Some(program) = candidates.find(|file| file.is_file()) else {
            return Err(failed(
                "ansible-playbook is not installed, and nothing was changed",
                "run `sudo apt install ansible-core`, or `pip install ansible-core` in a virtual environment. \
                 Without Ansible, follow the steps that `nsctl cluster update` prints",
            ));
        };
        let sudo_password = site::ask_sudo_password(&mut arguments);
        Ok(Self {
            program,
            arguments,
            sudo_password,
        })
    }

    /// Runs the playbook for the hosts of `rendered`.
    pub(crate) fn run(
        &self,
        rendered: &RenderedCluster,
        options: &RunOptions<'_>,
    ) -> Result<RunResult, Failure> {
        let temp_dir = tempfile::Builder::new().prefix("nsctl-apply-").tempdir()?;
        let temp = temp_dir.path();
        let root_link = link_into(temp, "cluster", &rendered.root)?;
        let admin = rendered.root.join(ADMIN);
        let inventory = inventory::render(rendered)?;

        // A dry run must not write into the cluster's directory, so it runs a temporary playbook with the site's variables.
        let playbook_dir = if options.is_dry {
            for name in ["host_vars", "group_vars"] {
                if admin.join(name).exists() {
                    link_into(temp, name, &admin.join(name))?;
                }
            }
            write_playbook(temp, &inventory)?;
            temp.to_owned()
        } else {
            write_playbook(&admin, &inventory)?;
            root_link.join(ADMIN)
        };

        let report_file = temp.join("report.json");
        let mut variables = RunVariables {
            hearth_dir: path_text(&root_link)?,
            hearth_program: None,
            hearth_agreed: options.agreed_keys.clone(),
            hearth_report_file: path_text(&report_file)?,
            hearth_shown_digest: options.shown_digest.clone(),
            hearth_yes: options.yes,
            hearth_rejoin: options.render.rejoin,
            hearth_renew_certificates: options.render.renew_certificates,
            hearth_timeout: options.node_timeout.as_secs().clamp(1, u32::MAX.into()),
        };
        if let Some(program) = options.program {
            variables.hearth_program = Some(path_text(&link_into(temp, "program", program)?)?);
        }
        let variables_file = temp.join("vars.yml");
        fs::write(&variables_file, yaml::mapping(&variables, ""))?;

        let mut command = self.command(&playbook_dir, &variables_file, options)?;
        let status = command
            .status()
            .map_err(|error| named(&self.program, error))?;
        let is_complete = match status.code() {
            Some(0) => true,
            Some(EXIT_TASK_FAILED | EXIT_UNREACHABLE) => false,
            _ => {
                return Err(failed(
                    format!("ansible-playbook has ended with {status}"),
                    "its message is above. It must be of ansible-core 2.14 or later. You can run this command again at any time",
                ));
            }
        };
        let report = match fs::read(&report_file) {
            Ok(content) => serde_json::from_slice(&content).map_err(io::Error::other)?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => PlanReport::default(),
            Err(error) => return Err(named(&report_file, error)),
        };
        Ok(RunResult {
            is_complete,
            report,
        })
    }

    fn command(
        &self,
        playbook_dir: &Path,
        variables_file: &Path,
        options: &RunOptions<'_>,
    ) -> Result<Command, Failure> {
        let mut command = Command::new(&self.program);
        command.arg(playbook_dir.join(PLAYBOOK_YML));
        command.arg("-i").arg(playbook_dir.join(INVENTORY_YML));
        site::add_site_settings(&mut command, &self.arguments);
        command.arg(format!("--extra-vars=@{}", path_text(variables_file)?));
        if options.is_dry {
            command.arg("--check");
        }
        command
            .args(&self.arguments)
            .env("ANSIBLE_STDOUT_CALLBACK", "hearth_steps")
            // Most plays are for a group that the plan leaves empty, and Ansible would warn of each.
            .env("ANSIBLE_HOST_PATTERN_MISMATCH", "ignore")
            .env("NSCTL_APPLY_PID", process::id().to_string())
            .env("PYTHONDONTWRITEBYTECODE", "1")
            .env("PYTHONWARNINGS", "ignore")
            // Ansible refuses to start unless the locale is UTF-8.
            .env("LC_ALL", UTF8_LOCALE);
        if let Some(password) = &self.sudo_password {
            let (reader, mut writer) = io::pipe()?;
            writer.write_all(password)?;
            command.stdin(reader);
        }
        if options.prints_to_stderr {
            command.stdout(io::stderr());
        }
        Ok(command)
    }
}

/// Creates a link `name` to `target` in the directory `temp`, and returns its path.
///
/// Ansible gets such links in place of a person's paths, because it expands variables in paths, and splits them at commas and colons.
fn link_into(temp: &Path, name: &str, target: &Path) -> Result<PathBuf, Failure> {
    let link = temp.join(name);
    let failure = |error| named(target, error);
    let absolute = target.canonicalize().map_err(failure)?;
    hearth_platform::link(&absolute, &link).map_err(failure)?;
    Ok(link)
}

/// Writes the playbook's files and the inventory into `dir`. It leaves alone those that have the right content.
fn write_playbook(dir: &Path, inventory: &str) -> Result<(), Failure> {
    for name in ["apply", "action_plugins", "callback_plugins"] {
        let folder = dir.join(name);
        fs::create_dir_all(&folder).map_err(|error| named(&folder, error))?;
    }
    let mut edits = Vec::new();
    for file in FILES {
        edits.push(Edit::new(dir.join(file.path), PUBLIC_MODE, file.text));
    }
    edits.push(Edit::new(dir.join(INVENTORY_YML), PUBLIC_MODE, inventory));
    edits.retain(|edit| !fs::read(&edit.path).is_ok_and(|old| old == edit.content));
    if edits.is_empty() {
        return Ok(());
    }
    transaction::commit(dir, &edits, &[])
}
