//! The outcome of a call, and the memory that its result takes.

use hearth_wire::uri::{Location, Target};
use hearth_wire::{Uri, Value};

use super::listing::Later;
use super::waiting::Waiting;
use crate::pyro::Front;
use crate::pyro::budget::Share;
use crate::service::watch::Subscription;

/// Approximate maximum number of bytes of a result that is encoded on a reactor thread.
pub(super) const INLINE_RESULT_LEN_MAX: usize = 64 << 10;

/// The result of a call, or the description of a result that is still to be made.
#[derive(Debug)]
pub(crate) enum Outcome {
    /// A small result.
    Now(Value),
    /// A result that is too large to be encoded on a reactor thread, and the memory that it has taken.
    Large(Value, Share),
    /// A list, or another large result, that is still to be made off the reactor threads.
    Later(Later),
    /// A result that depends on a later change.
    Waiting(Box<Waiting>),
    /// An item stream that is still to be opened.
    Stream(Box<Subscription>),
}

/// Returns a complete result, together with its memory if it is large.
pub(super) fn by_len(front: &Front, value: Value) -> Outcome {
    let value_len = memory_len(&value);
    if value_len <= INLINE_RESULT_LEN_MAX {
        return Outcome::Now(value);
    }
    let mut memory = front.answers.share();
    memory.grow(value_len);
    Outcome::Large(value, memory)
}

/// Returns the approximate number of bytes of a result in memory.
pub(super) fn memory_len(value: &Value) -> usize {
    let all = |items: &[Value]| items.iter().map(memory_len).sum();
    let content_len: usize = match value {
        Value::Str(text) => text.len(),
        Value::Bytes(bytes) => bytes.len(),
        Value::SurrogateStr(points) => size_of_val(&**points),
        Value::BigInt(number) => usize::try_from(number.bits() / 8).unwrap_or(usize::MAX),
        Value::List(items) | Value::Tuple(items) | Value::Set(items) | Value::FrozenSet(items) => {
            all(items)
        }
        Value::Dict(items) => items
            .iter()
            .map(|(key, value)| memory_len(key) + memory_len(value))
            .sum(),
        Value::Uri(uri) => uri_len(uri),
        Value::Exception(exception) | Value::ExceptionWrapper(exception) => {
            let traceback: usize = exception.traceback.iter().map(String::len).sum();
            all(&exception.args) + traceback
        }
        Value::Object(object) => object.type_name.len() + memory_len(&object.state),
        Value::None
        | Value::Bool(_)
        | Value::Int(_)
        | Value::Float(_)
        | Value::Complex(..)
        | Value::Ellipsis => 0,
    };
    size_of::<Value>() + content_len
}

fn uri_len(uri: &Uri) -> usize {
    let target = match &uri.target {
        Target::Object(text) | Target::Name(text) => text.len(),
        Target::Meta(tags) => tags.iter().map(|tag| size_of::<String>() + tag.len()).sum(),
    };
    let location = match &uri.location {
        Some(Location::Tcp { host, .. }) => host.len(),
        Some(Location::Unix(path)) => path.len(),
        None => 0,
    };
    size_of::<Uri>() + target + location
}

#[cfg(test)]
mod tests {
    use hearth_wire::Exception;

    use super::*;

    #[test]
    fn the_size_of_a_result_grows_with_its_content() {
        let entry = |len: usize| (Value::from("n"), Value::from("u".repeat(len)));
        let small = Value::Dict(vec![entry(10)]);
        let large = Value::List(vec![Value::Dict(vec![entry(10), entry(1000)])]);
        assert!(memory_len(&small) > 10);
        assert!(memory_len(&large) > memory_len(&small) + 1000);
        let long = "h".repeat(1000);
        let uri = |text: String| Value::Uri(Box::new(Uri::parse(&text, 9090).unwrap()));
        for value in [
            uri(format!("PYRO:o@{long}:1")),
            uri(format!("PYRO:{long}@h:1")),
            uri(format!("PYROMETA:{long},b")),
            uri(format!("PYRO:o@./u:{long}")),
            Value::Exception(Box::new(Exception::naming(long.clone()))),
            Value::ExceptionWrapper(Box::new(Exception::naming(long.clone()))),
            Value::FrozenSet(vec![long.clone().into()]),
            Value::Bytes(vec![0; 1000]),
        ] {
            assert!(memory_len(&value) > 1000, "{value:?}");
        }
    }
}
