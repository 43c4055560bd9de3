//! The object `Pyro.NameServer`: its methods that read. `changes` has the others.
//!
//! This module adds the behaviour of Pyro's methods to the service: the arguments that they take, and the results for each
//! family. It also adds the entry `Pyro.NameServer`, which every node answers for itself.

use hearth_storage::{Entry, Filter, Name, Revision, Tags};
use hearth_wire::uri::Location;
use hearth_wire::{Exception, Family, NamingErrorKind, Uri, Value};

use super::arguments::Arguments;
use super::listing::{Form, Later};
use super::object::Method;
use super::outcome::Outcome;
use super::python;
use super::results::int;
use super::waiting::Awaited;
use crate::pyro::Front;
use crate::service::{
    Caller, INLINE_LEN_MAX, NAME_SERVER, Peer, Reader, Selection, ServiceError, entry_len,
};

/// The name server as clients of one family see it.
pub(super) struct NameServer<'a> {
    pub family: Family,
    pub front: &'a Front,
    pub caller: &'a Caller,
}

impl NameServer<'_> {
    /// Runs a method with arguments that were bound to its signature.
    ///
    /// # Errors
    /// The exception that Pyro's name server raises.
    pub(super) async fn call(
        &self,
        method: Method,
        arguments: &mut Arguments,
    ) -> Result<Outcome, Exception> {
        if method.changes_names() {
            // The future of a write is large, and a connection that only does lookups never needs it.
            let change = Box::pin(self.carry_out(self.request(method, arguments)));
            return change.await.map(Outcome::Now);
        }
        let reader = self.front.service.reader(self.caller)?;
        let (selection, with_tags) = match method {
            Method::Lookup => return self.lookup(reader, arguments).await,
            // The name server counts itself.
            Method::Count => return Ok(Outcome::Now(int(reader.count().await? + 1))),
            Method::List if self.family == Family::Pyro4 => self.list_pyro4(arguments)?,
            Method::List => self.list_pyro5(arguments)?,
            Method::Yplookup => match self.yplookup(arguments)? {
                Some(filter) => (Selection::Filter(filter), arguments.flag(2, true)),
                None => return Ok(Outcome::Now(Value::Dict(Vec::new()))),
            },
            _ => return Ok(Outcome::Now(Value::None)),
        };
        self.listing(reader, selection, with_tags).await
    }

    async fn lookup(
        &self,
        reader: Reader<'_>,
        arguments: &mut Arguments,
    ) -> Result<Outcome, Exception> {
        let name = arguments.required(0);
        let with_tags = arguments.flag(1, false);
        let name = match name {
            Value::Str(name) => name,
            // No registry holds such a name.
            Value::SurrogateStr(points) => return Err(unknown_surrogate_name(&points)),
            other => {
                python::check_hashable(&other)?;
                return Err(Exception::type_error(format!(
                    "can only concatenate str (not \"{}\") to str",
                    other.type_name()
                )));
            }
        };
        let entry = if name == NAME_SERVER {
            if !with_tags {
                return Ok(Outcome::Now(Value::Uri(Box::new(self.own_uri()))));
            }
            self.own_entry().1
        } else {
            let (name, entry) = match reader.lookup(name).await {
                Ok(found) => found,
                Err(error) => return self.wait_if_unknown(reader, error, with_tags),
            };
            if entry_len(&entry) > INLINE_LEN_MAX {
                // The entry is read again when it is written, so that clients that wait for large answers hold no memory.
                drop(entry);
                return Box::pin(self.listing(reader, Selection::One(name), with_tags)).await;
            }
            entry
        };
        Ok(Outcome::Now(self.form(with_tags).looked_up(entry)?))
    }

    /// Returns the outcome of a lookup that has failed: under `--lookup-wait`, it waits for an unknown name.
    fn wait_if_unknown(
        &self,
        reader: Reader<'_>,
        error: ServiceError,
        with_tags: bool,
    ) -> Result<Outcome, Exception> {
        let timeout = self.front.config.clients.lookup_wait;
        match error {
            ServiceError::UnknownName(name) if !timeout.is_zero() => {
                let wait = reader.begin_wait(name, timeout)?;
                Ok(Awaited::Lookup(wait, self.form(with_tags)).into())
            }
            other => Err(other.into()),
        }
    }

    fn list_pyro4(&self, arguments: &mut Arguments) -> Result<(Selection, bool), Exception> {
        let filters = [0, 1, 2, 3].map(|index| arguments.or_none(index));
        let with_tags = arguments.flag(4, false);
        // Pyro4 counts every filter that is not None, empty filters included.
        if filters.iter().filter(|f| **f != Value::None).count() > 1 {
            return Err(Exception::value_error(
                "you can only filter on one thing at a time",
            ));
        }
        let [prefix, regex, metadata_all, metadata_any] = filters;
        let selection = if metadata_all.is_truthy() {
            Selection::Filter(self.all_tags(metadata_all)?)
        } else if metadata_any.is_truthy() {
            Selection::Filter(self.any_tags(metadata_any)?)
        } else {
            self.by_name(prefix, regex)?
        };
        Ok((selection, with_tags))
    }

    fn list_pyro5(&self, arguments: &mut Arguments) -> Result<(Selection, bool), Exception> {
        let prefix = arguments.or_none(0);
        let regex = arguments.or_none(1);
        let with_tags = arguments.flag(2, false);
        if prefix.is_truthy() && regex.is_truthy() {
            return Err(Exception::value_error(
                "you can only filter on one thing at a time",
            ));
        }
        Ok((self.by_name(prefix, regex)?, with_tags))
    }

    fn yplookup(&self, arguments: &mut Arguments) -> Result<Option<Filter>, Exception> {
        let meta_all = arguments.or_none(0);
        let meta_any = arguments.or_none(1);
        match (meta_all.is_truthy(), meta_any.is_truthy()) {
            (true, true) => Err(Exception::value_error(
                "you can't use meta_all or meta_any at the same time",
            )),
            (true, false) => self.all_tags(meta_all).map(Some),
            (false, true) => self.any_tags(meta_any).map(Some),
            (false, false) => Ok(None),
        }
    }

    /// Returns a selection by prefix or pattern. Without a filter, or with an empty one, it selects all
    /// entries.
    fn by_name(&self, prefix: Value, regex: Value) -> Result<Selection, Exception> {
        Ok(if prefix.is_truthy() {
            Selection::Filter(Filter::Prefix(self.prefixes(prefix)?))
        } else if regex.is_truthy() {
            Selection::Regex(pattern_text(regex)?)
        } else {
            Selection::Filter(Filter::All)
        })
    }

    /// Returns the prefixes of an argument that `str.startswith` accepts. Prefixes that no name can have are
    /// omitted.
    pub(super) fn prefixes(&self, prefix: Value) -> Result<Vec<String>, Exception> {
        match prefix {
            Value::Str(prefix) => Ok(vec![prefix]),
            Value::SurrogateStr(_) => Ok(Vec::new()),
            Value::Tuple(items) => {
                self.front
                    .service
                    .check_item_count("prefixes", items.len())?;
                let mut prefixes = Vec::with_capacity(items.len());
                for item in items {
                    match item {
                        Value::Str(prefix) => prefixes.push(prefix),
                        Value::SurrogateStr(_) => {}
                        other => {
                            return Err(Exception::type_error(format!(
                                "tuple for startswith must only contain str, not {}",
                                other.type_name()
                            )));
                        }
                    }
                }
                Ok(prefixes)
            }
            // A msgpack extension that Pyro4 does not decode arrives as a named tuple.
            Value::Object(object) if object.type_name == "ExtType" => self.prefixes(object.state),
            other => Err(Exception::type_error(format!(
                "startswith first arg must be str or a tuple of str, not {}",
                other.type_name()
            ))),
        }
    }

    fn all_tags(&self, tags: Value) -> Result<Filter, Exception> {
        let (tags, has_foreign) = self.filter_tags("metadata_all", tags)?;
        Ok(if has_foreign {
            Filter::TagsAny(Vec::new())
        } else {
            Filter::TagsAll(tags)
        })
    }

    fn any_tags(&self, tags: Value) -> Result<Filter, Exception> {
        let (tags, _) = self.filter_tags("metadata_any", tags)?;
        Ok(Filter::TagsAny(tags))
    }

    /// Returns the text tags of a filter, and true if it also has other tags, which no entry has.
    fn filter_tags(&self, parameter: &str, tags: Value) -> Result<(Vec<String>, bool), Exception> {
        if matches!(tags, Value::Str(_) | Value::SurrogateStr(_)) {
            return Err(text_for_tags(parameter));
        }
        let items = python::iterate(tags).map_err(|value| python::not_iterable(&value))?;
        self.front
            .service
            .check_item_count("metadata tags", items.len())?;
        let mut texts = Vec::with_capacity(items.len());
        let mut has_foreign = false;
        for item in items {
            python::check_hashable(&item)?;
            match item {
                Value::Str(tag) => texts.push(tag),
                _ => has_foreign = true,
            }
        }
        if !self.front.config.has_metadata {
            return Err(Exception::naming("DbmStorage doesn't support metadata"));
        }
        Ok((texts, has_foreign))
    }

    async fn listing(
        &self,
        reader: Reader<'_>,
        selection: Selection,
        with_tags: bool,
    ) -> Result<Outcome, Exception> {
        let listing = reader.list(selection, self.own_entry()).await?;
        let form = self.form(with_tags);
        Ok(match listing.make_if_cheap()? {
            Some(listed) => Outcome::Now(form.made(listed)?.into_value()),
            None => Outcome::Later(Later { listing, form }),
        })
    }

    fn form(&self, with_tags: bool) -> Form {
        Form {
            with_tags,
            family: self.family,
            ns_port: self.front.config.clients.ns_port,
        }
    }

    /// Returns the URI of the name server: at the floating address for a client that came by it, unless a NAT hides that.
    fn own_uri(&self) -> Uri {
        let (config, floating) = (&self.front.config, self.front.service.floating_address());
        match floating.filter(|_| self.caller.uses_floating() && config.nat_location.is_none()) {
            Some(it) => Uri::object(NAME_SERVER, Location::tcp(it.ip().to_string(), it.port())),
            None => self
                .own_uri_for_ipv4()
                .unwrap_or_else(|| config.ns_uri.clone()),
        }
    }

    /// Returns the URI of a node on `::` for a client that comes by IPv4. Its machine may have no IPv6, or forward only IPv4 to
    /// the node's container.
    fn own_uri_for_ipv4(&self) -> Option<Uri> {
        let Some(Location::Tcp { host, port }) = &self.front.config.ns_uri.location else {
            return None;
        };
        let is_ipv4 =
            matches!(self.caller.peer(), Peer::Tcp(it) if it.ip().to_canonical().is_ipv4());
        let port = u16::try_from(*port)
            .ok()
            .filter(|_| host == "::" && is_ipv4)?;
        Some(Uri::object(
            NAME_SERVER,
            Location::tcp("0.0.0.0".to_owned(), port),
        ))
    }

    /// Returns this node's entry for itself, as clients of this family expect it.
    pub(super) fn own_entry(&self) -> (Name, Entry) {
        let class = match self.family {
            Family::Pyro4 => "class:Pyro4.naming.NameServer",
            Family::Pyro5 => "class:Pyro5.nameserver.NameServer",
        };
        let entry = Entry {
            uri: self.own_uri().to_string(),
            tags: Tags::from_iter(self.front.config.has_metadata.then(|| class.to_owned())),
            revision: Revision::default(),
            created: Revision::default(),
            owner: None,
        };
        (NAME_SERVER.to_owned(), entry)
    }
}

/// Returns the text of an argument that `re.compile` accepts.
pub(super) fn pattern_text(regex: Value) -> Result<String, Exception> {
    match regex {
        Value::Str(pattern) => Ok(pattern),
        Value::SurrogateStr(points) => Err(python::surrogates_not_allowed(points)),
        Value::Bytes(_) => Err(Exception::type_error(
            "cannot use a bytes pattern on a string-like object",
        )),
        other => {
            python::check_hashable(&other)?;
            Err(Exception::type_error(
                "first argument must be string or compiled pattern",
            ))
        }
    }
}

pub(super) fn text_for_tags(parameter: &str) -> Exception {
    Exception::type_error(format!(
        "{parameter} should not be a str, but another iterable (set, list, etc)"
    ))
}

fn unknown_surrogate_name(points: &[u32]) -> Exception {
    let text = NamingErrorKind::UnknownName.prefix().chars().map(u32::from);
    let mut exception = Exception::naming("");
    exception.args = vec![Value::SurrogateStr(
        text.chain(points.iter().copied()).collect(),
    )];
    exception
}
