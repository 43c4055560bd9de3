//! Tests that every value that a dialect can express survives a round trip, in all dialects of
//! Python 3.

use std::collections::BTreeMap;

use hearth_wire::uri::Location;
use hearth_wire::{
    Call, Dialect, Exception, ExceptionClass, Family, Limits, PyroClass, Serializer, Uri, Value,
    repr,
};
use num_bigint::BigInt;
use proptest::collection::{btree_map, btree_set, vec};
use proptest::prelude::*;

fn dialects() -> impl Strategy<Value = Dialect> {
    let family = prop_oneof![Just(Family::Pyro4), Just(Family::Pyro5)];
    let serializer = prop_oneof![
        Just(Serializer::Serpent),
        Just(Serializer::Json),
        Just(Serializer::Marshal),
        Just(Serializer::Msgpack),
        Just(Serializer::Pickle),
    ];
    (family, serializer, 2_u8..=5).prop_map(|(family, serializer, pickle_protocol)| Dialect {
        pickle_protocol,
        ..Dialect::new(family, serializer)
    })
}

/// Texts of all kinds: letters, quotes, escapes, control characters, any Unicode.
fn texts() -> impl Strategy<Value = String> {
    prop_oneof![
        "[a-z.]{0,12}",
        "['\"\\\\\n\r\t\0#{}a]{0,6}",
        any::<String>()
    ]
}

fn numbers() -> impl Strategy<Value = Value> {
    prop_oneof![
        any::<bool>().prop_map(Value::Bool),
        any::<i64>().prop_map(Value::Int),
        (-300_i64..300).prop_map(Value::Int),
        any::<(u128, bool)>().prop_map(|(number, negative)| {
            // Larger than 64 bits; otherwise it would be decoded as an `Int`.
            let number = BigInt::from(number) + BigInt::from(u64::MAX);
            Value::BigInt(Box::new(if negative { -number } else { number }))
        }),
        any::<f64>()
            .prop_filter("not-a-number equals nothing", |number| !number.is_nan())
            .prop_map(Value::Float),
        Just(Value::Float(f64::INFINITY)),
    ]
}

fn uris() -> impl Strategy<Value = Value> {
    let location = prop_oneof![
        ("[a-z.]{1,9}", 0_i64..70_000).prop_map(|(host, port)| Location::tcp(host, port)),
        Just(Location::tcp("::1", 5)),
        "[a-z/]{1,9}".prop_map(Location::unix),
    ];
    let uri = prop_oneof![
        (texts(), location.clone()).prop_map(|(id, location)| Uri::object(id, location)),
        (texts(), proptest::option::of(location.clone()))
            .prop_map(|(name, location)| Uri::name(name, location)),
        (btree_set(texts(), 1..4), proptest::option::of(location))
            .prop_map(|(tags, location)| Uri::meta(tags, location)),
    ];
    uri.prop_map(|uri| Value::Uri(Box::new(uri)))
}

fn exceptions() -> impl Strategy<Value = Exception> {
    let class = prop_oneof![
        Just(ExceptionClass::Pyro(PyroClass::NamingError)),
        Just(ExceptionClass::Pyro(PyroClass::SerializeError)),
        Just(ExceptionClass::Builtin("KeyError".into())),
        Just(ExceptionClass::Other("sqlite3.OperationalError".into())),
    ];
    let args = vec(prop_oneof![texts().prop_map(Value::Str), numbers()], 0..3);
    (class, args, vec(texts(), 1..3)).prop_map(|(class, args, traceback)| Exception {
        class,
        args,
        traceback,
    })
}

fn leaves(serializer: Serializer) -> BoxedStrategy<Value> {
    use Serializer as S;
    let everywhere = prop_oneof![
        Just(Value::None),
        numbers(),
        texts().prop_map(Value::Str),
        uris(),
        exceptions().prop_map(|exception| Value::Exception(Box::new(exception))),
        exceptions().prop_map(|exception| Value::ExceptionWrapper(Box::new(exception))),
    ];
    let complex = any::<(i32, i32)>()
        .prop_map(|(real, imaginary)| Value::Complex(real.into(), f64::from(imaginary) / 8.0));
    let surrogates = vec(any::<char>().prop_map(u32::from), 0..3).prop_map(|mut points| {
        points.push(0xd8ff);
        Value::SurrogateStr(points.into())
    });
    match serializer {
        S::Serpent => prop_oneof![6 => everywhere, 1 => complex, 1 => surrogates].boxed(),
        S::Json => everywhere.boxed(),
        // Bytes are left out, because without Python 3's own codes in the payload they are decoded
        // as text.
        S::Marshal => {
            prop_oneof![6 => everywhere, 1 => complex, 1 => surrogates, 1 => Just(Value::Ellipsis)]
                .boxed()
        }
        S::Msgpack => {
            let bytes = vec(any::<u8>(), 0..9).prop_map(Value::Bytes);
            prop_oneof![6 => everywhere, 1 => complex, 1 => bytes].boxed()
        }
        S::Pickle | S::Dill | S::Cloudpickle => {
            let bytes = vec(any::<u8>(), 0..9).prop_map(Value::Bytes);
            let ellipsis = Just(Value::Ellipsis);
            prop_oneof![6 => everywhere, 1 => complex, 1 => surrogates, 1 => bytes, 1 => ellipsis]
                .boxed()
        }
    }
}

/// Keys and set elements. Different texts and ints are different keys.
fn keys(serializer: Serializer) -> BoxedStrategy<Value> {
    let text = texts().prop_map(Value::Str);
    match serializer {
        Serializer::Json | Serializer::Msgpack => text.boxed(),
        _ => {
            let int = any::<i16>().prop_map(|number| Value::Int(number.into()));
            let tuple = vec(texts().prop_map(Value::Str), 0..3).prop_map(Value::Tuple);
            prop_oneof![3 => text, 1 => int, 1 => tuple].boxed()
        }
    }
}

fn values(serializer: Serializer) -> BoxedStrategy<Value> {
    leaves(serializer)
        .prop_recursive(4, 40, 6, move |inner| {
            let list = vec(inner.clone(), 0..6).prop_map(Value::List);
            let dict = btree_map(keys(serializer).prop_map(Key), inner.clone(), 0..12).prop_map(
                |items: BTreeMap<Key, Value>| {
                    Value::Dict(
                        items
                            .into_iter()
                            .map(|(Key(key), value)| (key, value))
                            .collect(),
                    )
                },
            );
            let tuple = vec(inner, 0..6).prop_map(Value::Tuple);
            let items = move |len| btree_set(keys(serializer).prop_map(Key), len);
            let unwrap = |items: std::collections::BTreeSet<Key>| {
                items.into_iter().map(|Key(item)| item).collect::<Vec<_>>()
            };
            // serpent has no literal for the empty set.
            let set = items(1..12).prop_map(move |items| Value::Set(unwrap(items)));
            let frozen = items(0..12).prop_map(move |items| Value::FrozenSet(unwrap(items)));
            match serializer {
                Serializer::Serpent => prop_oneof![list, dict, tuple, set].boxed(),
                Serializer::Json | Serializer::Msgpack => prop_oneof![list, dict].boxed(),
                _ => prop_oneof![list, dict, tuple, set, frozen].boxed(),
            }
        })
        .boxed()
}

/// A key that can be compared with others.
#[derive(Debug, Clone)]
struct Key(Value);

impl Key {
    fn shown(&self) -> String {
        repr::repr(&self.0)
    }
}

impl PartialEq for Key {
    fn eq(&self, other: &Self) -> bool {
        self.shown() == other.shown()
    }
}

impl Eq for Key {}

impl PartialOrd for Key {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Key {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        self.shown().cmp(&other.shown())
    }
}

fn dialects_and_values() -> impl Strategy<Value = (Dialect, Value)> {
    dialects().prop_flat_map(|dialect| (Just(dialect), values(dialect.serializer)))
}

proptest! {
    #[test]
    fn values_come_back_as_they_were((dialect, value) in dialects_and_values()) {
        let mut payload = b"before".to_vec();
        dialect.encode(&value, &mut payload).unwrap();
        let payload = payload.strip_prefix(b"before").unwrap();
        let found = dialect.decode(payload, &Limits::default());
        prop_assert_eq!(found, Ok(value), "{:?}", String::from_utf8_lossy(payload));
    }

    #[test]
    fn calls_come_back_as_they_were(
        (dialect, value) in dialects_and_values(),
        object in texts(),
        method in texts(),
    ) {
        // In calls Pyro4 does not interpret msgpack's extensions.
        let keeps_extensions =
            (dialect.family, dialect.serializer) == (Family::Pyro4, Serializer::Msgpack);
        prop_assume!(!keeps_extensions || !needs_extension(&value));
        let args = vec![value.clone()];
        let call = Call {
            object: object.into(),
            method: method.into(),
            // Only calls in serpent and pickles keep the tuple; the others carry a list.
            args: match dialect.serializer {
                Serializer::Serpent | Serializer::Pickle => Value::Tuple(args),
                _ => Value::List(args),
            },
            kwargs: Value::Dict(vec![("key".into(), value)]),
        };
        let mut payload = Vec::new();
        call.encode(dialect, &mut payload).unwrap();
        let found = Call::decode(dialect, &payload, &Limits::default());
        prop_assert_eq!(found, Ok((call, dialect)));
    }

    #[test]
    fn no_payload_makes_a_reader_panic(
        dialect in dialects(),
        payload in prop_oneof![
            vec(any::<u8>(), 0..40),
            "[\\[\\](){}'\"\\\\,:+\\-.0-9a-zA-Z_# \n\r\tNé]{0,40}".prop_map(String::into_bytes),
        ],
    ) {
        let limits = Limits::default();
        if let Ok(value) = dialect.decode(&payload, &limits) {
            let _ = dialect.encode(&value, &mut Vec::new());
        }
        let _ = Call::decode(dialect, &payload, &limits);
    }
}

/// Returns true if msgpack writes some part of `value` as an extension.
fn needs_extension(value: &Value) -> bool {
    match value {
        Value::BigInt(_) | Value::Complex(..) => true,
        Value::List(items) | Value::Tuple(items) => items.iter().any(needs_extension),
        Value::Dict(items) => items.iter().any(|(_, value)| needs_extension(value)),
        Value::Exception(exception) | Value::ExceptionWrapper(exception) => {
            exception.args.iter().any(needs_extension)
        }
        _ => false,
    }
}
