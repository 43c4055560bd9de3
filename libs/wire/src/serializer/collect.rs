//! The parts that the readers share: limits, and Python's rules for dict keys and sets.

use std::collections::HashMap;
use std::hash::Hash;

use num_bigint::BigInt;

use crate::{Exception, Limits, PyroClass, Value};

/// Maximum nesting, whatever the limits say: the readers, the writers and `Drop` recurse.
const DEPTH_CEILING: usize = 500;

/// Up to this number of items, duplicates are found by comparing all pairs.
const LINEAR_MAX: usize = 8;

/// Maximum number of bytes that are compared again for each payload byte, because their frozenset is itself an
/// element or a key.
const COMPARED_AGAIN_MAX: usize = 16;

/// Payload bytes that every payload may count in addition to its own, so that short ones are not refused.
const COMPARED_FREE_LEN: usize = 512;

/// The nesting, the values and the comparisons that one payload may still use.
#[derive(Debug)]
pub(super) struct Budget {
    depth_left: usize,
    values_left: usize,
    /// Number of bytes in frozensets that may still be compared again. Each set compares the whole content of its
    /// elements, so the time for nested sets would otherwise grow much faster than the payload.
    compared_len_left: usize,
}

impl Budget {
    /// Creates the budget for one payload of `payload_len` bytes.
    pub(super) fn new(limits: &Limits, payload_len: usize) -> Self {
        Self {
            depth_left: limits.depth_max.min(DEPTH_CEILING),
            values_left: limits.value_count_max,
            compared_len_left: payload_len
                .saturating_add(COMPARED_FREE_LEN)
                .saturating_mul(COMPARED_AGAIN_MAX),
        }
    }

    /// Counts one value of any kind.
    ///
    /// # Errors
    /// `MessageTooLargeError` if the payload has more values than allowed.
    pub(super) fn value(&mut self) -> Result<(), Exception> {
        match self.values_left.checked_sub(1) {
            Some(left) => {
                self.values_left = left;
                Ok(())
            }
            None => Err(Exception::pyro(
                PyroClass::MessageTooLargeError,
                "message has too many values",
            )),
        }
    }

    /// Opens a container. Returns false if the nesting is too deep; each format has its own error for that.
    #[must_use]
    pub(super) fn enter(&mut self) -> bool {
        match self.depth_left.checked_sub(1) {
            Some(left) => {
                self.depth_left = left;
                true
            }
            None => false,
        }
    }

    /// Closes an open container.
    pub(super) fn leave(&mut self) {
        self.depth_left += 1;
    }

    /// Counts bytes in a frozenset that are about to be compared again.
    fn compare_again(&mut self, len: usize) -> Result<(), Exception> {
        let left = self.compared_len_left.checked_sub(len);
        self.compared_len_left = left.ok_or_else(|| {
            Exception::pyro(
                PyroClass::MessageTooLargeError,
                "message nests sets that are too large",
            )
        })?;
        Ok(())
    }
}

/// Collects the items of a dict as Python does. Keys that are equal (`1 == True == 1.0`) are one key: the first
/// of them and its position stay, the last value wins.
#[derive(Debug, Default)]
pub(super) struct DictBuilder {
    items: Vec<(Value, Value)>,
}

impl DictBuilder {
    /// Creates an empty dict.
    pub(super) fn new() -> Self {
        Self::default()
    }

    /// Adds an item.
    ///
    /// # Errors
    /// `TypeError` if Python cannot hash `key`.
    pub(super) fn insert(&mut self, key: Value, value: Value) -> Result<(), Exception> {
        check_hashable(&key)?;
        self.items.push((key, value));
        Ok(())
    }

    /// Returns the items without duplicates.
    ///
    /// # Errors
    /// `MessageTooLargeError` if the payload nests sets that are too large.
    pub(super) fn finish(mut self, budget: &mut Budget) -> Result<Vec<(Value, Value)>, Exception> {
        let key_at = |index| self.items.get(index).map(|(key, _)| key);
        let same_as = duplicates(self.items.len(), key_at, budget)?;
        if same_as.is_empty() {
            return Ok(self.items);
        }
        for (later, first) in &same_as {
            let value = self
                .items
                .get_mut(*later)
                .map(|(_, value)| std::mem::replace(value, Value::None));
            if let (Some(value), Some((_, slot))) = (value, self.items.get_mut(*first)) {
                *slot = value;
            }
        }
        drop_positions(&mut self.items, &same_as);
        Ok(self.items)
    }
}

/// Collects the elements of a set. The first of equal elements stays.
#[derive(Debug, Default)]
pub(super) struct SetBuilder {
    items: Vec<Value>,
}

impl SetBuilder {
    /// Creates an empty set.
    pub(super) fn new() -> Self {
        Self::default()
    }

    /// Adds an element.
    ///
    /// # Errors
    /// `TypeError` if Python cannot hash `item`.
    pub(super) fn insert(&mut self, item: Value) -> Result<(), Exception> {
        check_hashable(&item)?;
        self.items.push(item);
        Ok(())
    }

    /// Returns the elements without duplicates, in the order of insertion.
    ///
    /// # Errors
    /// `MessageTooLargeError` if the payload nests sets that are too large.
    pub(super) fn finish(mut self, budget: &mut Budget) -> Result<Vec<Value>, Exception> {
        let same_as = duplicates(self.items.len(), |index| self.items.get(index), budget)?;
        drop_positions(&mut self.items, &same_as);
        Ok(self.items)
    }
}

/// Python's error for a value that cannot be hashed.
pub(super) fn unhashable(value: &Value) -> Exception {
    Exception::type_error(format!("unhashable type: '{}'", value.type_name()))
}

/// Checks that Python can hash `value`.
///
/// # Errors
/// `TypeError` that names the class that cannot be hashed.
fn check_hashable(value: &Value) -> Result<(), Exception> {
    match value {
        Value::List(_) | Value::Set(_) | Value::Dict(_) => Err(unhashable(value)),
        Value::Tuple(items) => items.iter().try_for_each(check_hashable),
        _ => Ok(()),
    }
}

/// Returns the positions that repeat an earlier one, as pairs of position and first position, in ascending
/// order.
fn duplicates<'a>(
    len: usize,
    key_at: impl Fn(usize) -> Option<&'a Value>,
    budget: &mut Budget,
) -> Result<Vec<(usize, usize)>, Exception> {
    let mut found = Vec::new();
    if len < 2 {
        return Ok(found);
    }
    let mut key_of = |position| match key_at(position) {
        Some(value) => Key::of(value, budget),
        None => Ok(None),
    };
    if len <= LINEAR_MAX {
        let mut keys: [Option<Key<'a>>; LINEAR_MAX] = Default::default();
        for position in 0..len {
            let key = key_of(position)?;
            if key.is_some()
                && let Some(first) = keys.iter().position(|earlier| *earlier == key)
            {
                found.push((position, first));
            }
            if let Some(slot) = keys.get_mut(position) {
                *slot = key;
            }
        }
        return Ok(found);
    }
    let mut seen: HashMap<Key<'a>, usize> = HashMap::with_capacity(len);
    for position in 0..len {
        let Some(key) = key_of(position)? else {
            continue;
        };
        let first = *seen.entry(key).or_insert(position);
        if first != position {
            found.push((position, first));
        }
    }
    Ok(found)
}

fn drop_positions<T>(items: &mut Vec<T>, same_as: &[(usize, usize)]) {
    let mut dropped = same_as.iter().map(|(later, _)| *later).peekable();
    if dropped.peek().is_none() {
        return;
    }
    let mut position = 0;
    items.retain(|_| {
        let drop = dropped.next_if_eq(&position).is_some();
        position += 1;
        !drop
    });
}

/// A key in a form for which plain equality is Python's `==` on keys.
#[derive(Debug, PartialEq, Eq, Hash)]
enum Key<'a> {
    Text(&'a str),
    Other(Vec<u8>),
}

impl<'a> Key<'a> {
    /// Returns `None` for keys that equal nothing, not even themselves: keys that contain a not-a-number, and
    /// objects, which Python compares by identity.
    fn of(value: &'a Value, budget: &mut Budget) -> Result<Option<Self>, Exception> {
        if let Value::Str(text) = value {
            return Ok(Some(Self::Text(text)));
        }
        let mut bytes = Vec::new();
        let has_equals = canonical(value, &mut bytes, budget)?;
        Ok(has_equals.then_some(Self::Other(bytes)))
    }
}

/// Appends bytes that are the same for exactly those values that Python calls equal. Returns false if the value
/// equals no other value.
///
/// # Errors
/// `MessageTooLargeError` if the frozensets in it are nested and too large.
fn canonical(value: &Value, out: &mut Vec<u8>, budget: &mut Budget) -> Result<bool, Exception> {
    let text = |tag: u8, bytes: &[u8], out: &mut Vec<u8>| {
        out.push(tag);
        out.extend_from_slice(&bytes.len().to_le_bytes());
        out.extend_from_slice(bytes);
        true
    };
    Ok(match value {
        Value::None => text(b'N', &[], out),
        Value::Ellipsis => text(b'.', &[], out),
        Value::Bool(value) => small_integer(i64::from(*value), out),
        Value::Int(value) => small_integer(*value, out),
        Value::BigInt(value) => integer(value, out),
        Value::Float(value) => number(*value, out),
        Value::Complex(real, imaginary) if *imaginary == 0.0 => number(*real, out),
        Value::Complex(real, imaginary) => {
            out.push(b'c');
            number(*real, out) && number(*imaginary, out)
        }
        Value::Str(string) => text(b's', string.as_bytes(), out),
        Value::SurrogateStr(points) => {
            out.push(b'S');
            out.extend_from_slice(&points.len().to_le_bytes());
            out.extend(points.iter().flat_map(|point| point.to_le_bytes()));
            true
        }
        Value::Bytes(bytes) => text(b'b', bytes, out),
        Value::Tuple(items) => {
            out.push(b'(');
            out.extend_from_slice(&items.len().to_le_bytes());
            for item in items {
                if !canonical(item, out, budget)? {
                    return Ok(false);
                }
            }
            true
        }
        Value::FrozenSet(items) => {
            let mut parts = Vec::with_capacity(items.len());
            for item in items {
                let mut part = Vec::new();
                if !canonical(item, &mut part, budget)? {
                    return Ok(false);
                }
                budget.compare_again(part.len())?;
                parts.push(part);
            }
            parts.sort_unstable();
            out.push(b'{');
            out.extend_from_slice(&parts.len().to_le_bytes());
            out.extend(parts.iter().flatten());
            true
        }
        Value::Uri(uri) => text(b'u', uri.to_string().as_bytes(), out),
        Value::List(_)
        | Value::Set(_)
        | Value::Dict(_)
        | Value::Exception(_)
        | Value::ExceptionWrapper(_)
        | Value::Object(_) => false,
    })
}

/// Appends a float. An integral float gets the same bytes as the int.
fn number(value: f64, out: &mut Vec<u8>) -> bool {
    if value.is_nan() {
        return false;
    }
    if value.fract() == 0.0 {
        return integer(&exact_integer(value), out);
    }
    out.push(b'f');
    out.extend_from_slice(&value.to_bits().to_le_bytes());
    true
}

fn small_integer(value: i64, out: &mut Vec<u8>) -> bool {
    out.push(b'i');
    out.extend_from_slice(&value.to_le_bytes());
    true
}

fn integer(value: &BigInt, out: &mut Vec<u8>) -> bool {
    if let Ok(small) = i64::try_from(value) {
        return small_integer(small, out);
    }
    let bytes = value.to_signed_bytes_le();
    out.push(b'I');
    out.extend_from_slice(&bytes.len().to_le_bytes());
    out.extend_from_slice(&bytes);
    true
}

/// The integer that a finite float without a fraction represents.
fn exact_integer(value: f64) -> BigInt {
    let bits = value.to_bits();
    let exponent = (bits >> 52 & 0x7ff) as i64 - 1075;
    let mantissa = BigInt::from(bits & ((1 << 52) - 1) | 1 << 52);
    let magnitude = if value == 0.0 {
        BigInt::ZERO
    } else if exponent >= 0 {
        mantissa << exponent
    } else {
        mantissa >> -exponent
    };
    if value.is_sign_negative() {
        -magnitude
    } else {
        magnitude
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn budget() -> Budget {
        Budget::new(&Limits::default(), 0)
    }

    fn dict(items: Vec<(Value, Value)>) -> Vec<(Value, Value)> {
        let mut builder = DictBuilder::new();
        for (key, value) in items {
            builder.insert(key, value).unwrap();
        }
        builder.finish(&mut budget()).unwrap()
    }

    fn set(items: Vec<Value>, budget: &mut Budget) -> Result<Vec<Value>, Exception> {
        let mut builder = SetBuilder::new();
        for item in items {
            builder.insert(item)?;
        }
        builder.finish(budget)
    }

    #[test]
    fn equal_numbers_are_one_key_whose_last_value_wins() {
        let items = vec![
            (Value::Int(1), "a".into()),
            ("x".into(), "b".into()),
            (Value::Bool(true), "c".into()),
            (Value::Float(1.0), "d".into()),
            (Value::Complex(1.0, 0.0), "e".into()),
            (Value::Float(1.5), "f".into()),
        ];
        let expected = vec![
            (Value::Int(1), "e".into()),
            ("x".into(), "b".into()),
            (Value::Float(1.5), "f".into()),
        ];
        assert_eq!(dict(items.clone()), expected);
        // The same dict, above the size at which the hash table is used.
        let filler = (0..20).map(|n| (Value::Str(format!("k{n}")), Value::None));
        let mut long = items;
        long.extend(filler.clone());
        let mut expected = expected;
        expected.extend(filler);
        assert_eq!(dict(long), expected);
    }

    #[test]
    fn huge_floats_equal_the_same_integers() {
        let big = Value::BigInt(Box::new(BigInt::from(10).pow(22)));
        let items = vec![
            (Value::Float(1e22), Value::Int(1)),
            (big, Value::Int(2)),
            (Value::Float(-0.0), Value::Int(3)),
            (Value::Int(0), Value::Int(4)),
            (Value::Float(f64::INFINITY), Value::Int(5)),
        ];
        assert_eq!(dict(items).len(), 3);
    }

    #[test]
    fn not_a_number_is_never_the_same_key() {
        let nan = || (Value::Float(f64::NAN), Value::None);
        assert_eq!(dict(vec![nan(), nan()]).len(), 2);
        assert_eq!(dict((0..100).map(|_| nan()).collect()).len(), 100);
    }

    #[test]
    fn sets_keep_the_first_of_equal_elements() {
        let items = vec![Value::Int(1), Value::Bool(true), "a".into(), "a".into()];
        assert_eq!(
            set(items, &mut budget()),
            Ok(vec![Value::Int(1), "a".into()])
        );
    }

    #[test]
    fn only_nested_sets_use_up_comparisons() {
        let mut budget = budget();
        let allowed_len = budget.compared_len_left;
        let numbers = (0..100_000).map(Value::Int).collect();
        let numbers = Value::FrozenSet(set(numbers, &mut budget).unwrap());
        assert_eq!(budget.compared_len_left, allowed_len);
        let one = Value::FrozenSet(vec![Value::Int(1)]);
        let nested = set(vec![one.clone(), one], &mut budget).unwrap();
        assert_eq!(nested.len(), 1);
        assert!(budget.compared_len_left < allowed_len);
        let refusal = set(vec![numbers, Value::None], &mut budget).unwrap_err();
        assert_eq!(refusal.text(), "message nests sets that are too large");
    }

    #[test]
    fn lists_are_no_keys_even_inside_tuples() {
        let key = Value::Tuple(vec![Value::Int(1), Value::List(vec![])]);
        let error = DictBuilder::new().insert(key, Value::None).unwrap_err();
        assert_eq!(error, Exception::type_error("unhashable type: 'list'"));
    }
}
