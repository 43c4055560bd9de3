//! Python's pickles as plain data, for the serializers pickle, dill and cloudpickle.
//!
//! A pickle is a program for a stack machine that can import and call any function of the process that reads it.
//! This module reads the part of it that describes data. The classes and functions that a pickle may name are
//! those of one table (`pickle/global.rs`); they are never imported or called, and any other name is refused
//! before the rest is read. What is read:
//!
//! - `None`, `True`, `False`, `Ellipsis`, ints, floats, complex numbers, `str` with lone surrogates, `bytes`,
//!   `bytearray` (as bytes), tuples, lists, dicts, `OrderedDict` (as dict), sets and frozensets, in protocols 0
//!   to 5;
//! - Pyro's URIs, exceptions, and the items for failed calls of a batch;
//! - proxies, dates, times, decimals and UUIDs, of which only the class and the state are kept.
//!
//! Dicts with a `__class__` key stay dicts, as in Pyro, because pickles have objects of their own.
//!
//! **Text from Python 2.** A `str` of Python 2 is text if it is valid UTF-8, and otherwise bytes. The real server,
//! on Python 3, refuses all but ASCII.
//!
//! **Limits.** A pickle can refer to an earlier object any number of times, so a few bytes can describe a huge
//! value. All that is made of one payload counts against the limits, and also against its own length, so that the
//! time is proportional to that. An object that contains itself is refused as nested too deeply.
//!
//! **Protocol of replies.** [`Dialect::pickle_protocol`] is the highest protocol that is written. A peer reads
//! every protocol up to the one in which it writes, and at least protocol 2: [`Dialect::answering`] takes that
//! from a request.

mod create;
mod global;
mod graph;
mod input;
mod opcode;
mod reader;
#[cfg(test)]
mod tests;
mod write;

pub(super) use self::write::{encode, encode_dict};

use self::graph::Graph;
use self::reader::Reader;
use super::collect::Budget;
use crate::{Dialect, Exception, ExceptionClass, Limits, Value};

/// The lowest protocol that is written; every Python since 2.3 reads it.
pub const PROTOCOL_MIN: u8 = 2;

/// The highest protocol that exists.
pub const PROTOCOL_MAX: u8 = 5;

/// Maximum number of values, and of bytes of text, that references make of one payload byte.
const REPEAT_MAX: usize = 32;

/// Payload bytes that every payload may count in addition to its own, so that references in short ones are not
/// refused.
const REPEAT_FREE_LEN: usize = 512;

/// Reads one payload.
///
/// # Errors
/// The exception that Python's unpickler raises for a broken pickle, `MessageTooLargeError` for one that exceeds
/// the limits, and `SerializeError` for a class or function that is no data.
pub(super) fn decode(
    dialect: Dialect,
    payload: &[u8],
    limits: &Limits,
) -> Result<Value, Exception> {
    let repeated_max = (payload.len() + REPEAT_FREE_LEN).saturating_mul(REPEAT_MAX);
    let limits = Limits {
        value_count_max: limits.value_count_max.min(repeated_max),
        ..*limits
    };
    let copied_len_max = limits.inflated_len_max.max(payload.len()).min(repeated_max);
    let reader = Reader::new(dialect.family, payload, &limits, copied_len_max);
    let (item, nodes) = reader.read()?;
    let budget = Budget::new(&limits, payload.len());
    Graph::new(dialect, &nodes, budget, copied_len_max).value(item)
}

/// Returns the protocol in the header of a pickle. Protocols 0 and 1 have no header.
pub(super) const fn protocol_of(payload: &[u8]) -> u8 {
    match payload {
        [opcode::PROTO, protocol, ..] => *protocol,
        _ => 0,
    }
}

fn unpickling_error(text: &str) -> Exception {
    Exception {
        class: ExceptionClass::Other("pickle.UnpicklingError".into()),
        args: vec![text.into()],
        traceback: Vec::new(),
    }
}
