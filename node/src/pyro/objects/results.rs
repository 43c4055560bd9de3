//! The results and errors of the service as Python's values and exceptions.

use hearth_storage::PatternError;
use hearth_wire::{DecodeError, Dialect, Exception, Family, Limits, PyroClass, Serializer, Value};
use serde::Serialize;

use crate::service::{Changed, ServiceError};

impl From<ServiceError> for Exception {
    fn from(error: ServiceError) -> Self {
        match &error {
            ServiceError::Invalid(text) => Self::value_error(text),
            ServiceError::InvalidUri(text) => Self::pyro(PyroClass::PyroError, text),
            ServiceError::TooLarge { .. } => {
                Self::pyro(PyroClass::MessageTooLargeError, error.to_string())
            }
            ServiceError::Pattern(error @ PatternError::RepetitionTooLarge) => {
                Self::builtin("OverflowError", error.to_string())
            }
            ServiceError::Pattern(error @ PatternError::TooDeep) => {
                Self::builtin("RecursionError", error.to_string())
            }
            _ => Self::naming(error.to_string()),
        }
    }
}

/// Returns the result of a change for a client of `family`, each of which has its own words for a large message.
pub(crate) fn changed(
    result: Result<Changed, ServiceError>,
    family: Family,
) -> Result<Value, Exception> {
    match result {
        Ok(Changed::Done) => Ok(Value::None),
        Ok(Changed::Removed(count)) => Ok(int(count)),
        Ok(Changed::Granted(id)) => Ok(id.to_string().into()),
        Err(ServiceError::TooLarge { len, max, detail }) => {
            let text = format!("{}: {detail}", DecodeError::TooLarge { family, len, max });
            Err(Exception::pyro(PyroClass::MessageTooLargeError, text))
        }
        Err(error) => Err(error.into()),
    }
}

pub(crate) fn int(count: u64) -> Value {
    Value::Int(i64::try_from(count).unwrap_or(i64::MAX))
}

/// Returns a result as plain dicts, lists, texts and numbers, which any proxy can read: as Python would read the JSON
/// that the HTTP API sends.
pub(crate) fn plain(result: &impl Serialize) -> Result<Value, Exception> {
    let json = serde_json::to_vec(result).map_err(|error| Exception::naming(error.to_string()))?;
    Dialect::new(Family::Pyro5, Serializer::Json).decode(&json, &Limits::default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plain_result_keeps_its_order_and_any_text() {
        #[derive(Serialize)]
        struct Record {
            z: Option<u64>,
            a: [&'static str; 3],
        }
        let a = ["__class__", "\0\"\\\u{1f600}", "\\ud83d"];
        let texts = Value::List(a.map(Value::from).into());
        let expected = Value::Dict(vec![("z".into(), Value::None), ("a".into(), texts)]);
        assert_eq!(plain(&Record { z: None, a }), Ok(expected));
    }
}
