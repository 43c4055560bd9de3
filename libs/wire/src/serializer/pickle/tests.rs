use num_bigint::BigInt;

use super::*;
use crate::uri::Location;
use crate::{Family, Serializer, Uri};

const DIALECT: Dialect = Dialect::new(Family::Pyro4, Serializer::Pickle);

fn read(payload: &[u8]) -> Result<Value, Exception> {
    decode(DIALECT, payload, &Limits::default())
}

/// Returns class and text of the error.
fn refusal(payload: &[u8]) -> String {
    match read(payload) {
        Ok(value) => panic!("{payload:?} was read as {value:?}"),
        Err(error) => format!("{}: {}", error.class.name(), error.text()),
    }
}

fn int(number: i64) -> Value {
    Value::Int(number)
}

fn around(before: &[u8], middle: &[u8], after: &[u8]) -> Vec<u8> {
    [before, middle, after].concat()
}

#[test]
fn every_opcode_of_plain_data_is_read() {
    let big = || Value::BigInt(Box::new(BigInt::from(1) << 64));
    let cases: Vec<(&[u8], Value)> = vec![
        (b"N.", Value::None),
        (b"I01\n.", Value::Bool(true)),
        (b"I00\n.", Value::Bool(false)),
        (b"\x88.", Value::Bool(true)),
        (b"\x89.", Value::Bool(false)),
        (b"I-5\n.", Value::Int(-5)),
        (b"L-5L\n.", Value::Int(-5)),
        (b"L18446744073709551616L\n.", big()),
        (b"J\xff\xff\xff\xff.", Value::Int(-1)),
        (b"K\xff.", Value::Int(255)),
        (b"M\x00\x01.", Value::Int(256)),
        (b"\x8a\x00.", Value::Int(0)),
        (b"\x8a\x01\xfb.", Value::Int(-5)),
        (b"\x8a\x09\0\0\0\0\0\0\0\0\x01.", big()),
        (b"\x8b\x02\0\0\0\x00\x80.", Value::Int(-32768)),
        (b"F1.5\n.", Value::Float(1.5)),
        (b"G?\xf8\0\0\0\0\0\0.", Value::Float(1.5)),
        (b"S'it\\'s'\n.", "it's".into()),
        (b"S'\\xff'\n.", Value::Bytes(vec![0xff])),
        (b"T\x02\0\0\0ab.", "ab".into()),
        (b"U\x02ab.", "ab".into()),
        (b"U\x02\xc3\xa9.", "é".into()),
        (b"U\x01\xe9.", Value::Bytes(vec![0xe9])),
        (b"V\\u20ac\xe9\n.", "€é".into()),
        (b"X\x02\0\0\0\xc3\xa9.", "é".into()),
        (b"\x8c\x02\xc3\xa9.", "é".into()),
        (b"\x8d\x02\0\0\0\0\0\0\0\xc3\xa9.", "é".into()),
        (
            b"\x8c\x03\xed\xa0\x80.",
            Value::SurrogateStr([0xd800].into()),
        ),
        (b"B\x01\0\0\0\xff.", Value::Bytes(vec![0xff])),
        (b"C\x01\xff.", Value::Bytes(vec![0xff])),
        (b"\x8e\x01\0\0\0\0\0\0\0\xff.", Value::Bytes(vec![0xff])),
        (b"\x96\x01\0\0\0\0\0\0\0\xff.", Value::Bytes(vec![0xff])),
        (b").", Value::Tuple(vec![])),
        (b"(K\x01K\x02t.", Value::Tuple(vec![int(1), int(2)])),
        (b"K\x01\x85.", Value::Tuple(vec![int(1)])),
        (b"K\x01K\x02\x86.", Value::Tuple(vec![int(1), int(2)])),
        (
            b"K\x01K\x02K\x03\x87.",
            Value::Tuple(vec![int(1), int(2), int(3)]),
        ),
        (b"(K\x01l.", Value::List(vec![int(1)])),
        (b"]K\x01a.", Value::List(vec![int(1)])),
        (b"](K\x01K\x02e.", Value::List(vec![int(1), int(2)])),
        (b"(K\x01K\x02d.", Value::Dict(vec![(int(1), int(2))])),
        (b"}K\x01K\x02s.", Value::Dict(vec![(int(1), int(2))])),
        (
            b"}(K\x01K\x02K\x01K\x03u.",
            Value::Dict(vec![(int(1), int(3))]),
        ),
        (
            b"\x8f(K\x01K\x01K\x02\x90.",
            Value::Set(vec![int(1), int(2)]),
        ),
        (b"(K\x01\x91.", Value::FrozenSet(vec![int(1)])),
        (b"K\x010K\x02.", int(2)),
        (b"K\x02(K\x011.", int(2)),
        (b"K\x02(0.", int(2)),
        (b"K\x012\x86.", Value::Tuple(vec![int(1), int(1)])),
        (
            b"K\x01p0\n0g0\ng0\n\x86.",
            Value::Tuple(vec![int(1), int(1)]),
        ),
        (
            b"K\x01q\x01r\x02\0\0\0h\x01j\x02\0\0\0\x87.",
            Value::Tuple(vec![int(1), int(1), int(1)]),
        ),
        (
            b"K\x01\x94K\x02\x94h\x00h\x01\x86.",
            Value::Tuple(vec![int(1), int(2)]),
        ),
        (b"\x80\x04\x95\x02\0\0\0\0\0\0\0N.", Value::None),
        (b"c__builtin__\nEllipsis\n.", Value::Ellipsis),
        (b"N.ignored", Value::None),
    ];
    for (payload, value) in cases {
        assert_eq!(read(payload), Ok(value), "{payload:?}");
    }
}

#[test]
fn a_list_is_shared_until_the_pickle_ends() {
    // x = []; y = (x, x); x.append(1)
    let one = || Value::List(vec![int(1)]);
    assert_eq!(
        read(b"]\x94h\x00h\x00\x86\x94h\x00K\x01a0h\x01."),
        Ok(Value::Tuple(vec![one(), one()]))
    );
}

/// Each of these runs code, or imports a module, in Python's unpickler.
#[test]
fn pickles_that_would_run_code_are_refused_by_name() {
    let unsupported = |name: &str| format!("SerializeError: unsupported serialized class: {name}");
    let cases: &[(&[u8], &str)] = &[
        (b"cos\nsystem\n(S'exit'\ntR.", "os.system"),
        (
            b"\x80\x02cposix\nsystem\nX\x04\0\0\0exit\x85R.",
            "posix.system",
        ),
        (
            b"\x80\x04\x8c\x02os\x8c\x06system\x93\x8c\x04exit\x85R.",
            "os.system",
        ),
        (b"c__builtin__\neval\n(S'1'\ntR.", "__builtin__.eval"),
        (b"cbuiltins\ngetattr\n(N.", "builtins.getattr"),
        (b"cbuiltins\n__import__\n.", "builtins.__import__"),
        (b"(S'exit'\nios\nsystem\n.", "os.system"),
        (b"cdill._dill\n_load_type\n(S'eval'\ntR.", "builtins.eval"),
        (
            b"cdill._dill\n_create_function\n.",
            "dill._dill._create_function",
        ),
        (
            b"cdill._dill\n_import_module\n.",
            "dill._dill._import_module",
        ),
        (
            b"ccloudpickle.cloudpickle\nsubimport\n.",
            "cloudpickle.cloudpickle.subimport",
        ),
        (b"c__main__\nThing\n)\x81}b.", "__main__.Thing"),
        (b"ccopyreg\n__newobj__\n.", "copyreg.__newobj__"),
        // What Python would make of known names in unknown ways.
        (
            b"c_codecs\nencode\n(S'a'\nS'zlib_codec'\ntR.",
            "_codecs.encode",
        ),
        (
            b"ccopyreg\n_reconstructor\n(cbuiltins\nset\nc__builtin__\nobject\nNtR.",
            "copyreg._reconstructor",
        ),
        (b"cbuiltins\nset\n)\x81.", "set"),
        (b"cbuiltins\nbytes\nK\x05\x85R.", "bytes"),
        (
            b"cbuiltins\nbytearray\nJ\xff\xff\xff\x7f\x85R.",
            "bytearray",
        ),
        (b"cbuiltins\nset\n]N\x86R.", "set"),
    ];
    for (payload, name) in cases {
        assert_eq!(refusal(payload), unsupported(name), "{payload:?}");
    }
}

#[test]
fn what_is_no_plain_data_is_refused_as_python_does() {
    for (payload, text) in [
        (
            &b"K\x01)R."[..],
            "pickle calls an object that is not a class",
        ),
        (
            b"N}b.",
            "pickle gives a state to an object of type 'object'",
        ),
        (b"]}b.", "pickle gives a state to an object of type 'list'"),
        (
            b"cbuiltins\nset\n)R}b.",
            "pickle gives a state to an object of type 'set'",
        ),
        (
            b"cPyro4.core\nURI\n)\x81}a.",
            "pickle adds items to an object of type 'URI'",
        ),
        (
            b"cPyro4.core\nURI\n)}\x92.",
            "pickle creates an object in a way that no plain data needs",
        ),
        (
            b"(cPyro4.core\nURI\no.",
            "pickle creates an object in a way that no plain data needs",
        ),
        (b"\x82\x01.", "unregistered extension code"),
        (
            b"NQ.",
            "A load persistent id instruction was encountered, but no persistent_load function was specified.",
        ),
        (
            b"P1\n.",
            "A load persistent id instruction was encountered, but no persistent_load function was specified.",
        ),
        (
            b"\x97.",
            "pickle stream refers to out-of-band data but no *buffers* argument was given",
        ),
        (b"\xff.", "invalid load key, '\\xff'."),
        (b".", "unpickling stack underflow"),
        (b"N(.", "unpickling stack underflow"),
        (b"N(\x85.", "unpickling stack underflow"),
        (b"](a.", "unpickling stack underflow"),
        (b"t.", "could not find MARK"),
        (b"(Nd.", "odd number of items for SETITEMS"),
        (b"h\x07.", "Memo value not found at index 7"),
        (b"X\x05\0\0\0ab.", "pickle data was truncated"),
        (b"S'ab'", "pickle data was truncated"),
        (b"T\xff\xff\xff\xff.", "pickle has negative byte count"),
    ] {
        assert_eq!(refusal(payload), format!("UnpicklingError: {text}"));
    }
    assert_eq!(refusal(b""), "EOFError: Ran out of input");
    assert_eq!(refusal(b"\x80\x02N"), "EOFError: Ran out of input");
    assert_eq!(
        refusal(b"\x80\x06N."),
        "ValueError: unsupported pickle protocol: 6"
    );
}

#[test]
fn objects_of_pyro_are_read_in_all_forms() {
    let uri = Value::Uri(Box::new(Uri::object("o", Location::tcp("h", 1))));
    let state = b"(VPYRO\nVo\nNVh\nI1\ntb.";
    for maker in [
        &b"cPyro4.core\nURI\n)\x81"[..],
        b"\x8c\nPyro4.core\x8c\x03URI\x93)\x81",
        b"ccopy_reg\n_reconstructor\n(cPyro4.core\nURI\nc__builtin__\nobject\nNtR",
        b"ccopyreg\n_reconstructor\n(cPyro4.core\nURI\ncdill._dill\n_load_type\n(Vobject\ntRNtR",
        b"ccopy_reg\n_reconstructor\n(cPyro4.core\nURI\nccloudpickle.cloudpickle\n_builtin_type\n(S'ObjectType'\ntRNtR",
    ] {
        assert_eq!(read(&around(maker, state, b"")), Ok(uri.clone()), "{maker:?}");
    }
    // A state that no URI has.
    assert_eq!(
        refusal(b"cPyro4.core\nURI\n)\x81."),
        "TypeError: cannot unpack non-iterable NoneType object"
    );
    assert_eq!(
        refusal(b"cPyro4.core\nURI\n)\x81(NNNNNtb."),
        "PyroError: invalid uri"
    );
    let pyro5 = Dialect::new(Family::Pyro5, Serializer::Pickle);
    let payload = around(b"cPyro5.core\nURI\n)\x81", state, b"");
    assert_eq!(decode(pyro5, &payload, &Limits::default()), Ok(uri));
}

#[test]
fn class_dicts_stay_dicts() {
    let dict = Value::Dict(vec![("__class__".into(), "os.system".into())]);
    assert_eq!(
        DIALECT.decode(b"}V__class__\nVos.system\ns.", &Limits::default()),
        Ok(dict)
    );
}

#[test]
fn references_cannot_make_a_small_pickle_large() {
    // x = (); x = (x, x); … 100 times
    let nested = around(b")", &b"2\x86".repeat(100), b".");
    assert_eq!(
        refusal(&nested),
        "MessageTooLargeError: message has too many values"
    );
    // The same with the memo, in lists.
    let nested = around(b"]", &b"\x94](h\x00h\x00e".repeat(100), b".");
    assert!(read(&nested).is_ok());
    let nested: Vec<u8> = (0..100).fold(b"]\x94".to_vec(), |mut pickle, level| {
        pickle.extend([b']', 0x94, b'(', b'h', level, b'h', level, b'e']);
        pickle
    });
    assert_eq!(
        refusal(&around(&nested, b".", b"")),
        "MessageTooLargeError: message has too many values"
    );
    // One long text, often.
    let mut text = b"X\0\0\x01\0".to_vec();
    text.resize(5 + 0x10000, b'a');
    text.push(0x94);
    let often = around(&text, &around(b"(", &b"h\x00".repeat(1000), b"t"), b".");
    assert_eq!(
        refusal(&often),
        "MessageTooLargeError: message repeats too much of itself"
    );
    let twice = around(&text, b"h\x00\x86", b".");
    assert!(read(&twice).is_ok());
    // One long list, copied into many sets.
    let list = around(b"](", &b"K\x01".repeat(10_000), b"e\x940");
    let sets = b"cbuiltins\nset\nh\x00\x85R0".repeat(1000);
    assert_eq!(
        refusal(&around(&list, &sets, b"N.")),
        "MessageTooLargeError: message has too many values"
    );
    // One long text, converted to bytes many times.
    let bytes = b"c_codecs\nencode\nh\x00Vlatin1\n\x86R0".repeat(1000);
    assert_eq!(
        refusal(&around(&text, &bytes, b".")),
        "MessageTooLargeError: message repeats too much of itself"
    );
}

#[test]
fn nested_sets_take_no_more_time_than_other_values() {
    // x = frozenset(range(2000)); x = frozenset({x, 0}); …
    let nested = |levels: u8| {
        let int = |number: u16| [b'M', number as u8, (number >> 8) as u8];
        let content: Vec<u8> = (0..2000).flat_map(int).collect();
        let mut pickle = around(b"(", &content, b"\x91");
        for level in 0..levels {
            pickle.extend([0x94, b'0', b'(', b'h', level, b'K', 0, 0x91]);
        }
        around(&pickle, b".", b"")
    };
    assert!(read(&nested(2)).is_ok());
    assert_eq!(
        refusal(&nested(20)),
        "MessageTooLargeError: message nests sets that are too large"
    );
}

#[test]
fn batches_may_share_their_arguments() {
    // 500 calls with the same set of 100 tags.
    let tags: Vec<u8> = (0..100).flat_map(|tag| [b'K', tag]).collect();
    let tags = around(b"\x8f\x94(", &tags, b"\x90");
    let calls = around(
        b"](",
        &b"\x8c\x04ping)}\x8c\x01mh\x00s\x87".repeat(500),
        b"e",
    );
    let Ok(Value::Tuple(parts)) = read(&around(&tags, &calls, b"\x86.")) else {
        panic!("a batch is refused");
    };
    let [Value::Set(tags), Value::List(calls)] = parts.as_slice() else {
        panic!("{parts:?}");
    };
    assert_eq!((tags.len(), calls.len()), (100, 500));
    let kwargs = Value::Dict(vec![("m".into(), parts[0].clone())]);
    assert_eq!(
        calls[499],
        Value::Tuple(vec!["ping".into(), Value::Tuple(vec![]), kwargs])
    );
}

#[test]
fn objects_that_contain_themselves_are_refused() {
    let deep = "RecursionError: maximum recursion depth exceeded";
    assert_eq!(refusal(b"]\x94h\x00a."), deep);
    assert_eq!(refusal(b"}\x94K\x01h\x00s."), deep);
    assert_eq!(refusal(b"]\x94h\x00\x85a."), deep);
    assert_eq!(refusal(b"cPyro4.core\nProxy\n)\x81\x94h\x00b."), deep);
    assert_eq!(
        refusal(b"](h\x00."),
        "UnpicklingError: Memo value not found at index 0"
    );
    // With many items before the reference.
    let wide = around(b"]\x94(h\x00", &b"N".repeat(100_000), b"e.");
    assert_eq!(refusal(&wide), deep);
}

#[test]
fn nesting_is_limited_and_freed_without_recursion() {
    let nested = |count: usize| {
        around(
            b"",
            &around(&b"]".repeat(count), &b"a".repeat(count - 1), b""),
            b".",
        )
    };
    assert!(read(&nested(200)).is_ok());
    assert_eq!(
        refusal(&nested(201)),
        "RecursionError: maximum recursion depth exceeded"
    );
    assert_eq!(
        refusal(&nested(1_000_000)),
        "RecursionError: maximum recursion depth exceeded"
    );
}

#[test]
fn limits_hold_while_a_pickle_is_read() {
    let limits = Limits {
        value_count_max: 100,
        ..Limits::default()
    };
    for opcode in [&b"N"[..], b"(", b"]", b"2", b"\x94", b"K\x01"] {
        let payload = around(b"N", &opcode.repeat(200), b".");
        let error = decode(DIALECT, &payload, &limits).unwrap_err();
        assert_eq!(error.text(), "message has too many values", "{opcode:?}");
    }
    // A position in the memo that takes 100 GB.
    assert!(refusal(b"Nr\xff\xff\xff\xff.").starts_with("MessageTooLargeError"));
    assert!(refusal(b"Np99999999999\n.").starts_with("MessageTooLargeError"));
    assert!(refusal(b"Np-1\n.").starts_with("ValueError"));
}

#[test]
fn items_are_small() {
    assert_eq!(size_of::<graph::Item<'_>>(), 24);
}

#[test]
fn the_protocol_decides_about_names_and_short_forms() {
    let written = |protocol: u8, value: Value| {
        let dialect = Dialect {
            pickle_protocol: protocol,
            ..DIALECT
        };
        let mut out = Vec::new();
        dialect.encode(&value, &mut out).unwrap();
        assert_eq!(dialect.decode(&out, &Limits::default()), Ok(value));
        out
    };
    let set = || Value::Set(vec!["a".into()]);
    let two = b"\x80\x02c__builtin__\nset\n](X\x01\0\0\0ae\x85R.";
    assert_eq!(written(2, set()), two);
    assert_eq!(written(0, set()), two);
    assert_eq!(
        written(3, set()),
        b"\x80\x03cbuiltins\nset\n](X\x01\0\0\0ae\x85R."
    );
    assert_eq!(written(4, set()), b"\x80\x04\x8f(\x8c\x01a\x90.");
    assert_eq!(written(5, set()), b"\x80\x05\x8f(\x8c\x01a\x90.");
    assert_eq!(written(9, set()), b"\x80\x05\x8f(\x8c\x01a\x90.");
    let bytes = || Value::Bytes(vec![0xe9]);
    assert_eq!(
        written(2, bytes()),
        b"\x80\x02c_codecs\nencode\nX\x02\0\0\0\xc3\xa9X\x06\0\0\0latin1\x86R."
    );
    assert_eq!(written(3, bytes()), b"\x80\x03B\x01\0\0\0\xe9.");
}

#[test]
fn replies_use_no_protocol_that_the_request_does_not() {
    let highest = Dialect {
        pickle_protocol: PROTOCOL_MAX,
        ..DIALECT
    };
    let answered = |dialect: Dialect, request: &[u8]| dialect.answering(request).pickle_protocol;
    assert_eq!(answered(highest, b"\x80\x02N."), 2);
    assert_eq!(answered(highest, b"\x80\x04N."), 4);
    assert_eq!(answered(highest, b"\x80\x05N."), 5);
    assert_eq!(answered(highest, b"\x80\xffN."), 5);
    assert_eq!(answered(highest, b"N."), 2);
    assert_eq!(answered(DIALECT, b"\x80\x05N."), 2);
}

#[test]
fn python2_gets_exceptions_that_it_has() {
    let error = Value::Exception(Box::new(Exception::builtin("RecursionError", "deep")));
    let mut out = Vec::new();
    DIALECT.encode(&error, &mut out).unwrap();
    assert!(out.starts_with(b"\x80\x02cexceptions\nRuntimeError\nX\x04\0\0\0deep\x85R"));
}
