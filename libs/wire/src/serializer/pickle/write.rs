//! The pickle writer. It never refers to an earlier object, so a reply can be written as it is made.
//!
//! Protocol 2 is for Python 2.7 as well: it names classes as Python 2 does, which Python 3 translates. From
//! protocol 3 on the names are those of Python 3, and bytes have opcodes of their own; protocol 4 makes short
//! texts and sets shorter.

use num_bigint::BigInt;

use super::opcode as op;
use crate::serializer::{DictItems, utf8};
use crate::uri::UriObject;
use crate::{Dialect, EncodeError, Exception, ExceptionClass, Family, Uri, Value};

/// Appends `value` to `out` as a whole pickle.
///
/// # Errors
/// [`EncodeError`] for an object that Hearth does not interpret, or a length that does not fit its field. `out`
/// may then hold a part of the payload.
pub(in crate::serializer) fn encode(
    dialect: Dialect,
    value: &Value,
    out: &mut Vec<u8>,
) -> Result<(), EncodeError> {
    let mut writer = Writer::start(dialect, out);
    writer.value(value)?;
    writer.out.push(op::STOP);
    Ok(())
}

/// Appends a dict as [`encode`] does, from an iterator, so that the items need not be in memory together.
pub(in crate::serializer) fn encode_dict(
    dialect: Dialect,
    items: impl DictItems,
    out: &mut Vec<u8>,
) -> Result<(), EncodeError> {
    let mut writer = Writer::start(dialect, out);
    writer.dict(items)?;
    writer.out.push(op::STOP);
    Ok(())
}

struct Writer<'o> {
    family: Family,
    protocol: u8,
    out: &'o mut Vec<u8>,
}

impl<'o> Writer<'o> {
    fn start(dialect: Dialect, out: &'o mut Vec<u8>) -> Self {
        let protocol = dialect
            .pickle_protocol
            .clamp(super::PROTOCOL_MIN, super::PROTOCOL_MAX);
        out.extend_from_slice(&[op::PROTO, protocol]);
        Self {
            family: dialect.family,
            protocol,
            out,
        }
    }

    fn value(&mut self, value: &Value) -> Result<(), EncodeError> {
        match value {
            Value::None => self.out.push(op::NONE),
            Value::Bool(true) => self.out.push(op::NEWTRUE),
            Value::Bool(false) => self.out.push(op::NEWFALSE),
            Value::Int(number) => self.int(*number),
            Value::BigInt(number) => self.big_int(number)?,
            Value::Float(number) => self.float(*number),
            Value::Complex(real, imaginary) => {
                self.global("builtins", "complex");
                self.float(*real);
                self.float(*imaginary);
                self.out.extend_from_slice(&[op::TUPLE2, op::REDUCE]);
            }
            Value::Ellipsis => self.global("builtins", "Ellipsis"),
            Value::Str(text) => self.text(text.as_bytes())?,
            Value::SurrogateStr(points) => self.text(&utf8::surrogate_bytes(points))?,
            Value::Bytes(bytes) => self.bytes(bytes)?,
            Value::Tuple(items) => self.tuple(items)?,
            Value::List(items) => self.list(items)?,
            Value::Set(items) => self.set(items)?,
            Value::FrozenSet(items) => self.frozen_set(items)?,
            Value::Dict(items) => self.dict(items.iter())?,
            Value::Uri(uri) => self.uri(uri)?,
            Value::Exception(exception) => self.exception(exception)?,
            Value::ExceptionWrapper(exception) => {
                self.global(
                    match self.family {
                        Family::Pyro4 => "Pyro4.futures",
                        Family::Pyro5 => "Pyro5.core",
                    },
                    "_ExceptionWrapper",
                );
                self.out.extend_from_slice(&[op::EMPTY_TUPLE, op::NEWOBJ]);
                self.out.push(op::EMPTY_DICT);
                self.text(b"exception")?;
                self.exception(exception)?;
                self.out.extend_from_slice(&[op::SETITEM, op::BUILD]);
            }
            Value::Object(_) => {
                return Err(EncodeError::Unserializable {
                    type_name: value.type_name().to_owned(),
                });
            }
        }
        Ok(())
    }

    fn int(&mut self, number: i64) {
        if let Ok(number) = u8::try_from(number) {
            self.out.extend_from_slice(&[op::BININT1, number]);
        } else if let Ok(number) = i32::try_from(number) {
            self.out.push(op::BININT);
            self.out.extend_from_slice(&number.to_le_bytes());
        } else {
            self.out.extend_from_slice(&[op::LONG1, 8]);
            self.out.extend_from_slice(&number.to_le_bytes());
        }
    }

    fn big_int(&mut self, number: &BigInt) -> Result<(), EncodeError> {
        let bytes = number.to_signed_bytes_le();
        let len = i32::try_from(bytes.len()).map_err(|_| EncodeError::TooLarge {
            len: bytes.len(),
            max: i32::MAX as usize,
        })?;
        self.out.push(op::LONG4);
        self.out.extend_from_slice(&len.to_le_bytes());
        self.out.extend_from_slice(&bytes);
        Ok(())
    }

    fn float(&mut self, number: f64) {
        self.out.push(op::BINFLOAT);
        self.out.extend_from_slice(&number.to_be_bytes());
    }

    /// Appends text as UTF-8.
    fn text(&mut self, text: &[u8]) -> Result<(), EncodeError> {
        match u8::try_from(text.len()) {
            Ok(len) if self.protocol >= 4 => {
                self.out.extend_from_slice(&[op::SHORT_BINUNICODE, len]);
            }
            _ => self.len(op::BINUNICODE, text.len())?,
        }
        self.out.extend_from_slice(text);
        Ok(())
    }

    fn bytes(&mut self, bytes: &[u8]) -> Result<(), EncodeError> {
        if self.protocol >= 3 {
            self.len(op::BINBYTES, bytes.len())?;
            self.out.extend_from_slice(bytes);
            return Ok(());
        }
        // Python 2's `str`, made of a text that both Pythons read alike.
        let text: String = bytes.iter().copied().map(char::from).collect();
        self.global("_codecs", "encode");
        self.text(text.as_bytes())?;
        self.text(b"latin1")?;
        self.out.extend_from_slice(&[op::TUPLE2, op::REDUCE]);
        Ok(())
    }

    fn len(&mut self, opcode: u8, len: usize) -> Result<(), EncodeError> {
        let field = u32::try_from(len).map_err(|_| EncodeError::TooLarge {
            len,
            max: u32::MAX as usize,
        })?;
        self.out.push(opcode);
        self.out.extend_from_slice(&field.to_le_bytes());
        Ok(())
    }

    fn items(&mut self, items: &[Value]) -> Result<(), EncodeError> {
        items.iter().try_for_each(|item| self.value(item))
    }

    fn tuple(&mut self, items: &[Value]) -> Result<(), EncodeError> {
        let opcode = match items.len() {
            0 => op::EMPTY_TUPLE,
            1 => op::TUPLE1,
            2 => op::TUPLE2,
            3 => op::TUPLE3,
            _ => {
                self.out.push(op::MARK);
                op::TUPLE
            }
        };
        self.items(items)?;
        self.out.push(opcode);
        Ok(())
    }

    fn list(&mut self, items: &[Value]) -> Result<(), EncodeError> {
        self.out.extend_from_slice(&[op::EMPTY_LIST, op::MARK]);
        self.items(items)?;
        self.out.push(op::APPENDS);
        Ok(())
    }

    fn set(&mut self, items: &[Value]) -> Result<(), EncodeError> {
        if self.protocol < 4 {
            return self.set_of_list("set", items);
        }
        self.out.extend_from_slice(&[op::EMPTY_SET, op::MARK]);
        self.items(items)?;
        self.out.push(op::ADDITEMS);
        Ok(())
    }

    fn frozen_set(&mut self, items: &[Value]) -> Result<(), EncodeError> {
        if self.protocol < 4 {
            return self.set_of_list("frozenset", items);
        }
        self.out.push(op::MARK);
        self.items(items)?;
        self.out.push(op::FROZENSET);
        Ok(())
    }

    fn set_of_list(&mut self, class: &str, items: &[Value]) -> Result<(), EncodeError> {
        self.global("builtins", class);
        self.list(items)?;
        self.out.extend_from_slice(&[op::TUPLE1, op::REDUCE]);
        Ok(())
    }

    fn dict(&mut self, mut items: impl DictItems) -> Result<(), EncodeError> {
        self.out.extend_from_slice(&[op::EMPTY_DICT, op::MARK]);
        while let Some((key, value)) = items.next_item() {
            self.value(key)?;
            self.value(value)?;
        }
        self.out.push(op::SETITEMS);
        Ok(())
    }

    /// Appends the name of a class or function. `module` is that of Python 3.
    fn global(&mut self, module: &str, name: &str) {
        let module = match module {
            "builtins" if self.protocol < 3 => "__builtin__",
            module => module,
        };
        self.out.push(op::GLOBAL);
        for line in [module, name] {
            self.out.extend_from_slice(line.as_bytes());
            self.out.push(b'\n');
        }
    }

    fn uri(&mut self, uri: &Uri) -> Result<(), EncodeError> {
        let state = uri.state();
        self.global(
            match self.family {
                Family::Pyro4 => "Pyro4.core",
                Family::Pyro5 => "Pyro5.core",
            },
            "URI",
        );
        self.out
            .extend_from_slice(&[op::EMPTY_TUPLE, op::NEWOBJ, op::MARK]);
        self.text(state.protocol.as_bytes())?;
        match state.object {
            UriObject::Text(object) => self.text(object.as_bytes())?,
            UriObject::Tags(tags) => {
                let tags: Vec<Value> = tags.iter().map(|tag| tag.as_str().into()).collect();
                self.set(&tags)?;
            }
        }
        for text in [state.sockname, state.host] {
            match text {
                Some(text) => self.text(text.as_bytes())?,
                None => self.out.push(op::NONE),
            }
        }
        match state.port {
            Some(port) => self.int(port),
            None => self.out.push(op::NONE),
        }
        self.out.extend_from_slice(&[op::TUPLE, op::BUILD]);
        Ok(())
    }

    fn exception(&mut self, exception: &Exception) -> Result<(), EncodeError> {
        match &exception.class {
            ExceptionClass::Builtin(name) if self.protocol < 3 => {
                self.global("exceptions", python2_exception(name));
            }
            class => {
                let name = class.wire_name(self.family);
                let (module, name) = name.rsplit_once('.').unwrap_or(("builtins", &name));
                self.global(module, name);
            }
        }
        self.tuple(&exception.args)?;
        self.out.extend_from_slice(&[op::REDUCE, op::EMPTY_DICT]);
        self.text(b"_pyroTraceback")?;
        let lines = exception.traceback_lines(self.family);
        let lines: Vec<Value> = lines.into_iter().map(Value::Str).collect();
        self.list(&lines)?;
        self.out.extend_from_slice(&[op::SETITEM, op::BUILD]);
        Ok(())
    }
}

/// The closest exception that Python 2 has: a base class of those that are new in Python 3.
fn python2_exception(name: &str) -> &str {
    match name {
        "BlockingIOError"
        | "BrokenPipeError"
        | "ChildProcessError"
        | "ConnectionAbortedError"
        | "ConnectionError"
        | "ConnectionRefusedError"
        | "ConnectionResetError"
        | "FileExistsError"
        | "FileNotFoundError"
        | "InterruptedError"
        | "IsADirectoryError"
        | "NotADirectoryError"
        | "PermissionError"
        | "ProcessLookupError"
        | "TimeoutError" => "OSError",
        "PythonFinalizationError" | "RecursionError" => "RuntimeError",
        "ModuleNotFoundError" => "ImportError",
        "EncodingWarning" | "ResourceWarning" => "Warning",
        "ExceptionGroup" | "StopAsyncIteration" => "Exception",
        "BaseExceptionGroup" => "BaseException",
        name => name,
    }
}
