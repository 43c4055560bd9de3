//! The rules between settings: values that several settings decide together, and the mistakes that only show when
//! they are seen together.

use hearth_wire::Limits;

use super::sources::Sources;
use super::table::*;
use super::values::{Bind, HealthCheck, Nat};
use super::{cluster, tls};

/// Maximum length of a client's message in bytes, whatever `max-message-size` says: its content must fit into one
/// command.
pub const MESSAGE_LEN_MAX: usize = 64 << 20;

/// Maximum number of values in a client's message. No call of a name server needs more.
pub const VALUE_COUNT_MAX: usize = 300_000;

/// Maximum depth of nested values in a client's message.
const DEPTH_MAX: usize = 200;

impl Sources {
    /// Records the mistakes between settings that a start would find without its machine and its files.
    pub fn check_without_host(&mut self) {
        self.nat();
        tls::clients(self);
        self.message_limits();
        self.registration_len_max();
        let has_peers = cluster::membership(self).is_some();
        if has_peers {
            tls::peers(self);
        }
        self.election_timeout();
        self.health_check();
        self.check_floating(has_peers);
    }

    /// Returns the kind of health checks.
    pub fn health_check(&mut self) -> Option<HealthCheck> {
        let check = self.get(&HEALTH_CHECK);
        let interval = self
            .is_given(&HEALTH_INTERVAL)
            .then(|| self.origin(&HEALTH_INTERVAL));
        let timeout = self
            .is_given(&HEALTH_TIMEOUT)
            .then(|| self.origin(&HEALTH_TIMEOUT));
        for origin in interval
            .into_iter()
            .chain(timeout)
            .filter(|_| check.is_none())
        {
            self.notice(format!(
            "{origin} has no effect while health checks are off; add --health-check tcp or --health-check pyro"
        ));
        }
        check
    }

    /// Checks that the settings of the floating address have an effect.
    pub fn check_floating(&mut self, has_peers: bool) {
        if !self.is_given(&FLOATING_ADDRESS) && self.is_given(&FLOATING_INTERFACE) {
            let reason = "has no effect without --floating-address";
            self.mistake(&FLOATING_INTERFACE, reason);
        }
        if self.given(&FLOATING_ADDRESS).is_some() && !has_peers {
            let reason = "needs a cluster, between whose voters the address moves; give a single server its address with -n";
            self.mistake(&FLOATING_ADDRESS, reason);
        }
    }

    /// Returns the address that clients connect to.
    pub fn bind(&self) -> Bind {
        match self.given(&UNIXSOCKET) {
            Some(path) if !path.is_empty() => Bind::Unix(path.display().to_string()),
            _ => Bind::tcp(self.get(&HOST), self.get(&PORT)),
        }
    }

    /// Returns the address outside of a NAT.
    pub fn nat(&mut self) -> Option<Nat> {
        // NATPORT=0 in the environment is Pyro's own way to say that there is none.
        let port = self.given(&NATPORT).filter(|port| *port != 0);
        if port.is_some() && !self.is_given(&NATHOST) {
            self.mistake(&NATPORT, "must provide nathost with natport");
        }
        let host = self.given(&NATHOST).filter(|host| !host.is_empty())?;
        if matches!(self.bind(), Bind::Unix(_)) {
            self.mistake(&NATHOST, "cannot use nathost together with unixsocket");
        }
        Some(Nat { host, port })
    }

    /// Returns the limits on a client's message.
    pub fn message_limits(&mut self) -> Limits {
        let message_len_max = self.message_len_max();
        match self.given(&MAX_MESSAGE_SIZE) {
        Some(0) => self.notice(format!(
            "PYRO_MAX_MESSAGE_SIZE=0 means no limit in Pyro4; here, messages of clients are limited to \
             {message_len_max} bytes"
        )),
        Some(size) if size > message_len_max => self.notice(format!(
            "PYRO_MAX_MESSAGE_SIZE={size} exceeds what nodes can send each other in one message; messages of \
             clients are limited to {message_len_max} bytes"
        )),
        _ => {}
    }
        Limits {
            message_len_max,
            inflated_len_max: message_len_max,
            depth_max: DEPTH_MAX,
            value_count_max: VALUE_COUNT_MAX,
        }
    }

    /// Returns the maximum length of a message in bytes. "No limit" in Pyro4's sense would let any client exhaust
    /// the memory.
    fn message_len_max(&self) -> usize {
        match self.get(&MAX_MESSAGE_SIZE) {
            0 => Self::default().get(&MAX_MESSAGE_SIZE),
            size => size.min(MESSAGE_LEN_MAX),
        }
    }

    /// Returns the maximum length of a registration in bytes.
    pub fn registration_len_max(&mut self) -> usize {
        let message_len_max = self.message_len_max();
        if let Some(len) = self.given(&MAX_REGISTRATION_SIZE)
            && len > message_len_max
        {
            self.mistake(
                &MAX_REGISTRATION_SIZE,
                format!(
                    "a registration of {len} bytes does not fit into a message of {message_len_max} bytes \
                     (max-message-size, at most {MESSAGE_LEN_MAX})"
                ),
            );
        }
        self.get(&MAX_REGISTRATION_SIZE).min(message_len_max)
    }
}
