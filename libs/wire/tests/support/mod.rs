//! Helpers that several tests share.

use hearth_wire::{Value, repr};

/// Returns the bytes that a hexadecimal text stands for.
pub(crate) fn unhex(text: &str) -> Vec<u8> {
    (0..text.len())
        .step_by(2)
        .map(|at| u8::from_str_radix(&text[at..at + 2], 16).expect("payloads are hexadecimal"))
        .collect()
}

/// Returns the same value with the elements of its sets in the order of their `repr()`, as in the captures.
pub(crate) fn in_order(value: &Value) -> Value {
    let all = |items: &[Value]| items.iter().map(in_order).collect::<Vec<_>>();
    let sorted = |items: &[Value]| {
        let mut items = all(items);
        items.sort_by_key(repr::repr);
        items
    };
    match value {
        Value::List(items) => Value::List(all(items)),
        Value::Tuple(items) => Value::Tuple(all(items)),
        Value::Set(items) => Value::Set(sorted(items)),
        Value::FrozenSet(items) => Value::FrozenSet(sorted(items)),
        Value::Dict(items) => Value::Dict(
            items
                .iter()
                .map(|(key, value)| (in_order(key), in_order(value)))
                .collect(),
        ),
        other => other.clone(),
    }
}
