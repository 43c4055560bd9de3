//! A host as the printed steps see it, and the shell commands for it.
//!
//! Each command is one line that works as it is on the administrator's machine, unless a comment names another one. A
//! directory that a node has used may hold its data, so the commands name single files.

use std::path::{Component, Path};

use crate::nsctl::platform::check_apply;
pub(crate) use crate::nsctl::platform::word;
use crate::nsctl::setup::plan::actions::Role;
use crate::nsctl::setup::render::keepalived::KEEPALIVED;
use crate::nsctl::setup::spec::cluster_file::{NSCTL, PACKAGE_DATA_DIR, SETTINGS};
use crate::nsctl::setup::spec::document::Document;
use crate::nsctl::setup::spec::host::{ADMIN, Node};

/// The remark below commands for the service of the Debian package.
pub(crate) const WITHOUT_PACKAGE: &str =
    "Without the package, run hearthd --config HOST/hearthd.toml on each host instead.";

/// A node, and what its host needs of its directory.
#[derive(Clone)]
pub(crate) struct Target {
    pub(crate) node: Node,
    /// The files that the node reads.
    pub(crate) files: Vec<String>,
    pub(crate) has_keepalived: bool,
    pub(crate) has_hmac_key: bool,
    /// True if the node can run as the service of the Debian package.
    pub(crate) fits_package: bool,
}

impl Target {
    /// Creates the target of a node with these settings. `has` tells if its directory has a file.
    pub(crate) fn new(node: &Node, settings: &Document, has: impl Fn(&str) -> bool) -> Self {
        let sources = settings.sources();
        let named = sources.named_files().into_iter();
        let mut files = vec![SETTINGS.to_owned()];
        for name in named.filter_map(|it| file_name(it.1)) {
            if has(name) && !files.iter().any(|it| it == name) {
                files.push(name.to_owned());
            }
        }
        let data_dir = settings.data_dir();
        let has_place = data_dir.is_none_or(|it| Path::new(it).starts_with(PACKAGE_DATA_DIR));
        Self {
            node: node.clone(),
            files,
            has_keepalived: settings.get("floating-address").is_some() && has(KEEPALIVED),
            has_hmac_key: settings.get("key").is_some(),
            fits_package: has_place && !node.has_neighbours(),
        }
    }

    /// Creates the target of a node whose directory is in `out`.
    pub(crate) fn read(out: &Path, node: &Node, settings: &Document) -> Self {
        Self::new(node, settings, |file| {
            out.join(&node.name).join(file).is_file()
        })
    }

    pub(crate) const fn role(&self) -> Role {
        match (self.node.is_learner, self.has_keepalived) {
            (true, _) => Role::Learner,
            (false, floats) => Role::Voter { floats },
        }
    }

    /// Returns true if the commands copy the file that the settings name by this path.
    pub(crate) fn copies(&self, path: &str) -> bool {
        self.files
            .iter()
            .any(|it| Some(it.as_str()) == file_name(path))
    }

    /// Copies a directory that was just written, and so has no data.
    pub(crate) fn copy_new(&self, out: &Path) -> String {
        let dir = path_word(&out.join(&self.node.name));
        format!("scp -rp {dir} {}", self.scp_target(""))
    }

    /// Copies the files that the host needs.
    pub(crate) fn copy(&self, out: &Path) -> String {
        let Node { host, name, .. } = &self.node;
        let dir = path_word(&out.join(name));
        let target = self.scp_target(&format!("{name}/"));
        let mut files = self.file_words();
        if self.has_keepalived {
            files += &format!(" {KEEPALIVED}");
        }
        format!("ssh -n {host} mkdir -p -m 700 {name} && (cd {dir} && scp -p {files} {target})")
    }

    /// Gives the copied files to the service of the Debian package.
    pub(crate) fn install(&self) -> String {
        let (name, files) = (&self.node.name, self.file_words());
        self.on_host(&format!(
            "cd {name} && sudo install -m 600 -o hearth {files} /etc/hearth/"
        ))
    }

    /// Starts the service, now and at every boot. It does not wait: the node may need others that are started after it.
    pub(crate) fn start_service(&self) -> String {
        self.on_host("sudo systemctl enable hearthd && sudo systemctl restart --no-block hearthd")
    }

    /// Runs `hearthd` without the package.
    pub(crate) fn hearthd(&self, out: &Path) -> String {
        let Node { host, name, .. } = &self.node;
        match self.node.is_local() {
            true => format!(
                "hearthd --config {}",
                path_word(&out.join(name).join(SETTINGS))
            ),
            false => format!("hearthd --config {name}/{SETTINGS}  # on {host}"),
        }
    }

    /// Restarts a node that runs without the package.
    pub(crate) fn restart_hearthd(&self, out: &Path) -> [String; 3] {
        let wait = format!("{} {}", cluster_command("wait", out), self.node.name);
        [format!("{wait} --may-stop"), self.hearthd(out), wait]
    }

    /// Puts the copied `keepalived.conf` into force.
    pub(crate) fn start_keepalived(&self) -> String {
        self.on_host(&format!(
            "sudo install -b -m 644 {}/{KEEPALIVED} /etc/keepalived/ && sudo systemctl enable keepalived && \
             sudo systemctl reload-or-restart keepalived",
            self.node.name
        ))
    }

    /// Runs a command on the host, where `sudo` may ask for a password.
    pub(crate) fn on_host(&self, command: &str) -> String {
        format!("ssh -t {} {}", self.node.host, word(command.to_owned()))
    }

    fn file_words(&self) -> String {
        Vec::from_iter(self.files.iter().map(|it| path_word(Path::new(it)))).join(" ")
    }

    fn scp_target(&self, path: &str) -> String {
        word(match self.node.host.contains(':') {
            true => format!("[{}]:{path}", self.node.host),
            false => format!("{}:{path}", self.node.host),
        })
    }
}

/// Restarts the service on each host. A failure leaves the others running. That systemd has seen a node become ready does
/// not show that the others reach it.
pub(crate) fn restart_services(out: &Path, targets: &[&Target]) -> String {
    let hosts = Vec::from_iter(targets.iter().map(|it| it.node.host.as_str())).join(" ");
    let wait = cluster_command("wait", out);
    format!(
        "for host in {hosts}; do {wait} $host --may-stop && ssh -t $host sudo systemctl restart hearthd && {wait} $host || break; done"
    )
}

/// Returns a command for the cluster in `out`.
pub(crate) fn nsctl(out: &Path, words: &str) -> String {
    let config = path_word(&out.join(ADMIN).join(NSCTL));
    format!("nsctl --config {config} {words}")
}

/// Returns a command such as `cluster verify`, which takes the cluster's directory.
pub(crate) fn cluster_command(name: &str, out: &Path) -> String {
    format!("nsctl cluster {name} {}", path_word(out))
}

/// Returns the lines above steps that `cluster apply` can make.
pub(crate) fn offer_apply(out: &Path) -> [String; 2] {
    let apply = cluster_command("apply", out);
    let offer = match check_apply(std::env::consts::OS) {
        Ok(()) => format!("Run `{apply}`, or follow these steps by hand."),
        Err(_) => "Copy the directory to Linux or into WSL 2 and run `nsctl cluster apply` there, or follow these steps by hand.".to_owned(),
    };
    [String::new(), offer]
}

/// Returns the name of the file if `path` leads to one directly in the directory of the settings.
pub(crate) fn file_name(path: &str) -> Option<&str> {
    let mut parts = Path::new(path)
        .components()
        .filter(|it| *it != Component::CurDir);
    match (parts.next(), parts.next()) {
        (Some(Component::Normal(name)), None) => name.to_str(),
        _ => None,
    }
}

/// Returns a path as a word that no program takes for an option, nor `scp` for a host.
pub(crate) fn path_word(path: &Path) -> String {
    let text = path.to_string_lossy();
    let has_host = text
        .split('/')
        .next()
        .is_some_and(|first| first.contains(':') && !hearth_platform::HAS_DRIVES);
    match has_host || text.starts_with('-') {
        true => word(format!("./{text}")),
        false => word(text.into_owned()),
    }
}
