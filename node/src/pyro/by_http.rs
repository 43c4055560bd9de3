//! The calls of the HTTP server. They follow the same rules as those of Pyro clients: rights, owners, limits on
//! registrations, and the promise of `--reads`.
//!
//! An HTTP client is recognised as a Pyro client is. Its bearer token counts as the HMAC key.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use hearth_storage::{Answer, Entry, IfTaken, Name, Query, Tags};
use hearth_wire::access::Ask;
use hearth_wire::{Exception, Family, NamingErrorKind, Value};

use super::Front;
use super::caller::Caller;
use super::cluster;
use super::listing::{store_failure, unexpected, unknown_name};
use super::nameserver::{NameServer, Plan, int};
use super::object::{Method, NAME_SERVER, Object};
use super::socket::Peer;
use crate::config::ReadMode;
use crate::service::audit::Deed;

/// The client of an HTTP request.
#[derive(Debug)]
pub(crate) struct HttpCaller {
    address: IpAddr,
    caller: Caller,
    /// The name in its certificate, or the right that it comes with, for the audit log.
    who: Option<String>,
}

/// The reason why a client may make no request at all.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Unwelcome {
    /// It must prove who it is.
    Unproved,
    /// Its address makes too many requests.
    TooOften(String),
}

/// A registration over HTTP.
#[derive(Debug)]
pub(crate) struct NewEntry {
    pub(crate) name: Name,
    pub(crate) uri: String,
    pub(crate) tags: Tags,
    pub(crate) if_taken: IfTaken,
}

impl HttpCaller {
    /// Returns the address from which the client comes.
    pub(crate) fn address(&self) -> IpAddr {
        self.address
    }
}

impl Front {
    /// Recognises the client of a request from `address`. `names` are those in its certificate, and `has_token` tells
    /// that it has sent the right bearer token. Counts the request.
    ///
    /// # Errors
    /// [`Unwelcome`] if its address makes too many requests, and if this server has an HMAC key and the client proves
    /// nothing. Pyro clients without the key are refused, too. Access rules (`--access`) decide instead if there are
    /// any.
    pub(crate) fn http_caller(
        &self,
        address: SocketAddr,
        names: &[String],
        has_token: bool,
    ) -> Result<HttpCaller, Unwelcome> {
        let (peer, clients) = (Peer::Tcp(address), &self.config.clients);
        if let Some(calls) = &self.calls {
            calls.admit(peer, 1).map_err(Unwelcome::TooOften)?;
        }
        let needs_proof = clients.hmac_key.is_some() && clients.access_file.is_none();
        if needs_proof && !has_token && names.is_empty() {
            return Err(Unwelcome::Unproved);
        }
        let mut caller = Caller::new(peer, has_token);
        caller.show_certificate(names.to_vec());
        let who = match names.first() {
            Some(name) => Some(format!("cert:{name}")),
            None => has_token.then(|| "token".to_owned()),
        };
        Ok(HttpCaller {
            address: address.ip(),
            caller,
            who,
        })
    }

    /// Logs a wrong bearer token.
    pub(crate) fn note_wrong_token(&self, address: SocketAddr) {
        self.drops.note_denial(&address, "HTTP token", None);
    }

    /// Checks that the client may read names.
    ///
    /// # Errors
    /// `NamingError` that begins with `denied: `.
    pub(crate) fn admit_reader(&self, caller: &HttpCaller) -> Result<(), Exception> {
        self.admit(&caller.caller, Ask::Read).map(drop)
    }

    /// Returns once the client may be shown the state that this node has applied.
    ///
    /// # Errors
    /// `NamingError` that begins with `denied: `, `no quorum: ` or `cannot answer: `.
    pub(crate) async fn read_point(&self, caller: &HttpCaller) -> Result<(), Exception> {
        self.admit_reader(caller)?;
        self.reads.admit(&self.replica).await
    }

    /// Returns the entry of a name, for a client that [`Self::read_point`] has admitted. `Pyro.NameServer`, which each node
    /// answers for itself, has none.
    ///
    /// # Errors
    /// `NamingError` that begins with `unknown name: `, or says that the store cannot answer.
    pub(crate) fn entry(&self, name: &str) -> Result<Entry, Exception> {
        self.applied_entry(name)?.ok_or_else(|| unknown_name(name))
    }

    fn applied_entry(&self, name: &str) -> Result<Option<Entry>, Exception> {
        let answer = self.replica.answer(&Query::Lookup(name.to_owned()));
        match answer.map_err(store_failure)? {
            Answer::Entry(entry) => Ok(entry),
            other => Err(unexpected(&other)),
        }
    }

    /// Registers a name as Pyro's `register` does, and returns its entry.
    ///
    /// # Errors
    /// The exception that a Pyro client would get.
    pub(crate) async fn register_by_http(
        &self,
        caller: &HttpCaller,
        new: NewEntry,
    ) -> Result<Entry, Exception> {
        let is_noted = self.audit.is_on();
        let noted = is_noted.then(|| (new.name.clone(), new.uri.clone(), new.tags.clone()));
        let registered = self.register_entry(caller, new).await;
        if let Some((name, uri, tags)) = &noted {
            let entry = Some((uri.as_str(), tags));
            self.note_deed(caller, "register", name, entry, &registered);
        }
        registered
    }

    async fn register_entry(&self, caller: &HttpCaller, new: NewEntry) -> Result<Entry, Exception> {
        if new.name == NAME_SERVER {
            return Err(Exception::naming_of(NamingErrorKind::NameTaken, new.name));
        }
        let name_server = self.name_server_for(caller);
        let tags = new.tags.into_iter().map(Value::Str).collect();
        let arguments = vec![
            Value::Str(new.name.clone()),
            Value::Str(new.uri),
            Value::Bool(new.if_taken == IfTaken::Refuse),
            Value::List(tags),
        ];
        let mut arguments = Method::Register.signature(Family::Pyro5).bind(
            Object::NameServer.class(Family::Pyro5),
            Value::Tuple(arguments),
            Value::Dict(Vec::new()),
        )?;
        let plan = name_server.plan(Method::Register, &mut arguments)?;
        name_server.carry_out(plan).await?;
        // The registration is applied here. Nothing but another client can have removed it since.
        self.applied_entry(&new.name)?.ok_or_else(|| {
            let reason = "the name was registered, and another client has removed it since";
            Exception::naming_of(NamingErrorKind::Refused, reason)
        })
    }

    /// Removes one name, also the empty one.
    ///
    /// # Errors
    /// The exception that a Pyro client would get; `unknown name: ` if there is no such name.
    pub(crate) async fn remove_by_http(
        &self,
        caller: &HttpCaller,
        name: &str,
    ) -> Result<(), Exception> {
        let removed = self.remove_entry(caller, name).await;
        self.note_deed(caller, "remove", name, None, &removed);
        removed
    }

    async fn remove_entry(&self, caller: &HttpCaller, name: &str) -> Result<(), Exception> {
        let name_server = self.name_server_for(caller);
        let (command, then) = name_server.removal_of(name.to_owned())?;
        if name == NAME_SERVER {
            return Err(unknown_name(name));
        }
        let removed = name_server.carry_out(Plan::Change(command, then)).await?;
        if removed == int(0) {
            return Err(unknown_name(name));
        }
        Ok(())
    }

    fn name_server_for<'a>(&'a self, caller: &'a HttpCaller) -> NameServer<'a> {
        NameServer {
            family: Family::Pyro5,
            front: self,
            caller: &caller.caller,
        }
    }

    fn note_deed<T>(
        &self,
        caller: &HttpCaller,
        action: &'static str,
        name: &str,
        entry: Option<(&str, &Tags)>,
        result: &Result<T, Exception>,
    ) {
        if !self.audit.is_on() {
            return;
        }
        let error = result.as_ref().err().map(Exception::text);
        self.audit.note(&Deed {
            peer: &caller.caller.peer(),
            who: caller.who.as_deref(),
            via: "http",
            action,
            name: Some(name),
            uri: entry.map(|(uri, _)| uri),
            tags: entry.map(|(_, tags)| tags),
            result: error.as_deref().unwrap_or("ok"),
        });
    }

    /// Returns the result of `status()` of `Hearth.Cluster`, and that of `health()` as its item `health`.
    ///
    /// # Errors
    /// `NamingError` once the node stops.
    pub(crate) async fn cluster_report(&self) -> Result<Value, Exception> {
        cluster::report(self).await
    }

    /// Returns the consistency of reads.
    pub(crate) fn read_mode(&self) -> ReadMode {
        self.config.clients.reads
    }

    /// Returns the maximum length of a name, its URI and its tags together, in bytes.
    pub(crate) fn registration_len_max(&self) -> usize {
        self.config.clients.registration_len_max
    }

    /// Returns the longest time between the start of a shutdown and the end of the last connection.
    pub(crate) fn drain_timeout(&self) -> Duration {
        self.config.drain_timeout
    }
}
