//! The extra records that hold leases, and the links between leases and names.
//!
//! | key | value |
//! |---|---|
//! | `lease/id/`, id u128 | duration in milliseconds u64, name_count u64, client_len u32, client UTF-8 |
//! | `lease/link/`, name UTF-8 | id u128, the revision of the name's entry (index u64, position u32), from rules 6 maybe a fencing token u64 |
//! | `lease/name/`, id u128, name UTF-8 | empty |
//! | `lease/client/`, client UTF-8 | number of the client's leases, u64; from rules 6 by [`share`] |
//! | `lease/share/`, share UTF-8 | from rules 6: bytes that the links of a [`share`] count for, u64 |
//! | `lease/count` | number of all leases, u64 |
//! | `lease/len` | bytes that all links count for, u64 |
//! | `registry/token` | from rules 6: the latest fencing token, u64 |
//!
//! All integers are big-endian. A number that is 0 has no record, so a registry without leases has only the last of these.

use std::fmt;
use std::net::Ipv6Addr;
use std::str::FromStr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::format::{self, Reader};
use crate::model::Revision;

/// The prefix of the keys of [`LeaseRecord`]s.
pub const LEASE_PREFIX: &[u8] = b"lease/id/";

/// The prefix of the keys of [`Link`]s.
pub const LINK_PREFIX: &[u8] = b"lease/link/";

/// The key of the number of all leases.
pub const COUNT_KEY: &[u8] = b"lease/count";

/// The key of the bytes that all links count for.
pub const LEN_KEY: &[u8] = b"lease/len";

/// The key of the latest fencing token.
pub const TOKEN_KEY: &[u8] = b"registry/token";

/// The id of a lease: 128 random bits, written as 32 hexadecimal digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct LeaseId(pub u128);

impl LeaseId {
    /// Returns the key of the lease's [`LeaseRecord`].
    pub fn key(self) -> Vec<u8> {
        [LEASE_PREFIX, &self.0.to_be_bytes()].concat()
    }

    /// Returns the id in a key of [`Self::key`]; `None` for any other key.
    pub fn from_key(key: &[u8]) -> Option<Self> {
        let bytes = key.strip_prefix(LEASE_PREFIX)?.try_into().ok()?;
        Some(Self(u128::from_be_bytes(bytes)))
    }

    /// Returns the key that lists `name` among the names of the lease. That of the empty name is a prefix of all.
    pub fn name_key(self, name: &str) -> Vec<u8> {
        [b"lease/name/", &self.0.to_be_bytes()[..], name.as_bytes()].concat()
    }
}

impl fmt::Display for LeaseId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

/// The error for a text that is not a lease id.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid lease id {text:?}: expected 32 hexadecimal digits")]
pub struct LeaseIdError {
    text: String,
}

impl FromStr for LeaseId {
    type Err = LeaseIdError;

    fn from_str(text: &str) -> Result<Self, LeaseIdError> {
        // The standard library accepts a sign, which an id does not have.
        let is_digits = text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        match u128::from_str_radix(text, 16) {
            Ok(id) if is_digits => Ok(Self(id)),
            _ => Err(LeaseIdError {
                text: text.chars().take(40).collect(),
            }),
        }
    }
}

/// A lease without its names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaseRecord {
    /// The time for which a grant or a renewal holds. It is stored rounded up to milliseconds.
    pub duration: Duration,
    /// Number of its names.
    pub name_count: u64,
    /// The client for whose share it counts.
    pub client: String,
}

impl LeaseRecord {
    /// Returns the value of the record.
    pub fn encode(&self) -> Vec<u8> {
        let millis = self.duration.as_nanos().div_ceil(1_000_000);
        let millis = u64::try_from(millis).unwrap_or(u64::MAX);
        let mut value = [millis.to_be_bytes(), self.name_count.to_be_bytes()].concat();
        format::write_bytes(&mut value, self.client.as_bytes());
        value
    }

    /// Returns the lease in a value, or the problem with it.
    pub fn decode(value: &[u8]) -> Result<Self, String> {
        let mut reader = Reader(value);
        let lease = Self {
            duration: Duration::from_millis(reader.u64()?),
            name_count: reader.u64()?,
            client: reader.text()?.to_owned(),
        };
        reader.end().map(|()| lease)
    }
}

/// The link from a name to its lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Link {
    /// The lease.
    pub lease: LeaseId,
    /// The revision of the name's entry, so the link changes whenever the entry does.
    pub revision: Revision,
    /// The fencing token of the registration; `None` if it follows from the revision.
    pub token: Option<u64>,
}

impl Link {
    /// Returns the value of the record.
    pub fn encode(self) -> Vec<u8> {
        let mut value = self.lease.0.to_be_bytes().to_vec();
        value.extend(self.revision.to_be_bytes());
        value.extend(self.token.into_iter().flat_map(u64::to_be_bytes));
        value
    }

    /// Returns the link in a value, or the problem with it.
    pub fn decode(value: &[u8]) -> Result<Self, String> {
        let mut reader = Reader(value);
        let link = Self {
            lease: LeaseId(reader.u128()?),
            revision: reader.revision()?,
            token: (!reader.0.is_empty()).then(|| reader.u64()).transpose()?,
        };
        reader.end().map(|()| link)
    }
}

/// Returns the key of the [`Link`] of `name`.
pub fn link_key(name: &str) -> Vec<u8> {
    [LINK_PREFIX, name.as_bytes()].concat()
}

/// Returns the name if `key` is that of a [`Link`].
pub fn leased_name(key: &[u8]) -> Option<&str> {
    str::from_utf8(key.strip_prefix(LINK_PREFIX)?).ok()
}

/// Returns the key of the number of a client's leases.
pub fn client_key(client: &str) -> Vec<u8> {
    [b"lease/client/", client.as_bytes()].concat()
}

/// Returns the key of the bytes that the links of a [`share`] count for.
pub fn share_key(share: &str) -> Vec<u8> {
    [b"lease/share/", share.as_bytes()].concat()
}

/// Returns the share of the quotas for which a client counts. A client may be marked with a leading `* `, which makes no
/// difference here. An IPv6 address counts for its /64, because one host can take any number of addresses there.
pub fn share(client: &str) -> String {
    let client = client.trim_prefix("* ");
    match client.parse::<Ipv6Addr>() {
        Ok(address) => format!("{:016x}/64", address.to_bits() >> 64),
        Err(_) => client.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_is_exactly_32_hexadecimal_digits() {
        let text = "000000000000000000000000000000ff";
        assert_eq!(LeaseId(255).to_string(), text);
        assert_eq!(text.parse(), Ok(LeaseId(255)));
        let (signed, long) = (format!("+{}", &text[1..]), format!("0{text}"));
        for text in ["", "ff", &signed, &long, &text.replace('f', "g")] {
            assert!(text.parse::<LeaseId>().is_err(), "{text}");
        }
    }
}
