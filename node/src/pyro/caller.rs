//! The client of a connection: its origin, and the proofs that it has given.
//!
//! A [`Caller`] lives as long as its connection and is passed to each of its calls. The access rules decide what it may
//! do ([`Front::admit`](super::Front::admit)). A client proves that it has the cluster key by
//! answering a challenge, which is valid once and on this connection only ([`hearth_wire::admin`]).

use std::sync::Arc;

use hearth_raft::ClusterKeys;
use hearth_wire::access::Identity;
use hearth_wire::admin;

use super::presence::Presence;
use super::socket::Peer;

/// Maximum number of wrong proofs on one connection.
const WRONG_PROOF_COUNT_MAX: u8 = 8;

/// The client of a connection, as the server knows it.
#[derive(Debug)]
pub(super) struct Caller {
    peer: Peer,
    identity: Identity,
    /// The open challenge.
    nonce: Option<Box<str>>,
    wrong_proof_count: u8,
    presence: Presence,
}

/// The reason why a proof is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ProofError {
    /// No challenge is open.
    NoChallenge,
    /// The proof matches none of the keys.
    Wrong,
    /// The connection has sent the maximum number of wrong proofs.
    TooMany,
}

impl Caller {
    /// Creates the caller for a new connection from `peer`. `is_signed` is true if this server has an HMAC key, so
    /// that every message that arrives here is signed with it.
    pub(super) fn new(peer: Peer, is_signed: bool) -> Self {
        Self {
            peer,
            identity: Identity {
                address: match peer {
                    Peer::Tcp(address) => Some(address.ip()),
                    Peer::Unix => None,
                },
                has_key: is_signed,
                has_cluster_key: false,
                certificate_names: Arc::default(),
            },
            nonce: None,
            wrong_proof_count: 0,
            presence: Presence::default(),
        }
    }

    /// The state that tells work in progress whether the client is still connected.
    pub(super) const fn presence(&self) -> &Presence {
        &self.presence
    }

    /// The socket address of the client, for the log.
    pub(super) const fn peer(&self) -> Peer {
        self.peer
    }

    /// Returns the origin of the client for texts that it reads: its address, which it may not know, without the port.
    pub(super) fn origin(&self) -> String {
        match self.peer {
            Peer::Tcp(address) => address.ip().to_canonical().to_string(),
            Peer::Unix => "the unix socket".to_owned(),
        }
    }

    /// Records the names in the certificate that the client has shown.
    pub(super) fn show_certificate(&mut self, names: Vec<String>) {
        self.identity.certificate_names = names.into();
    }

    /// Returns the client as the access rules recognise it.
    pub(super) const fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Opens a challenge and returns its nonce. It replaces an open challenge. Returns `None` after
    /// [`WRONG_PROOF_COUNT_MAX`] wrong proofs.
    pub(super) fn challenge(&mut self) -> Option<&str> {
        if self.wrong_proof_count >= WRONG_PROOF_COUNT_MAX {
            return None;
        }
        let nonce: [u8; 32] = rand::random();
        let nonce: String = nonce.iter().map(|byte| format!("{byte:02x}")).collect();
        Some(self.nonce.insert(nonce.into()))
    }

    /// Checks the proof for the open challenge. The challenge is closed in either case.
    ///
    /// # Errors
    /// [`ProofError`] if the proof is refused. A wrong proof counts towards [`WRONG_PROOF_COUNT_MAX`].
    pub(super) fn authorize(
        &mut self,
        keys: &ClusterKeys,
        cluster_id: &str,
        proof: &str,
    ) -> Result<(), ProofError> {
        if self.wrong_proof_count >= WRONG_PROOF_COUNT_MAX {
            return Err(ProofError::TooMany);
        }
        let nonce = self.nonce.take().ok_or(ProofError::NoChallenge)?;
        let keys = keys.all();
        let mut keys = keys.iter();
        if !keys.any(|key| admin::proves(key, cluster_id, &nonce, proof)) {
            self.wrong_proof_count += 1;
            return Err(ProofError::Wrong);
        }
        self.identity.has_cluster_key = true;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tcp(address: &str) -> Caller {
        let address = address.parse().expect("an address");
        Caller::new(Peer::Tcp(address), false)
    }

    fn keys() -> ClusterKeys {
        ClusterKeys::new([b"new".to_vec(), b"old".to_vec()])
    }

    #[test]
    fn any_key_can_be_proved_once_a_challenge() {
        for key in [&b"new"[..], b"old"] {
            let mut caller = tcp("10.0.0.1:1");
            let nonce = caller.challenge().expect("an open challenge").to_owned();
            let proof = admin::proof(key, "id", &nonce);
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
        let proof = admin::proof(b"new", "id", &first);
        assert_eq!(
            caller.authorize(&keys(), "id", &proof),
            Err(ProofError::Wrong),
            "an earlier one"
        );
        for _ in 1..WRONG_PROOF_COUNT_MAX {
            let nonce = caller.challenge().expect("one may try again").to_owned();
            let wrong = admin::proof(b"guess", "id", &nonce);
            assert_eq!(
                caller.authorize(&keys(), "id", &wrong),
                Err(ProofError::Wrong)
            );
            let late = admin::proof(b"new", "id", &nonce);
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
        let proof = admin::proof(b"", "id", &nonce);
        assert_eq!(
            caller.authorize(&none, "id", &proof),
            Err(ProofError::Wrong)
        );
        assert!(none.is_empty() && !keys().is_empty());
        assert!(!format!("{:?}", keys()).contains("new"));
    }
}
