//! The calls of clients: how many of each kind there were, how they ended, and how long they took.

use std::collections::BTreeMap;
use std::time::Duration;

use hearth_settings::values::SERIALIZERS;
use hearth_storage::{Durations, Histogram};
use hearth_wire::{Dialect, Exception, ExceptionClass, NamingErrorKind, PyroClass};
use parking_lot::Mutex;

use super::counts::{Count, Label, label};

label! {
    /// The method that a client calls.
    CallKind {
        Lookup = "lookup",
        Register = "register",
        Remove = "remove",
        SetMetadata = "set_metadata",
        List = "list",
        Yplookup = "yplookup",
        Count = "count",
        Ping = "ping",
        GetMetadata = "get_metadata",
        /// Several calls in one message.
        Batch = "batch",
        /// Any method of `Hearth.Cluster`.
        Cluster = "cluster",
        /// Any method of `Hearth.Registry`.
        Registry = "registry",
        /// Anything else, whether it exists or not.
        Other = "other",
    }
}

label! {
    /// Calls whose durations are counted together.
    CallGroup {
        Lookup = "lookup",
        List = "list",
        Change = "change",
        Batch = "batch",
        Other = "other",
    }
}

label! {
    /// The end of a call.
    CallResult {
        Ok = "ok",
        /// The call itself was at fault, such as a lookup of an unknown name.
        Error = "error",
        Denied = "denied",
        /// The node could not serve it, such as without a majority or with a full disk.
        Unavailable = "unavailable",
    }
}

impl CallKind {
    /// Returns the kind of a call of `method` of `object`.
    pub(crate) fn of(object: &str, method: &str) -> Self {
        match (object, method) {
            ("Pyro.NameServer", "lookup") => Self::Lookup,
            ("Pyro.NameServer", "register") => Self::Register,
            ("Pyro.NameServer", "remove") => Self::Remove,
            ("Pyro.NameServer", "set_metadata") => Self::SetMetadata,
            ("Pyro.NameServer", "list") => Self::List,
            ("Pyro.NameServer", "yplookup") => Self::Yplookup,
            ("Pyro.NameServer", "count") => Self::Count,
            ("Pyro.NameServer" | "Pyro.Daemon", "ping") => Self::Ping,
            ("Pyro.Daemon", "get_metadata") => Self::GetMetadata,
            ("Hearth.Cluster", _) => Self::Cluster,
            ("Hearth.Registry", _) => Self::Registry,
            _ => Self::Other,
        }
    }

    fn group(self) -> CallGroup {
        match self {
            Self::Lookup | Self::Count | Self::Ping | Self::GetMetadata => CallGroup::Lookup,
            Self::List | Self::Yplookup => CallGroup::List,
            Self::Register | Self::Remove | Self::SetMetadata => CallGroup::Change,
            Self::Batch => CallGroup::Batch,
            Self::Cluster | Self::Registry | Self::Other => CallGroup::Other,
        }
    }
}

impl CallResult {
    /// Returns the result of a call that raised `exception`. Allocates nothing: programs that wait for a name look it
    /// up again and again.
    pub(crate) fn of(exception: &Exception) -> Self {
        use NamingErrorKind as Kind;
        let ExceptionClass::Pyro(PyroClass::NamingError) = exception.class else {
            return Self::Error;
        };
        let text = exception.args.first().and_then(|text| text.as_str());
        match text.and_then(NamingErrorKind::of_text) {
            Some(Kind::Denied) => Self::Denied,
            Some(
                Kind::NoQuorum | Kind::CannotAnswer | Kind::NothingChanged | Kind::OutcomeUnknown,
            ) => Self::Unavailable,
            _ => Self::Error,
        }
    }

    fn of_status(status: u16) -> Self {
        match status {
            0..=399 => Self::Ok,
            401 | 403 => Self::Denied,
            503 => Self::Unavailable,
            _ => Self::Error,
        }
    }
}

const PROTOCOLS: [&str; 2] = ["pyro4", "pyro5"];

/// Counts calls.
#[derive(Debug)]
pub(crate) struct Calls {
    /// By kind, protocol, serializer and result; see [`place`].
    counts: Box<[Count]>,
    durations: [Durations; CallGroup::TEXTS.len()],
    /// Requests over HTTP by route and result. Routes are few and fixed.
    http: Mutex<BTreeMap<(&'static str, CallResult), u64>>,
}

/// A number of calls, with the labels method, protocol, serializer and result.
pub(super) type LabelledCount = ([(&'static str, &'static str); 4], u64);

impl Default for Calls {
    fn default() -> Self {
        let count = CallKind::TEXTS.len() * DIALECT_COUNT * CallResult::TEXTS.len();
        Self {
            counts: (0..count).map(|_| Count::default()).collect(),
            durations: Default::default(),
            http: Mutex::default(),
        }
    }
}

const DIALECT_COUNT: usize = PROTOCOLS.len() * SERIALIZERS.len();

/// Returns the index of a count in [`Calls::counts`].
fn place(kind: usize, protocol: usize, serializer: usize, result: usize) -> usize {
    let dialect = protocol * SERIALIZERS.len() + serializer;
    (kind * DIALECT_COUNT + dialect) * CallResult::TEXTS.len() + result
}

/// Returns the labels of the count at this index, the reverse of [`place`].
fn labels_at(index: usize) -> [(&'static str, &'static str); 4] {
    let (index, result) = (
        index / CallResult::TEXTS.len(),
        index % CallResult::TEXTS.len(),
    );
    let (kind, dialect) = (index / DIALECT_COUNT, index % DIALECT_COUNT);
    labels([
        CallKind::TEXTS[kind],
        PROTOCOLS[dialect / SERIALIZERS.len()],
        SERIALIZERS[dialect % SERIALIZERS.len()].name(),
        CallResult::TEXTS[result],
    ])
}

fn labels(values: [&'static str; 4]) -> [(&'static str, &'static str); 4] {
    let [method, protocol, serializer, result] = values;
    [
        ("method", method),
        ("protocol", protocol),
        ("serializer", serializer),
        ("result", result),
    ]
}

impl Calls {
    /// Counts a call. The hot path: three additions.
    pub(crate) fn add(
        &self,
        kind: CallKind,
        dialect: Dialect,
        result: CallResult,
        duration: Duration,
    ) {
        let (protocol, serializer) = (dialect.family as usize, dialect.serializer as usize);
        self.counts[place(kind.index(), protocol, serializer, result.index())].add();
        self.durations[kind.group().index()].add(duration);
    }

    /// Counts a request over HTTP.
    pub(super) fn add_http(&self, route: &'static str, status: u16) {
        let key = (route, CallResult::of_status(status));
        *self.http.lock().entry(key).or_default() += 1;
    }

    /// Returns the counts that are not zero: most combinations of labels never occur.
    pub(super) fn counts(&self) -> Vec<LabelledCount> {
        let mut found = Vec::new();
        for (index, count) in self.counts.iter().enumerate() {
            let count = count.get();
            if count > 0 {
                found.push((labels_at(index), count));
            }
        }
        for (&(route, result), &count) in self.http.lock().iter() {
            let result = CallResult::TEXTS[result.index()];
            found.push((labels([route, "http", "json", result]), count));
        }
        found
    }

    /// Returns the durations of each group.
    pub(super) fn durations(&self) -> impl Iterator<Item = (&'static str, Histogram)> {
        let groups = CallGroup::TEXTS.iter().copied();
        groups.zip(self.durations.iter().map(Durations::histogram))
    }
}

#[cfg(test)]
mod tests {
    use hearth_wire::Family;

    use super::*;

    #[test]
    fn each_combination_of_labels_has_a_count_of_its_own() {
        let calls = Calls::default();
        let mut expected = Vec::new();
        for (family, protocol) in [(Family::Pyro4, "pyro4"), (Family::Pyro5, "pyro5")] {
            for serializer in SERIALIZERS {
                let dialect = Dialect::new(family, serializer);
                for result in [CallResult::Ok, CallResult::Unavailable] {
                    calls.add(CallKind::Lookup, dialect, result, Duration::ZERO);
                    calls.add(CallKind::Other, dialect, result, Duration::ZERO);
                    calls.add(CallKind::Other, dialect, result, Duration::ZERO);
                    let result = CallResult::TEXTS[result.index()];
                    expected.push((protocol, serializer.name(), result));
                }
            }
        }
        let counts = calls.counts();
        assert_eq!(counts.len(), 2 * expected.len());
        for (protocol, serializer, result) in expected {
            for (method, count) in [("lookup", 1), ("other", 2)] {
                let labels = labels([method, protocol, serializer, result]);
                assert!(counts.contains(&(labels, count)), "{labels:?}: {counts:?}");
            }
        }
    }

    #[test]
    fn results_tell_who_is_to_look() {
        let result = |text: &str| CallResult::of(&Exception::naming(text));
        assert_eq!(result("unknown name: x"), CallResult::Error);
        assert_eq!(result("denied: reading names"), CallResult::Denied);
        assert_eq!(result("no quorum: x"), CallResult::Unavailable);
        let other = Exception::value_error("denied: x");
        assert_eq!(CallResult::of(&other), CallResult::Error);
        for (status, result) in [
            (200, CallResult::Ok),
            (304, CallResult::Ok),
            (403, CallResult::Denied),
            (404, CallResult::Error),
            (503, CallResult::Unavailable),
        ] {
            assert_eq!(CallResult::of_status(status), result, "{status}");
        }
    }

    #[test]
    fn a_method_that_does_not_exist_is_another_one() {
        assert_eq!(CallKind::of("Pyro.NameServer", "lookup"), CallKind::Lookup);
        assert_eq!(CallKind::of("Pyro.NameServer", "a\"b"), CallKind::Other);
        assert_eq!(CallKind::of("Hearth.Cluster", "remove"), CallKind::Cluster);
    }
}
