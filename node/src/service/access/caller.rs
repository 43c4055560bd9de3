//! A client: its origin, and the proofs that it has given.
//!
//! A [`Caller`] lives as long as a Pyro connection or an HTTP request, and is passed to each operation. The access rules
//! decide what it may do. A client proves that it has the cluster key by answering a challenge, which is valid once and on
//! this connection only ([`hearth_admin::proof`]).

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use hearth_admin::access::Identity;
use hearth_admin::proof;
use hearth_raft::ClusterKeys;

use crate::service::Presence;

/// Maximum number of wrong proofs on one connection.
const WRONG_PROOF_COUNT_MAX: u8 = 8;

/// A client, as the server knows it.
#[derive(Debug, Clone)]
pub(crate) struct Caller {
    peer: Peer,
    via: Via,
    identity: Identity,
    proved: Option<Box<Proved>>,
    /// The reason why `peer` may not be the client's address.
    doubt: Option<Box<str>>,
    /// The open challenge.
    nonce: Option<Box<str>>,
    wrong_proof_count: u8,
    /// True if the URIs that it registers are those of other machines' daemons.
    keeps_addresses: bool,
    /// True if it has connected to the floating address.
    uses_floating: bool,
    presence: Presence,
}

/// A cluster key that a client has proved. It counts for as long as the node accepts that key.
#[derive(Clone)]
struct Proved {
    key: Arc<[u8]>,
    accepted: ClusterKeys,
    /// The client with this proof.
    identity: Identity,
}

/// Omits the key.
impl fmt::Debug for Proved {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Proved").finish_non_exhaustive()
    }
}

/// The protocol of a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Via {
    Pyro4,
    Pyro5,
    Http,
}

/// The address of a client, for the log and for limits.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Peer {
    Tcp(SocketAddr),
    Unix,
}

/// The address by which limits count a client. For IPv6 it is the /64 network, because one host has all of its addresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Host(IpAddr);

/// The reason why a proof is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(in crate::service) enum ProofError {
    #[error(
        "no challenge is open; a challenge is valid for one proof, on the connection that requested it"
    )]
    NoChallenge,
    #[error(
        "the proof matches no key of this cluster; use the key file of its nodes (--cluster-key-file) and a new \
         challenge"
    )]
    Wrong,
    #[error("too many wrong proofs on this connection; open a new connection")]
    TooMany,
}

impl Via {
    pub(in crate::service) const fn as_str(self) -> &'static str {
        match self {
            Self::Pyro4 => "pyro4",
            Self::Pyro5 => "pyro5",
            Self::Http => "http",
        }
    }
}

impl Peer {
    /// Returns true if the client runs on this host.
    pub(crate) fn is_on_this_machine(&self) -> bool {
        self.host().is_none_or(|host| host.0.is_loopback())
    }

    /// Returns the host of the client; `None` on a unix socket.
    pub(crate) fn host(&self) -> Option<Host> {
        let Self::Tcp(address) = self else {
            return None;
        };
        Some(Host(match address.ip().to_canonical() {
            IpAddr::V6(address) if !address.is_loopback() => {
                Ipv6Addr::from_bits(address.to_bits() & !u128::from(u64::MAX)).into()
            }
            address => address,
        }))
    }
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(address) => address.fmt(f),
            Self::Unix => f.write_str("unix socket"),
        }
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl Caller {
    /// Creates a caller. `has_key` is true if it signs its messages with the HMAC key, or has sent the bearer token.
    pub(crate) fn new(peer: Peer, via: Via, has_key: bool) -> Self {
        Self {
            peer,
            via,
            identity: Identity {
                address: match peer {
                    Peer::Tcp(address) => Some(address.ip()),
                    Peer::Unix => None,
                },
                has_key,
                has_cluster_key: false,
                certificate_names: Arc::default(),
            },
            proved: None,
            doubt: None,
            nonce: None,
            wrong_proof_count: 0,
            keeps_addresses: false,
            uses_floating: false,
            presence: Presence::default(),
        }
    }

    /// Records the protocol, which the first message of a Pyro client tells.
    pub(crate) const fn speak(&mut self, via: Via) {
        self.via = via;
    }

    /// Records that the client signs its messages with the HMAC key, which the first one tells.
    pub(crate) const fn show_key(&mut self) {
        self.identity.has_key = true;
    }

    /// Records that the client registers on behalf of others, so that its URIs are neither repaired nor reported.
    pub(crate) const fn keep_addresses(&mut self) {
        self.keeps_addresses = true;
    }

    pub(in crate::service) const fn keeps_addresses(&self) -> bool {
        self.keeps_addresses
    }

    /// Records that the client has connected to the floating address.
    pub(crate) const fn use_floating(&mut self) {
        self.uses_floating = true;
    }

    pub(crate) const fn uses_floating(&self) -> bool {
        self.uses_floating
    }

    pub(in crate::service) const fn via(&self) -> Via {
        self.via
    }

    /// The state that tells work in progress whether the client is still connected.
    pub(crate) const fn presence(&self) -> &Presence {
        &self.presence
    }

    /// The socket address of the client, for the log.
    pub(crate) const fn peer(&self) -> Peer {
        self.peer
    }

    /// Returns the origin of the client for texts that it reads: its address, which it may not know, without the port.
    pub(in crate::service) fn origin(&self) -> String {
        match self.peer {
            Peer::Tcp(address) => address.ip().to_canonical().to_string(),
            Peer::Unix => "the unix socket".to_owned(),
        }
    }

    /// Records the names in the certificate that the client has shown.
    pub(crate) fn show_certificate(&mut self, names: Vec<String>) {
        self.identity.certificate_names = names.into();
    }

    /// Records that the request was forwarded for a client that may be anywhere. Of all rules by address, only those for every
    /// address match it then.
    pub(crate) fn doubt_address(&mut self, reason: String) {
        self.identity.address = self
            .identity
            .address
            .map(|address| match address.to_canonical() {
                IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
                IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
            });
        self.doubt = Some(reason.into());
    }

    /// Returns the reason of [`Self::doubt_address`].
    pub(in crate::service) fn doubt(&self) -> Option<&str> {
        self.doubt.as_deref()
    }

    /// Returns the client with the address of its connection, if that is in doubt.
    pub(in crate::service) fn as_connected(&self) -> Option<Identity> {
        let (Some(_), Peer::Tcp(address)) = (&self.doubt, self.peer) else {
            return None;
        };
        let address = Some(address.ip());
        Some(Identity {
            address,
            ..self.identity().clone()
        })
    }

    /// Returns the client as the access rules recognise it.
    pub(in crate::service) fn identity(&self) -> &Identity {
        match &self.proved {
            Some(proved) if proved.accepted.all().contains(&proved.key) => &proved.identity,
            _ => &self.identity,
        }
    }

    /// Opens a challenge and returns its nonce. It replaces an open challenge. Returns `None` after
    /// [`WRONG_PROOF_COUNT_MAX`] wrong proofs.
    pub(in crate::service) fn challenge(&mut self) -> Option<&str> {
        if self.wrong_proof_count >= WRONG_PROOF_COUNT_MAX {
            return None;
        }
        let nonce = hearth_text::hex(&rand::random::<[u8; 32]>());
        Some(self.nonce.insert(nonce.into()))
    }

    /// Checks the proof for the open challenge. The challenge is closed in either case.
    ///
    /// # Errors
    /// [`ProofError`] if the proof is refused. A wrong proof counts towards [`WRONG_PROOF_COUNT_MAX`].
    pub(in crate::service) fn authorize(
        &mut self,
        keys: &ClusterKeys,
        cluster_id: &str,
        proof: &str,
    ) -> Result<(), ProofError> {
        if self.wrong_proof_count >= WRONG_PROOF_COUNT_MAX {
            return Err(ProofError::TooMany);
        }
        let nonce = self.nonce.take().ok_or(ProofError::NoChallenge)?;
        let all = keys.all();
        let Some(key) = all
            .iter()
            .find(|key| proof::proves(key, cluster_id, &nonce, proof))
        else {
            self.wrong_proof_count += 1;
            return Err(ProofError::Wrong);
        };
        let identity = Identity {
            has_cluster_key: true,
            ..self.identity.clone()
        };
        self.proved = Some(Box::new(Proved {
            key: Arc::clone(key),
            accepted: keys.clone(),
            identity,
        }));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tcp(address: &str) -> Caller {
        let address = address.parse().expect("an address");
        Caller::new(Peer::Tcp(address), Via::Pyro5, false)
    }

    fn keys() -> ClusterKeys {
        ClusterKeys::new([b"new".to_vec(), b"old".to_vec()])
    }

    #[test]
    fn any_key_can_be_proved_once_a_challenge() {
        for key in [&b"new"[..], b"old"] {
            let mut caller = tcp("10.0.0.1:1");
            let nonce = caller.challenge().expect("an open challenge").to_owned();
            let proof = proof::proof(key, "id", &nonce);
            assert_eq!(caller.authorize(&keys(), "id", &proof), Ok(()));
            assert!(caller.identity().has_cluster_key);
            let again = caller.authorize(&keys(), "id", &proof);
            assert_eq!(again, Err(ProofError::NoChallenge));
            let other = tcp("10.0.0.1:1").authorize(&keys(), "id", &proof);
            assert_eq!(other, Err(ProofError::NoChallenge));
        }
    }

    #[test]
    fn a_wrong_proof_closes_its_challenge_and_only_so_many_are_looked_at() {
        let mut caller = tcp("10.0.0.1:1");
        let first = caller.challenge().expect("an open challenge").to_owned();
        assert_ne!(Some(first.as_str()), caller.challenge());
        let proof = proof::proof(b"new", "id", &first);
        assert_eq!(
            caller.authorize(&keys(), "id", &proof),
            Err(ProofError::Wrong),
            "an earlier one"
        );
        for _ in 1..WRONG_PROOF_COUNT_MAX {
            let nonce = caller.challenge().expect("one may try again").to_owned();
            let wrong = proof::proof(b"guess", "id", &nonce);
            assert_eq!(
                caller.authorize(&keys(), "id", &wrong),
                Err(ProofError::Wrong)
            );
            let late = proof::proof(b"new", "id", &nonce);
            assert_eq!(
                caller.authorize(&keys(), "id", &late),
                Err(if caller.wrong_proof_count < WRONG_PROOF_COUNT_MAX {
                    ProofError::NoChallenge
                } else {
                    ProofError::TooMany
                })
            );
        }
        assert_eq!(caller.challenge(), None);
        assert!(!caller.identity().has_cluster_key);
    }

    #[test]
    fn nothing_proves_a_key_that_is_not_there() {
        let none = ClusterKeys::default();
        let mut caller = tcp("10.0.0.1:1");
        let nonce = caller.challenge().expect("an open challenge").to_owned();
        let proof = proof::proof(b"", "id", &nonce);
        assert_eq!(
            caller.authorize(&none, "id", &proof),
            Err(ProofError::Wrong)
        );
        assert!(none.is_empty() && !keys().is_empty());
        assert!(!format!("{:?}", keys()).contains("new"));
    }
}
