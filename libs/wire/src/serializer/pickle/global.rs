//! The classes and functions that a pickle may name.
//!
//! A pickle names a class or function by module and name, and Python's unpickler imports and calls it. Here a
//! name is looked up in the two tables of this file, and stays the value of an enum: nothing is imported, and
//! nothing is called but the functions of this crate that build the value. Each entry is one that Pyro's own
//! clients send, from Python 2.7 or 3, with pickle, dill or cloudpickle.

use crate::serializer::builtin_exceptions;
use crate::serializer::classes;
use crate::{Exception, Family, PyroClass};

/// Maximum length of a name in an error text, in characters.
const SHOWN_LEN_MAX: usize = 200;

/// Exceptions that neither Pyro nor `builtins` defines, and that a name server may answer with.
const OTHER_ERRORS: &[&str] = &[
    "_pickle.UnpicklingError",
    "pickle.UnpicklingError",
    "sqlite3.DataError",
    "sqlite3.DatabaseError",
    "sqlite3.Error",
    "sqlite3.IntegrityError",
    "sqlite3.InterfaceError",
    "sqlite3.InternalError",
    "sqlite3.NotSupportedError",
    "sqlite3.OperationalError",
    "sqlite3.ProgrammingError",
    "struct.error",
    "zlib.error",
];

/// Classes of values that an application may put into the data of its handshake. Python's error texts name
/// them with their module.
const OPAQUE: &[&str] = &[
    "datetime.date",
    "datetime.datetime",
    "datetime.time",
    "datetime.timedelta",
    "datetime.timezone",
    "decimal.Decimal",
];

/// A class or function that a pickle may name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Global {
    /// A class whose objects are made of arguments and a state.
    Class(Class),
    /// `object`, the base class that `copyreg._reconstructor` is given.
    Object,
    /// `copyreg._reconstructor`, which makes the objects of protocols 0 and 1.
    Reconstructor,
    /// The functions with which dill and cloudpickle name built-in types.
    LoadType,
    /// `_codecs.encode`, which makes the `bytes` of protocols 0 to 2.
    Encode,
    /// `set`.
    Set,
    /// `frozenset`.
    FrozenSet,
    /// `bytes`.
    Bytes,
    /// `bytearray`.
    ByteArray,
    /// `complex`.
    Complex,
    /// `collections.OrderedDict`.
    OrderedDict,
    /// The constant `Ellipsis`.
    Ellipsis,
}

/// A class whose objects are data for Hearth.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Class {
    /// `Pyro4.core.URI`.
    Uri,
    /// `Pyro4.core.Proxy`.
    Proxy,
    /// `Pyro4.futures._ExceptionWrapper`, the item for a failed call of a batch.
    ExceptionWrapper,
    /// One of Pyro's exceptions.
    PyroError(PyroClass),
    /// A built-in exception.
    BuiltinError(&'static str),
    /// One of [`OTHER_ERRORS`].
    OtherError(&'static str),
    /// A class whose objects Hearth does not interpret, with its name in Python's error texts.
    Opaque(&'static str),
}

impl Global {
    /// Looks up a name. Pyro's classes are those of `family`.
    ///
    /// # Errors
    /// `SerializeError` with the name, as Pyro's other serializers raise it for a class that they do not know.
    pub(super) fn find(family: Family, module: &str, name: &str) -> Result<Self, Exception> {
        let global = match module {
            // Python 3 writes Python 2's names up to protocol 2.
            "builtins" | "__builtin__" | "exceptions" => Self::builtin(name),
            "copyreg" | "copy_reg" if name == "_reconstructor" => Some(Self::Reconstructor),
            "dill._dill" | "dill.dill" if name == "_load_type" => Some(Self::LoadType),
            "cloudpickle.cloudpickle" if name == "_builtin_type" => Some(Self::LoadType),
            "_codecs" if name == "encode" => Some(Self::Encode),
            "collections" if name == "OrderedDict" => Some(Self::OrderedDict),
            _ => Class::find(family, module, name).map(Self::Class),
        };
        global.ok_or_else(|| {
            let mut shown = format!("{module}.{name}");
            if let Some((end, _)) = shown.char_indices().nth(SHOWN_LEN_MAX) {
                shown.truncate(end);
            }
            classes::unsupported(&shown)
        })
    }

    fn builtin(name: &str) -> Option<Self> {
        Some(match name {
            "object" => Self::Object,
            "set" => Self::Set,
            "frozenset" => Self::FrozenSet,
            "bytes" => Self::Bytes,
            "bytearray" => Self::ByteArray,
            "complex" => Self::Complex,
            "Ellipsis" => Self::Ellipsis,
            _ => Self::Class(Class::BuiltinError(builtin_exceptions::canonical(name)?)),
        })
    }

    /// Looks up a built-in type by the name that dill and cloudpickle give it: its own, or in Python 2 the one
    /// in the module `types`.
    ///
    /// # Errors
    /// Those of [`Self::find`].
    pub(super) fn load_type(family: Family, name: &str) -> Result<Self, Exception> {
        let name = match name {
            "ObjectType" => "object",
            "ComplexType" => "complex",
            name => name,
        };
        Self::find(family, "builtins", name)
    }

    /// The name in error texts.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Class(class) => class.name(),
            Self::Object => "object",
            Self::Reconstructor => "copyreg._reconstructor",
            Self::LoadType => "_load_type",
            Self::Encode => "_codecs.encode",
            Self::Set => "set",
            Self::FrozenSet => "frozenset",
            Self::Bytes => "bytes",
            Self::ByteArray => "bytearray",
            Self::Complex => "complex",
            Self::OrderedDict => "collections.OrderedDict",
            Self::Ellipsis => "ellipsis",
        }
    }
}

impl Class {
    fn find(family: Family, module: &str, name: &str) -> Option<Self> {
        let listed = |names: &[&'static str]| {
            let is_it = |listed: &&&str| listed.rsplit_once('.') == Some((module, name));
            names.iter().find(is_it).copied()
        };
        match (family, module, name) {
            (Family::Pyro4, "Pyro4.core", "URI") | (Family::Pyro5, "Pyro5.core", "URI") => {
                Some(Self::Uri)
            }
            (Family::Pyro4, "Pyro4.core", "Proxy") | (Family::Pyro5, "Pyro5.client", "Proxy") => {
                Some(Self::Proxy)
            }
            (Family::Pyro4, "Pyro4.futures", "_ExceptionWrapper")
            | (Family::Pyro5, "Pyro5.core", "_ExceptionWrapper") => Some(Self::ExceptionWrapper),
            (Family::Pyro4, "Pyro4.errors", _) | (Family::Pyro5, "Pyro5.errors", _) => {
                PyroClass::from_name(name).map(Self::PyroError)
            }
            (_, "uuid", "UUID") => Some(Self::Opaque("UUID")),
            _ => listed(OPAQUE)
                .map(Self::Opaque)
                .or_else(|| listed(OTHER_ERRORS).map(Self::OtherError)),
        }
    }

    /// The name in error texts.
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Uri => "URI",
            Self::Proxy => "Proxy",
            Self::ExceptionWrapper => "_ExceptionWrapper",
            Self::PyroError(class) => class.name(),
            Self::BuiltinError(name) | Self::OtherError(name) | Self::Opaque(name) => name,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_looked_up_and_nothing_else_is_known() {
        let find = |module, name| Global::find(Family::Pyro4, module, name);
        assert_eq!(find("Pyro4.core", "URI"), Ok(Global::Class(Class::Uri)));
        assert_eq!(find("__builtin__", "set"), find("builtins", "set"));
        assert_eq!(
            find("exceptions", "IOError"),
            Ok(Global::Class(Class::BuiltinError("OSError")))
        );
        assert_eq!(
            find("datetime", "date"),
            Ok(Global::Class(Class::Opaque("datetime.date")))
        );
        for (module, name) in [
            ("os", "system"),
            ("posix", "system"),
            ("builtins", "eval"),
            ("builtins", "getattr"),
            ("builtins", "set.__class__"),
            ("builtins", "OSError.__init__"),
            ("builtins", "str"),
            ("Pyro4.core", "Daemon"),
            ("Pyro4.core", "URI.__init__"),
            ("Pyro4.errors", "sys"),
            ("Pyro5.core", "URI"),
            ("dill._dill", "_eval_repr"),
            ("dill._dill", "_import_module"),
            ("cloudpickle.cloudpickle", "_make_function"),
            ("_codecs", "decode"),
            ("datetime", "sys"),
            ("", ""),
        ] {
            let text = format!("unsupported serialized class: {module}.{name}");
            let refusal = Exception::pyro(PyroClass::SerializeError, text);
            assert_eq!(find(module, name), Err(refusal));
        }
    }

    #[test]
    fn long_names_are_cut_in_errors() {
        let error = Global::find(Family::Pyro4, "m", &"é".repeat(9999)).unwrap_err();
        assert!(error.text().len() < 500);
    }
}
