//! The decision whether a client may make a request, and the refusal.

use std::sync::LazyLock;

use hearth_admin::access::{Access, Ask, Decision, Identity, Who};
use ipnet::IpNet;
use tokio::sync::watch;

use super::door::Door;
use crate::config::{ClientConfig, NodeConfig};
use crate::logging::drops::DropLog;
use crate::metrics::Metrics;
use crate::service::{Caller, Rate, Service, ServiceError, Via};

/// The part of a call's names that the access rules open to a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::service) enum Reach {
    Nothing,
    /// Names that are free or belong to this owner.
    Own(String),
    All,
}

/// The decisions that need no replica, so that they also hold while a node starts.
#[derive(Debug)]
pub(crate) struct Gate {
    clients: ClientConfig,
    has_cluster_key: bool,
    pub(in crate::service) door: watch::Sender<Door>,
    /// The limit on calls per second.
    calls: Option<Rate>,
    pub(in crate::service) denials: DropLog,
    metrics: Metrics,
}

impl Gate {
    pub(in crate::service) fn new(
        clients: ClientConfig,
        has_cluster_key: bool,
        metrics: Metrics,
    ) -> Self {
        let calls = clients.calls_per_second_max;
        Self {
            calls: calls.map(|count| Rate::new(count, "calls", "--limit-calls")),
            denials: DropLog::default(),
            door: watch::Sender::default(),
            has_cluster_key,
            clients,
            metrics,
        }
    }

    /// Creates the gate of a node that has no service yet.
    pub(crate) fn before_the_start(config: &NodeConfig) -> Self {
        let mut clients = config.clients.clone();
        clients.hmac_key.take_if(|key| key.is_empty());
        let metrics = Metrics::new();
        let _ = metrics.certificates.set(config.certificates());
        let peers = config.cluster.peers.as_ref();
        let has_cluster_key = peers.is_some_and(|peers| !peers.keys.is_empty());
        Self::new(clients, has_cluster_key, metrics)
    }

    /// Returns the metrics of a node that has no service yet.
    ///
    /// # Errors
    /// [`ServiceError::Denied`] if `caller` may not read.
    pub(crate) fn scrape_before_the_start(&self, caller: &Caller) -> Result<String, ServiceError> {
        if !self.verdict(caller, Ask::Read).0 {
            return Err(self.refusal(caller, Ask::Read));
        }
        Ok(self.metrics.scrape_before_the_start())
    }

    /// Returns the proxies that may say for which client they ask.
    pub(crate) fn trusted_proxies(&self) -> &[IpNet] {
        self.clients.access.trusted_proxies()
    }

    /// Admits `count` requests of a client, before anything else about them is looked at.
    ///
    /// # Errors
    /// [`ServiceError::TooMany`] if its address exceeds `--limit-calls`. [`ServiceError::Unproved`] if this server has an
    /// HMAC key and the client is not [welcome](Self::is_welcome).
    pub(crate) fn admit(&self, caller: &Caller, count: usize) -> Result<(), ServiceError> {
        if let Some(calls) = &self.calls {
            calls.admit(caller.peer(), count).map_err(|text| {
                self.metrics.limited_calls.add();
                ServiceError::TooMany(text)
            })?;
        }
        if !self.is_welcome(caller) {
            return Err(needs_key(caller));
        }
        Ok(())
    }

    /// Returns true if this server listens to `caller` at all. With an HMAC key, that takes the key, the token, a
    /// certificate, or a rule with `without_key`.
    pub(crate) fn is_welcome(&self, caller: &Caller) -> bool {
        let (clients, identity) = (&self.clients, caller.identity());
        clients.hmac_key.is_none()
            || identity.has_proof()
            || self.with_rules(caller, |it| it.admits_without_key(identity))
    }

    /// Admits a change by a client that could have sent this server's token. Without rules and without an HMAC key, the
    /// token is all that protects names there.
    ///
    /// # Errors
    /// [`ServiceError::Unproved`] if the client needs the token and has not sent it.
    pub(crate) fn admit_by_token(&self, caller: &Caller) -> Result<(), ServiceError> {
        let clients = &self.clients;
        let is_needed = clients.hmac_key.is_none() && clients.access.with(Access::is_built_in);
        if is_needed && !caller.identity().has_key {
            self.denials
                .note_denial(&caller.peer(), "HTTP change without the token", None);
            let reason =
                "changes over HTTP need the bearer token of this server (--http-token-file)";
            return Err(ServiceError::Unproved(reason));
        }
        Ok(())
    }

    /// Returns the error for a wrong bearer token, whatever the client may do without one, and logs it.
    pub(crate) fn refuse_token(&self, caller: &Caller) -> ServiceError {
        self.denials.note_denial(&caller.peer(), "HTTP token", None);
        ServiceError::Unproved("invalid bearer token (see --http-token-file)")
    }

    /// Refuses a client without the cluster key while this node lacks a protection of its cluster, or may lack one.
    fn pass_door(&self, caller: &Caller, ask: Ask<'_>) -> Result<(), ServiceError> {
        let passed = self.door.borrow().pass(ask);
        passed.or_else(|error| caller.identity().has_cluster_key.then_some(()).ok_or(error))
    }

    /// Calls `decide` with the rules for the protocol of `caller`.
    fn with_rules<T>(&self, caller: &Caller, decide: impl FnOnce(&Access) -> T) -> T {
        static WITH_CLUSTER_KEY: LazyLock<Access> = LazyLock::new(Access::with_cluster_key);
        self.clients.access.with(|access| match caller.via() {
            _ if self.has_cluster_key && access.is_built_in() => decide(&WITH_CLUSTER_KEY),
            Via::Pyro4 | Via::Pyro5 => decide(access),
            Via::Http => decide(access.for_http()),
        })
    }

    /// Decides a call by the rules and by this server's demand for its HMAC key.
    fn decide<'a>(&self, access: &'a Access, caller: &Identity, ask: Ask<'_>) -> Decision<'a> {
        match self.clients.hmac_key {
            Some(_) => access.decide_keyed(caller, ask),
            None => access.decide(caller, ask),
        }
    }

    /// Returns true if `caller` has no proof that this server demands, and would be allowed the call with its key.
    fn lacks_only_key(&self, caller: &Caller, ask: Ask<'_>) -> bool {
        let (clients, mut identity) = (&self.clients, caller.identity().clone());
        let lacks_proof = clients.hmac_key.is_some() && !identity.has_proof();
        identity.has_key = true;
        lacks_proof && self.with_rules(caller, |it| it.decide(&identity, ask).is_allowed)
    }

    /// Returns whether the access rules allow a call, and whether for the caller's own names only.
    fn verdict(&self, caller: &Caller, ask: Ask<'_>) -> (bool, bool) {
        if self.pass_door(caller, ask).is_err() {
            return (false, false);
        }
        self.with_rules(caller, |access| {
            let own = self.decide(access, caller.identity(), ask);
            let Some(connected) = caller.as_connected() else {
                return (own.is_allowed, own.is_for_own);
            };
            if access.forbids_an_address_before(&own, ask) {
                return (false, false);
            }
            // Any client can say that it forwards, which must not free it from a rule against its address.
            let other = self.decide(access, &connected, ask);
            let is_for_own = own.is_for_own || other.is_for_own;
            let can_own = connected
                .certificate_names
                .iter()
                .any(|name| !name.is_empty());
            (
                own.is_allowed && other.is_allowed && (can_own || !is_for_own),
                is_for_own,
            )
        })
    }

    /// Returns the error for a call that the rules do not allow, and logs the denial.
    fn refusal(&self, caller: &Caller, ask: Ask<'_>) -> ServiceError {
        if let Err(closed) = self.pass_door(caller, ask) {
            return closed;
        }
        let denied = self.refuse(caller, ask, "do not allow it");
        match self.lacks_only_key(caller, ask) {
            true => needs_key(caller),
            false => denied,
        }
    }

    fn refuse(&self, caller: &Caller, ask: Ask<'_>, verdict: &str) -> ServiceError {
        let (what, name) = match ask {
            Ask::Read => ("reading names", None),
            Ask::Write(name) => ("changing the name", Some(name)),
            Ask::WriteAll(prefix) => ("removing all names with the prefix", Some(prefix)),
            Ask::Admin => ("administration", None),
        };
        self.deny(caller, what, name, verdict)
    }

    pub(in crate::service) fn deny(
        &self,
        caller: &Caller,
        what: &str,
        name: Option<&str>,
        verdict: &str,
    ) -> ServiceError {
        self.denials.note_denial(&caller.peer(), what, name);
        let quoted = name.map(|name| format!(" '{}'", beginning(name)));
        let doubt = caller
            .doubt()
            .map(|why| format!("; its address gives no right and owns no name, because {why}"));
        ServiceError::Denied(format!(
            "{what}{} from {}; the access rules of this name server (--access) {verdict}{}",
            quoted.unwrap_or_default(),
            caller.origin(),
            doubt.unwrap_or_default()
        ))
    }
}

impl Service {
    /// Returns the names that the access rules let `caller` read or change by a call.
    pub(in crate::service) fn reach(&self, caller: &Caller, ask: Ask<'_>) -> Reach {
        match (self.gate.verdict(caller, ask), ask) {
            ((false, _), _) => Reach::Nothing,
            ((true, false), _) => Reach::All,
            ((true, true), Ask::Write(name)) => Reach::Own(self.owner_for(caller, name)),
            ((true, true), _) => Reach::Own(self.owner(caller).text),
        }
    }

    /// Checks that `caller` may read or change names. Returns an owner if it may change only names that are free or
    /// belong to this one.
    ///
    /// # Errors
    /// [`ServiceError::Denied`], or [`ServiceError::Unproved`] if the key would help. The denial is logged.
    pub(in crate::service) fn permit(
        &self,
        caller: &Caller,
        ask: Ask<'_>,
    ) -> Result<Option<String>, ServiceError> {
        match self.reach(caller, ask) {
            Reach::Nothing => Err(self.gate.refusal(caller, ask)),
            Reach::Own(owner) => Ok(Some(owner)),
            Reach::All => Ok(None),
        }
    }

    /// Checks that `caller` may change any name at all that starts with `prefix`, for a removal by `pattern`.
    pub(in crate::service) fn permit_some(
        &self,
        caller: &Caller,
        prefix: &str,
        pattern: &str,
    ) -> Result<(), ServiceError> {
        self.gate.pass_door(caller, Ask::WriteAll(prefix))?;
        let allows_some = |access: &Access| {
            let mut names = access.samples(prefix);
            names.any(|name| {
                self.gate
                    .decide(access, caller.identity(), Ask::Write(name))
                    .is_allowed
            })
        };
        if self.gate.with_rules(caller, allows_some) {
            return Ok(());
        }
        let what = "removing the names that match";
        Err(self
            .gate
            .deny(caller, what, Some(pattern), "do not allow it"))
    }

    /// Checks that there is any name that `caller` may change. `what` and `subject` describe the call.
    pub(in crate::service) fn permit_any_change(
        &self,
        caller: &Caller,
        what: &str,
        subject: Option<&str>,
    ) -> Result<(), ServiceError> {
        let gate = &self.gate;
        gate.pass_door(caller, Ask::WriteAll(""))?;
        let samples = |access: &Access| access.samples("").map(str::to_owned).collect();
        let samples: Vec<String> = gate.with_rules(caller, samples);
        let mut asks = samples.iter().map(|name| Ask::Write(name));
        if asks.clone().any(|ask| gate.verdict(caller, ask).0) {
            return Ok(());
        }
        let denied = gate.deny(caller, what, subject, "let this client change no name");
        Err(match asks.any(|ask| gate.lacks_only_key(caller, ask)) {
            true => needs_key(caller),
            false => denied,
        })
    }

    pub(in crate::service) fn may_read(&self, caller: &Caller) -> bool {
        self.reach(caller, Ask::Read) == Reach::All
    }

    /// Returns the error for a change of a name that is not the client's own, and logs the denial.
    pub(in crate::service) fn refuse_foreign(&self, caller: &Caller, name: &str) -> ServiceError {
        let verdict = "let this client change only names that it registered itself";
        self.gate.refuse(caller, Ask::Write(name), verdict)
    }

    /// Checks that `caller` may administer the cluster, and returns the group that allows it. `call` is for the log,
    /// `what` for the client.
    ///
    /// # Errors
    /// [`ServiceError::Denied`]. The denial is logged.
    pub(in crate::service) fn permit_administrator(
        &self,
        caller: &Caller,
        call: &str,
        what: &str,
    ) -> Result<Who, ServiceError> {
        let right = self.gate.with_rules(caller, |access| {
            let decision = self.gate.decide(access, caller.identity(), Ask::Admin);
            let (_, who) = decision.by.filter(|_| decision.is_allowed)?;
            Some(who.clone())
        });
        if right.is_some() {
            self.gate.pass_door(caller, Ask::Admin)?;
        }
        right.ok_or_else(|| {
            self.gate.denials.note_denial(&caller.peer(), call, None);
            if self.gate.lacks_only_key(caller, Ask::Admin) {
                return needs_key(caller);
            }
            let ways = if self.config.clients.access_file.is_some() {
                "the right admin by the access rules of this name server (--access)"
            } else if self.gate.has_cluster_key {
                "proof of the cluster key (nsctl --cluster-key-file FILE, or challenge() and authorize())"
            } else {
                "a connection to localhost on the node's own machine (if it has no -n, or -n 0.0.0.0), or the HMAC key"
            };
            ServiceError::Denied(format!("{what} requires {ways}"))
        })
    }
}

/// Returns the error for a client of a server with an HMAC key that has proved nothing.
fn needs_key(caller: &Caller) -> ServiceError {
    if caller.doubt().is_some() {
        return ServiceError::Unproved(
            "this server has an HMAC key, so this request needs a bearer token (--http-token-file); it was forwarded, and \
             gets no right by its address unless a proxy of --http-trusted-proxy gives that",
        );
    }
    ServiceError::Unproved(
        "this server has an HMAC key, so this request needs that key (Pyro4), a bearer token (HTTP, --http-token-file), \
         a client certificate, or an access rule with without_key = true",
    )
}

/// Returns the beginning of a text from a client, which may be long, for the client itself.
fn beginning(text: &str) -> String {
    text.chars().take(100).collect()
}
