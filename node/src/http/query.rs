//! Percent-encoded text in the target of a request: names in its path, and the parameters of its query.
//!
//! Nothing is normalised. A name may be any text, `..` and `%2F` included.

use super::problem::Problem;

/// The parameters of a query.
#[derive(Debug)]
pub(super) struct Parameters(Vec<(String, String)>);

impl Parameters {
    /// Reads the query of a request, whose parameters must be among `known`.
    ///
    /// # Errors
    /// [`Problem`] with the name of a parameter that is unknown or not UTF-8.
    pub(super) fn parse(query: Option<&str>, known: &[&str]) -> Result<Self, Problem> {
        let mut parameters = Vec::new();
        let pairs = query.unwrap_or_default().split('&');
        for pair in pairs.filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            let name = decoded(name, true)
                .ok_or_else(|| Problem::invalid("the name of a parameter is not UTF-8"))?;
            if !known.contains(&name.as_str()) {
                let expected = match known {
                    [] => "there are none here".to_owned(),
                    known => format!("expected {}", known.join(", ")),
                };
                let name: String = name.chars().take(100).collect();
                return Err(Problem::invalid(format!(
                    "unknown parameter {name:?}: {expected}"
                )));
            }
            let value = decoded(value, true).ok_or_else(|| {
                Problem::invalid(format!(
                    "invalid parameter {name}: expected percent-encoded UTF-8"
                ))
            })?;
            parameters.push((name, value));
        }
        Ok(Self(parameters))
    }

    /// Takes all values of a parameter.
    pub(super) fn all(&mut self, name: &str) -> Vec<String> {
        let found = self.0.extract_if(.., |pair| pair.0 == name);
        found.map(|(_, value)| value).collect()
    }

    /// Takes the value of a parameter that is given once at most.
    ///
    /// # Errors
    /// [`Problem`] with the name of the parameter if it is repeated.
    pub(super) fn one(&mut self, name: &str) -> Result<Option<String>, Problem> {
        let mut values = self.all(name);
        let value = values.pop();
        if !values.is_empty() {
            return Err(Problem::invalid(format!(
                "parameter {name} is given more than once"
            )));
        }
        Ok(value)
    }

    /// Takes a parameter that is `true` or `false`, and false by default.
    pub(super) fn flag(&mut self, name: &str) -> Result<bool, Problem> {
        self.flag_or(name, false)
    }

    /// Takes a parameter that is `true` or `false`, or else has a default.
    pub(super) fn flag_or(&mut self, name: &str, default: bool) -> Result<bool, Problem> {
        let flag = self.one(name)?.map_or(Ok(default), |text| text.parse());
        flag.map_err(|_| Problem::invalid(format!("invalid {name}: expected true or false")))
    }

    /// Takes a parameter that is the number of items in an answer. The service checks its range.
    pub(super) fn count(&mut self, name: &str) -> Result<Option<i64>, Problem> {
        let count = self.one(name)?.map(|text| text.parse()).transpose();
        count.map_err(|_| {
            Problem::invalid(format!("invalid {name}: expected a number from 1 to 1000"))
        })
    }
}

/// Returns the id in a path below `/api/v1/leases/`. No id needs percent-encoding.
pub(super) fn lease(path: &str) -> &str {
    let rest = path.trim_prefix("/api/v1/leases/");
    rest.trim_suffix("/renew")
}

/// Decodes the name in the path of a request, which is everything behind `/api/v1/names/`.
///
/// # Errors
/// [`Problem`] if it is not UTF-8.
pub(super) fn name(path: &str) -> Result<String, Problem> {
    let encoded = path.trim_prefix("/api/v1/names/");
    decoded(encoded, false)
        .ok_or_else(|| Problem::invalid("invalid name in the path: expected percent-encoded UTF-8"))
}

/// Decodes `%` and two hexadecimal digits, and `+` as a space if `plus_is_space`. Returns `None` if digits are missing or
/// the result is not UTF-8.
fn decoded(text: &str, plus_is_space: bool) -> Option<String> {
    let mut decoded = Vec::with_capacity(text.len());
    let mut bytes = text.bytes();
    while let Some(byte) = bytes.next() {
        decoded.push(match byte {
            b'%' => (digit(bytes.next()?)? << 4) | digit(bytes.next()?)?,
            b'+' if plus_is_space => b' ',
            byte => byte,
        });
    }
    String::from_utf8(decoded).ok()
}

fn digit(byte: u8) -> Option<u8> {
    let digit = char::from(byte).to_digit(16)?;
    u8::try_from(digit).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_taken_as_they_are() {
        for (encoded, expected) in [
            ("", Some("")),
            ("sensor.1", Some("sensor.1")),
            ("a%2Fb/../c", Some("a/b/../c")),
            ("100%25+1", Some("100%+1")),
            ("%00%0a%C3%BC", Some("\0\nü")),
            ("%", None),
            ("%4", None),
            ("%zz", None),
            ("%+1", None),
            ("%ff", None),
            ("%ED%A0%80", None),
        ] {
            assert_eq!(name(encoded).ok().as_deref(), expected, "{encoded}");
        }
    }

    #[test]
    fn parameters_are_exact() {
        let known = ["prefix", "tag"];
        let query = Some("tag=a+b&prefix=%26&&tag=");
        let mut parameters = Parameters::parse(query, &known).expect("valid");
        assert_eq!(
            parameters.one("prefix").expect("once").as_deref(),
            Some("&")
        );
        assert_eq!(parameters.all("tag"), ["a b", ""]);
        assert_eq!(parameters.one("tag").expect("none left"), None);

        for query in ["other=1", "prefix=%ff", "%ff=1", "Prefix=1"] {
            assert!(Parameters::parse(Some(query), &known).is_err(), "{query}");
        }
        let mut twice = Parameters::parse(Some("prefix=1&prefix=1"), &known).expect("valid");
        assert!(twice.one("prefix").is_err());
    }
}
