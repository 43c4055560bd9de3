//! The settings of one run of `nsctl`, and its way to the name server.

use std::env;
use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Command, FromArgMatches};
use hearth_admin::proof;
use hearth_cli::{
    Address, Attempt, ClientError, Cluster, Config, ConfigError, ConnectOptions, NameServer,
    Protocol, Registry, TlsFiles, hmac_key, is_pickle, locate_member, locate_ns, locate_ns_at_port,
    variable,
};
use hearth_text::{Secrets, TextFile};
use hearth_wire::Family;
use tokio::sync::OnceCell;
use tokio::task::JoinSet;

use crate::nsctl::args::{Format, Global};
use crate::nsctl::config_file::ConfigFile;
use crate::nsctl::confirm::Confirm;
use crate::nsctl::failure::Failure;
use crate::nsctl::file_keys::FileKeys;
use crate::nsctl::outcome::Outcome;
use crate::nsctl::output;

/// Longest time for connecting and for each call if neither options nor environment set one. Pyro waits without
/// a limit by default, which is of no use in a script.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);

/// Longest time for connecting to an endpoint while there are others to try.
pub(crate) const ENDPOINT_TIMEOUT: Duration = Duration::from_secs(3);

/// Pyro's prefix of a unix socket that is given as a host.
const UNIX_PREFIX: &str = "./u:";

/// The place of the name server.
#[derive(Debug)]
pub(crate) enum Place {
    /// These addresses, in this order.
    Endpoints(Vec<Address>),
    /// This host, which may be `./u:path`, or the places that [`locate_ns`] tries.
    Pyro {
        /// The host, if one was given.
        host: Option<String>,
        /// The port, if one was given.
        port: Option<u16>,
    },
}

/// The effect of a command on the registry or the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Effect {
    /// The command only reads.
    Reads,
    /// The command changes something.
    Writes,
}

impl Effect {
    /// Returns true if another endpoint may be asked after this error of a call.
    fn may_ask_another(self, error: &ClientError) -> bool {
        let is_read_lost = self == Self::Reads && error.is_communication();
        is_read_lost || error.is_unserved()
    }

    /// Marks the failure of a change that may have been made.
    fn judge(self, failure: Failure) -> Failure {
        match failure {
            Failure::Call(error) if self == Self::Writes && error.is_outcome_unknown() => {
                Failure::Unknown(error)
            }
            failure => failure,
        }
    }
}

/// The settings that options, environment and configuration file give for every command.
#[derive(Debug)]
pub(crate) struct Session {
    /// The place of the name server.
    pub(crate) place: Place,
    /// The settings for finding and calling it.
    pub(crate) config: Config,
    /// The configuration file that was read.
    pub(crate) config_file: Option<PathBuf>,
    /// The longest time for `wait`, and for `watch` to reconnect; `None` means no limit. Pyro's timeout is for calls only.
    pub(crate) wait_limit: Option<Duration>,
    /// True if `--timeout` is on the command line.
    pub(crate) is_timeout_typed: bool,
    /// True if long commands also use the other members of the cluster.
    pub(crate) learns: bool,
    /// The output format.
    pub(crate) format: Format,
    /// True if standard output gets the data of the command. All else goes to standard error then.
    pub(crate) is_output_taken: bool,
    /// The reason for which TLS cannot be used, although it is switched on. Only with `ignores_bad_variables`.
    pub(crate) tls_mistake: Option<String>,
    /// The files of TLS, also if it is switched off.
    pub(crate) tls_files: TlsFiles,
    /// The keys that come from the configuration file, if there are any.
    file_keys: Option<FileKeys>,
    yes: bool,
    pub(crate) verbose: bool,
}

/// Pyro's variables, and the ids of the options that take their place.
const TLS_OPTIONS: [(&str, &str); 3] = [
    ("PYRO_SSL_CACERTS", "tls_ca"),
    ("PYRO_SSL_CLIENTCERT", "tls_cert"),
    ("PYRO_SSL_CLIENTKEY", "tls_key"),
];

/// Replaces the variable in front of a mistake with the option, variable or key of `nsctl` that has given the file.
fn name_tls_option(mistake: &mut String, matches: &ArgMatches, file: &ConfigFile) {
    for (name, id) in TLS_OPTIONS {
        let option = id.replace('_', "-");
        let origin = match matches.value_source(id) {
            Some(ValueSource::CommandLine) => format!("--{option}"),
            Some(_) => format!("NSCTL_{}", id.to_uppercase()),
            None if variable(name).is_none() && file.pyro_variable(name).is_some() => {
                file.origin(&option)
            }
            None => continue,
        };
        if let Some(reason) = mistake.strip_prefix(&format!("{name}: ")) {
            *mistake = format!("{origin}: {reason}");
        }
    }
}

/// Returns true if the command contacts no server, so that it needs no endpoints, keys or certificates.
fn is_offline(matches: &ArgMatches) -> bool {
    match matches.subcommand() {
        Some(("access" | "certs" | "completions" | "man", _)) => true,
        Some(("cluster", cluster)) => {
            matches!(cluster.subcommand_name(), Some("init" | "update"))
                || has_own_sessions(matches)
        }
        Some(("snapshot", snapshot)) => snapshot.subcommand_name() != Some("save"),
        _ => false,
    }
}

/// Returns true if the command reaches the nodes only by [`Session::of_file`], because it may rewrite that file.
fn has_own_sessions(matches: &ArgMatches) -> bool {
    let Some(("cluster", cluster)) = matches.subcommand() else {
        return false;
    };
    match cluster.subcommand() {
        Some(("rotate-key", command)) => command.get_flag("apply"),
        Some((name, _)) => ["apply", "wait", "playbook-step"].contains(&name),
        None => false,
    }
}

/// The ids of the options that such a command could not pass on.
const CONNECTION_OPTIONS: &str = "host port unixsocket endpoints config key cluster_key_file tls_ca tls_cert tls_key protocol serializer";

/// Returns the configuration file in the directory of `cluster rotate-key` or `verify`, unless the command line names another.
fn implied_config(matches: &ArgMatches) -> Option<OsString> {
    let (_, cluster) = matches
        .subcommand()
        .filter(|(name, _)| *name == "cluster")?;
    let (_, command) = cluster
        .subcommand()
        .filter(|(name, _)| ["rotate-key", "verify"].contains(name))?;
    let file = command.get_one::<PathBuf>("dir")?.join("admin/nsctl.toml");
    (matches.value_source("config") != Some(ValueSource::CommandLine)).then(|| file.into())
}

/// Returns the variable of Pyro with this name, from the options, the environment or the file.
fn pyro_variable(global: &Global, file: &ConfigFile, name: &str) -> Option<String> {
    let given = global.pyro_variable(name);
    // The file has the key of another certificate.
    if name == "PYRO_SSL_CLIENTKEY" && global.pyro_variable("PYRO_SSL_CLIENTCERT").is_some() {
        return given;
    }
    given.or_else(|| file.pyro_variable(name))
}

/// Returns those keys of `config` that come from the file, because no option or variable overrides them.
fn file_keys(global: &Global, file: &ConfigFile, config: &Config) -> Option<FileKeys> {
    let is_of_file =
        |name| global.pyro_variable(name).is_none() && file.pyro_variable(name).is_some();
    let without_certificate = |name: &str| match name.starts_with("PYRO_SSL_CLIENT") {
        true => None,
        false => pyro_variable(global, file, name),
    };
    let anonymous_tls = is_of_file("PYRO_SSL_CLIENTCERT")
        .then(|| Config::from_valid_variables(without_certificate).0)
        .and_then(|config| config.connect.tls);
    let keys = FileKeys {
        path: file.path.clone()?,
        endpoints: file.endpoints.clone(),
        options: config.connect.clone(),
        has_cluster_key: global.cluster_key_file.is_none() && file.cluster_key_file.is_some(),
        has_hmac_key: global.key.is_none() && is_of_file("PYRO_HMAC_KEY"),
        anonymous_tls,
        members: OnceCell::new(),
    };
    let has_any = keys.has_cluster_key || keys.has_hmac_key || keys.anonymous_tls.is_some();
    // A file without endpoints can have only a certificate, whose use no server can relay.
    (has_any && !keys.endpoints.is_empty()).then_some(keys)
}

/// Returns the endpoints of the options, the environment or the file. None if Pyro's own variables name the server.
fn endpoints(global: &Global, file: &ConfigFile) -> Vec<Address> {
    if !global.endpoints.is_empty() || file.endpoints.is_empty() {
        return global.endpoints.clone();
    }
    let mut names = ["PYRO_NS_HOST", "PYRO_NS_PORT"].into_iter();
    let Some(name) = names.find(|name| variable(name).is_some()) else {
        return file.endpoints.clone();
    };
    if global.config.is_some() || global.verbose {
        output::error_line(&format!(
            "note: {name} overrides {}",
            file.origin("endpoints")
        ));
    }
    Vec::new()
}

/// Returns the host and the port of `-n` and `-p`. The port 0 means none, as in Pyro.
fn host_and_port(global: &Global) -> Result<(Option<String>, Option<u16>), String> {
    let Some(text) = &global.host else {
        return Ok((None, global.port));
    };
    let given = global.port.unwrap_or(0);
    match Address::parse(text, given).map_err(|error| format!("-n: {error}"))? {
        Address::Tcp { port, .. } if given != 0 && port != given => Err(format!(
            "-n {text} and -p {given} name different ports; give only one of them"
        )),
        Address::Tcp { host, port: 0 } => Ok((Some(host), global.port)),
        Address::Tcp { host, port } => Ok((Some(host), Some(port))),
        Address::Unix(_) => Ok((global.host.clone(), global.port)),
    }
}

impl Session {
    /// Checks the options against each other and adds the settings of the environment and of the configuration file.
    /// With `ignores_bad_variables`, variables with an invalid value count as unset.
    ///
    /// # Errors
    /// All mistakes, one per line.
    pub(crate) fn new(
        global: &Global,
        matches: &ArgMatches,
        ignores_bad_variables: bool,
    ) -> Result<Self, Vec<String>> {
        let mut mistakes = Vec::new();
        let is_typed = |id| matches.value_source(id) == Some(ValueSource::CommandLine);
        if has_own_sessions(matches) {
            let typed = CONNECTION_OPTIONS.split(' ').filter(|id| is_typed(*id));
            mistakes.extend(typed.map(|id| {
                format!(
                    "--{} has no effect here, because this command reaches the cluster through DIR/admin/nsctl.toml; leave it out",
                    id.replace('_', "-")
                )
            }));
        }
        let is_offline = is_offline(matches);
        let file = match is_offline {
            true => ConfigFile::default(),
            false => ConfigFile::find(
                implied_config(matches)
                    .as_deref()
                    .or(global.config.as_deref()),
            )?,
        };
        if let Some(path) = file.path.as_ref().filter(|_| global.verbose) {
            output::error_line(&format!("Configuration file: {}", path.display()));
        }
        let pyro_variable = |name: &str| pyro_variable(global, &file, name);
        let (mut config, mut errors) = Config::from_valid_variables(pyro_variable);
        for error in &mut errors {
            if let ConfigError::Tls(reason) = error {
                name_tls_option(reason, matches, &file);
            }
        }
        let tls_mistake = errors.iter().find_map(|error| match error {
            ConfigError::Tls(reason) => Some(reason.clone()),
            _ => None,
        });
        if !ignores_bad_variables && !is_offline {
            mistakes.extend(errors.iter().map(ToString::to_string));
        }
        let connect = &mut config.connect;
        connect.protocol = global.protocol.into();
        if let Some(serializer) = global.serializer {
            connect.choose_serializer(serializer.into());
        }
        let timeout = global.timeout.or(connect.timeout);
        connect.timeout = Some(timeout.unwrap_or(DEFAULT_TIMEOUT)).filter(|time| !time.is_zero());
        if let Some(key) = &global.key {
            if env::var_os("PYRO_HMAC_KEY").is_some() {
                mistakes.push("don't use -k and PYRO_HMAC_KEY at the same time".into());
            }
            if connect.protocol == Protocol::Only(Family::Pyro5) {
                mistakes.push("-k requires Pyro4: the Pyro5 protocol has no signatures".into());
            }
            connect.hmac_key = hmac_key(key);
        }
        if global.tls_key.is_some() && pyro_variable("PYRO_SSL_CLIENTCERT").is_none() {
            mistakes.push("--tls-key requires --tls-cert".into());
        }
        let is_one_place =
            global.host.is_some() || global.unixsocket.is_some() || global.port.is_some();
        if is_one_place && is_typed("endpoints") {
            mistakes.push("--endpoints cannot be used with -n, -p or -u".into());
        }
        let mut endpoints = match is_one_place {
            true => Vec::new(),
            false => endpoints(global, &file),
        };
        if endpoints.is_empty()
            && global.host.is_none()
            && global.unixsocket.is_none()
            && !is_offline
        {
            match config.endpoints(global.port) {
                Some(Ok(listed)) => endpoints = listed,
                Some(Err(error)) => mistakes.push(format!("PYRO_NS_HOST: {error}")),
                None => {}
            }
        }
        let place = if endpoints.is_empty() {
            let socket = global.unixsocket.as_ref();
            let socket = socket.map(|path| format!("{UNIX_PREFIX}{path}"));
            let (host, port) = host_and_port(global).unwrap_or_else(|mistake| {
                mistakes.push(mistake);
                (None, None)
            });
            Place::Pyro {
                host: socket.or(host),
                port,
            }
        } else {
            Place::Endpoints(endpoints)
        };
        let (key_file, key_origin) = match &global.cluster_key_file {
            Some(path) => (Some(path), "--cluster-key-file".to_owned()),
            None => (
                file.cluster_key_file.as_ref(),
                file.origin("cluster-key-file"),
            ),
        };
        config.connect.cluster_keys =
            match key_file.filter(|_| !is_offline).map(|path| read_keys(path)) {
                Some(Ok(keys)) => keys,
                Some(Err(mistake)) => {
                    mistakes.push(format!("{key_origin}: {mistake}"));
                    Vec::new()
                }
                None => Vec::new(),
            };
        if !mistakes.is_empty() {
            return Err(mistakes);
        }
        if global.unixsocket.is_some() && TLS_OPTIONS.iter().any(|(_, id)| is_typed(id)) {
            output::error_line(
                "warning: a unix socket has no TLS, so the options of TLS have no effect",
            );
        }
        if global.verbose
            && global.serializer.is_none()
            && let Ok(name) = env::var("PYRO_SERIALIZER")
            && is_pickle(&name)
        {
            output::error_line(&format!(
                "note: PYRO_SERIALIZER={name} is used only if the server refuses serpent; \
                 --serializer {name} enforces it"
            ));
        }
        Ok(Self {
            file_keys: file_keys(global, &file, &config),
            place,
            config,
            config_file: file.path.clone(),
            wait_limit: Some(global.timeout.unwrap_or(DEFAULT_TIMEOUT))
                .filter(|time| !time.is_zero()),
            is_timeout_typed: is_typed("timeout"),
            learns: !global.no_learn,
            format: global.output,
            is_output_taken: false,
            tls_mistake,
            tls_files: TlsFiles::from_variables(pyro_variable),
            yes: global.yes,
            verbose: global.verbose,
        })
    }

    /// Returns the session of `nsctl --config PATH`, with the endpoints of that file whatever the environment names.
    ///
    /// # Errors
    /// All mistakes, one per line.
    pub(crate) fn of_file(path: &Path) -> Result<Self, Vec<String>> {
        let endpoints = ConfigFile::find(Some(path.as_os_str()))?.endpoints;
        let matches = Global::augment_args(Command::new("nsctl")).try_get_matches_from(["nsctl"]);
        let matches = matches.map_err(|error| vec![error.to_string()])?;
        let global = Global {
            config: Some(path.into()),
            endpoints,
            ..Global::from_arg_matches(&matches).map_err(|error| vec![error.to_string()])?
        };
        Self::new(&global, &matches, false)
    }

    /// Gives up the keys of the configuration file, unless every server of [`Self::place`] belongs to the cluster of that
    /// file. Returns a note for the case that a server denies the command for lack of them.
    pub(crate) async fn confine_file_keys(&mut self) -> Option<String> {
        let keys = self.file_keys.as_ref()?;
        let addresses = match &self.place {
            Place::Endpoints(endpoints) => endpoints.clone(),
            Place::Pyro { .. } => vec![self.first_address()?],
        };
        let mut admitted = Vec::new();
        for address in &addresses {
            let Some(address) = keys.admit(address).await else {
                keys.remove_from(&mut self.config.connect);
                if keys.anonymous_tls.is_some() {
                    self.tls_files.certificate = None;
                    self.tls_files.key = None;
                }
                let note = format!(
                    "note: the keys of {} are not used, because {address} is not known as a member of that file's \
                     cluster; if that server is yours, pass --cluster-key-file, PYRO_HMAC_KEY or --tls-cert",
                    keys.path.display()
                );
                self.note(&note);
                return (!self.verbose).then_some(note);
            };
            admitted.push(address);
        }
        match &self.place {
            // A broadcast would take the keys to strangers, so the file's endpoints stand in for `NS_HOST`.
            Place::Pyro {
                host: None,
                port: None | Some(0),
            } => {
                let others = keys.endpoints.iter().filter(|it| !admitted.contains(it));
                let others = Vec::from_iter(others.cloned());
                self.place = Place::Endpoints([admitted, others].concat());
            }
            Place::Pyro { host: Some(_), .. } if admitted == addresses => {}
            _ => self.place = Place::Endpoints(admitted),
        }
        None
    }

    /// Returns the address that is tried first for [`Place::Pyro`].
    fn first_address(&self) -> Option<Address> {
        let Place::Pyro { host, port } = &self.place else {
            return None;
        };
        let port = port.filter(|it| *it > 0).unwrap_or(self.config.ns_port);
        match host {
            Some(host) => Address::from_host(host, port).ok(),
            None => Address::parse(self.config.ns_host.trim(), port).ok(),
        }
    }

    /// Prints the result of a command and returns the exit code.
    pub(crate) fn print(&self, outcome: &Outcome) -> Result<u8, Failure> {
        if matches!(outcome, Outcome::Exited(_)) {
            // Another thread may still be writing to standard output.
            return Ok(outcome.exit_code());
        }
        if self.is_output_taken && !matches!(outcome, Outcome::Lines(_)) {
            // It is only a message beside the result.
            let _ = output::show_on(io::stderr().lock(), outcome, self.format);
        } else {
            output::show(outcome, self.format)?;
        }
        self.say("Done.")?;
        Ok(outcome.exit_code())
    }

    /// Returns true if the user has named this server. Without an option or a setting, that is Pyro's `NS_HOST`.
    pub(crate) fn names(&self, address: &Address) -> bool {
        match &self.place {
            Place::Endpoints(endpoints) => endpoints.contains(address),
            Place::Pyro { host, port } => {
                // Pyro takes Debian's second loopback address for this machine, too.
                let is_default = host.is_none() && self.config.named_host(None).is_none();
                let port = port.filter(|it| *it > 0).unwrap_or(self.config.ns_port);
                self.first_address().as_ref() == Some(address)
                    || is_default && *address == Address::tcp("127.0.1.1", port)
            }
        }
    }

    /// Returns the options for a connection. Only a server that the user has named gets a proof of the cluster key,
    /// because it could relay the proof and act as administrator.
    pub(crate) fn options_for(&self, address: &Address) -> ConnectOptions {
        if self.names(address) {
            return self.config.connect.clone();
        }
        let mut options = self.options_without_file_keys();
        options.cluster_keys.clear();
        options
    }

    /// As [`Self::options_for`], but an unnamed member of the configuration file's cluster also gets that file's HMAC key
    /// and certificate. `options` are those of the session, perhaps with changes.
    pub(crate) async fn confine(&self, options: &mut ConnectOptions, address: &Address) {
        if self.names(address) {
            return;
        }
        options.cluster_keys.clear();
        if let Some(keys) = &self.file_keys
            && (keys.has_hmac_key || keys.anonymous_tls.is_some())
            && keys.admit(address).await.as_ref() != Some(address)
        {
            keys.remove_from(options);
        }
    }

    /// Returns the options for a server outside the cluster of the configuration file.
    pub(crate) fn options_without_file_keys(&self) -> ConnectOptions {
        let mut options = self.config.connect.clone();
        if let Some(keys) = &self.file_keys {
            keys.remove_from(&mut options);
        }
        options
    }

    /// Warns if the cluster key is of no use at this server.
    pub(crate) fn warn_of_unnamed(&self, address: &Address) {
        if !self.config.connect.cluster_keys.is_empty() && !self.names(address) {
            output::error_line(&format!(
                "warning: the cluster key is not used, because {address} was found by broadcast; if that server is \
                 yours, name it with --endpoints"
            ));
        }
    }

    /// Finds the name server and connects to it.
    pub(crate) async fn locate(&self) -> Result<NameServer, Failure> {
        self.on_name_server(Effect::Reads, async |_| Ok(()))
            .await
            .map(|(name_server, ())| name_server)
    }

    /// Runs `work` on the name server. If there are several endpoints, each is tried in turn, until one has
    /// done the work or may have done it: a change whose outcome is unknown is never requested again.
    pub(crate) async fn on_name_server<T>(
        &self,
        effect: Effect,
        mut work: impl AsyncFnMut(&mut NameServer) -> Result<T, Failure>,
    ) -> Result<(NameServer, T), Failure> {
        self.say("Locating name server...")?;
        let endpoints = match &self.place {
            Place::Pyro { host, port } => {
                let found = self.locate_at(host.as_deref(), *port).await;
                let mut name_server = found.map_err(Failure::Locate)?;
                let mut done = self.at_located(&mut name_server, &mut work).await?;
                // The node that `NS_HOST` names may be cut off from the others.
                if host.is_none()
                    && port.is_none()
                    && matches!(&done, Err(Failure::Call(error)) if effect.may_ask_another(error))
                    && let Some(member) = locate_member(&self.config).await
                {
                    name_server = member;
                    done = self.at_located(&mut name_server, &mut work).await?;
                }
                return Ok((name_server, done.map_err(|it| effect.judge(it))?));
            }
            Place::Endpoints(endpoints) => endpoints,
        };
        let mut attempts = Vec::new();
        let mut refusal = None;
        let mut left = endpoints.clone();
        while !left.is_empty() {
            let address = &left.remove(self.next_endpoint(&left).await);
            let mut name_server = match self.connect(address, left.is_empty()).await {
                Ok(name_server) => name_server,
                Err(error) => {
                    attempts.push(Attempt::Connect {
                        address: address.clone(),
                        error: Box::new(error),
                    });
                    continue;
                }
            };
            self.say(&format!("Name server found: {}", name_server.uri()))?;
            warn_of_key(&name_server);
            match work(&mut name_server).await {
                Ok(done) => return Ok((name_server, done)),
                Err(Failure::Call(error)) if effect.may_ask_another(&error) => {
                    self.say(&format!("{address}: {error}"))?;
                    refusal = Some(error);
                }
                Err(Failure::NotHealthy) => {}
                Err(failure) => return Err(effect.judge(failure)),
            }
        }
        Err(match refusal {
            Some(error) => Failure::Call(error),
            None => Failure::Locate(ClientError::NotLocated { attempts }),
        })
    }

    /// Connects to the name server of [`Place::Pyro`], and returns the result of `work` there.
    async fn at_located<T>(
        &self,
        name_server: &mut NameServer,
        work: &mut impl AsyncFnMut(&mut NameServer) -> Result<T, Failure>,
    ) -> Result<Result<T, Failure>, Failure> {
        self.say(&format!("Name server found: {}", name_server.uri()))?;
        // A name server found by broadcast may not be connected yet.
        name_server.connection().await?;
        self.warn_of_unnamed(name_server.address());
        warn_of_key(name_server);
        Ok(work(name_server).await)
    }

    /// Finds the name server of [`Place::Pyro`].
    async fn locate_at(
        &self,
        host: Option<&str>,
        port: Option<u16>,
    ) -> Result<NameServer, ClientError> {
        match (host, port) {
            // A command must not reach a server at another port instead.
            (None, Some(port @ 1..)) => locate_ns_at_port(port, &self.config).await,
            (host, port) => locate_ns(host, port, &self.config).await,
        }
    }

    /// Returns the index of the endpoint to try next: the first one, unless its name is slow to resolve. Then it is the
    /// one that resolves first, and the wait does not count as time for connecting.
    async fn next_endpoint(&self, endpoints: &[Address]) -> usize {
        let resolved = |index: usize, address: Address| async move {
            if let Address::Tcp { host, port } = address {
                // Connecting reports the error.
                let _ = hearth_cli::resolve_host(&host, port).await;
            }
            index
        };
        let [first, _, ..] = endpoints else { return 0 };
        let timeout = self.config.connect.timeout.unwrap_or(Duration::MAX);
        let first = resolved(0, first.clone());
        if tokio::time::timeout(timeout.min(ENDPOINT_TIMEOUT), first)
            .await
            .is_ok()
        {
            return 0;
        }
        let all = endpoints.iter().cloned().enumerate();
        let mut all: JoinSet<usize> = all
            .map(|(index, address)| resolved(index, address))
            .collect();
        match tokio::time::timeout(timeout, all.join_next()).await {
            Ok(Some(Ok(index))) => index,
            _ => 0,
        }
    }

    /// Connects to one endpoint. A hanging node must not keep the others from being tried.
    async fn connect(&self, address: &Address, is_last: bool) -> Result<NameServer, ClientError> {
        let connecting = NameServer::connect(address, &self.config.connect);
        if is_last {
            return connecting.await;
        }
        let in_time = tokio::time::timeout(ENDPOINT_TIMEOUT, connecting).await;
        in_time.unwrap_or_else(|_| {
            Err(ClientError::TimedOut {
                address: address.clone(),
                waited: ENDPOINT_TIMEOUT,
            })
        })
    }

    /// Runs `work` on the registry of Hearth, with the rules of [`Session::on_name_server`].
    pub(crate) async fn on_registry<T>(
        &self,
        effect: Effect,
        mut work: impl AsyncFnMut(&mut Registry<'_>) -> Result<T, ClientError>,
    ) -> Result<T, Failure> {
        let work = async |name_server: &mut NameServer| {
            Ok(work(&mut Registry::on(name_server.connection().await?)).await?)
        };
        let (_, done) = self.on_name_server(effect, work).await?;
        Ok(done)
    }

    /// Runs `work` on the cluster of the name server, with the rules of [`Session::on_name_server`].
    pub(crate) async fn on_cluster<T>(
        &self,
        effect: Effect,
        mut work: impl AsyncFnMut(&mut Cluster<'_>) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let work = async |name_server: &mut NameServer| {
            let is_key_refused = name_server.is_key_refused();
            let mut cluster = Cluster::on(name_server.connection().await?);
            // With another cluster's key, this is probably not the cluster that was meant.
            if effect == Effect::Writes && is_key_refused {
                // Nothing has been changed yet, even if the connection is lost here.
                let proved = cluster.prove(&self.config.connect.cluster_keys).await;
                proved.map_err(|error| match error.is_communication() {
                    true => Failure::Locate(error),
                    false => Failure::Call(error),
                })?;
            }
            work(&mut cluster).await
        };
        let (_, done) = self.on_name_server(effect, work).await?;
        Ok(done)
    }

    /// Runs `work` as [`Session::on_cluster`] does, for reads that are allowed for administrators only.
    pub(crate) async fn on_cluster_as_admin<T>(
        &self,
        mut work: impl AsyncFnMut(&mut Cluster<'_>) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let work = async |name_server: &mut NameServer| {
            let keys = self.options_for(name_server.address()).cluster_keys;
            let mut cluster = Cluster::on(name_server.connection().await?);
            cluster.prove(&keys).await?;
            work(&mut cluster).await
        };
        let (_, done) = self.on_name_server(Effect::Reads, work).await?;
        Ok(done)
    }

    /// The form of confirmation for a command that removes many entries. A question on standard output would
    /// spoil a JSON document.
    pub(crate) fn confirm(&self) -> Confirm {
        match (self.yes, self.format) {
            (true, _) => Confirm::Assumed,
            (false, Format::Json | Format::Csv) => Confirm::AskOnStderr,
            (false, Format::Text | Format::Table) => Confirm::AskOnStdout,
        }
    }

    /// Prints a line on standard error if `-v` is given.
    pub(crate) fn note(&self, line: &str) {
        if self.verbose {
            output::error_line(line);
        }
    }

    /// Prints a line if `-v` is given. The original tools print such lines on standard output.
    fn say(&self, line: &str) -> io::Result<()> {
        match (self.verbose, self.format) {
            (false, _) => Ok(()),
            (true, Format::Text) if !self.is_output_taken => {
                output::line(line, &mut io::stdout().lock())
            }
            (true, _) => {
                output::error_line(line);
                Ok(())
            }
        }
    }
}

/// Warns once, however often a command connects.
fn warn_of_key(server: &NameServer) {
    static HAS_WARNED: std::sync::OnceLock<()> = std::sync::OnceLock::new();
    if server.is_key_refused() && HAS_WARNED.set(()).is_ok() {
        output::error_line(&format!(
            "warning: {} does not accept the given cluster key, which is outdated or belongs to another cluster",
            server.address()
        ));
    }
}

/// Reads the keys in a cluster key file.
fn read_keys(path: &Path) -> Result<Vec<Vec<u8>>, String> {
    let read = TextFile::new(path, Secrets::FILE_LEN_MAX).read_bytes();
    let (bytes, _) = read.map_err(|error| error.to_string())?;
    Secrets::parse(&bytes, proof::KEY_COUNT_MAX)
        .map(Secrets::into_all)
        .map_err(|error| format!("{} {error}", path.display()))
}
