//! Names and URIs. Both follow from a number, so a response can be checked without a copy of the registry.

/// The ports of URIs. All have five digits, so all values have the same length.
const PORT_MIN: u64 = 20_000;
const PORT_COUNT: u64 = 40_000;

pub fn name(number: u64) -> String {
    format!("svc.{number:08}")
}

/// Returns the object id: a hash of the number, so that the response for another name does not pass.
pub fn object(number: u64) -> String {
    format!("o{:016x}", Random(number).next())
}

/// Returns a URI whose port depends on `version`, so that a registration changes the value.
pub fn uri(number: u64, version: u64) -> String {
    format!(
        "PYRO:{}@127.0.0.1:{}",
        object(number),
        PORT_MIN + version % PORT_COUNT
    )
}

/// Returns the version of a value that contains this name's object id and, after it, the host and a port.
///
/// The value is a URI as a string, or the fields of a serialized URI object.
pub fn version_in(number: u64, value: &[u8]) -> Option<u64> {
    fn after<'a>(value: &'a [u8], part: &[u8]) -> Option<&'a [u8]> {
        Some(&value[memchr::memmem::find(value, part)? + part.len()..])
    }
    let rest = after(after(value, object(number).as_bytes())?, b"127.0.0.1")?;
    let digits = rest
        .split(|byte| !byte.is_ascii_digit())
        .find(|digits| !digits.is_empty())?;
    let port: u64 = str::from_utf8(digits).ok()?.parse().ok()?;
    port.checked_sub(PORT_MIN)
        .filter(|version| *version < PORT_COUNT)
}

/// The SplitMix64 generator.
pub struct Random(pub u64);

impl Random {
    pub fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut bits = self.0;
        bits = (bits ^ (bits >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        bits = (bits ^ (bits >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        bits ^ (bits >> 31)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_uri_of_the_same_name_has_a_version() {
        assert_eq!(version_in(7, uri(7, 3).as_bytes()), Some(3));
        assert_eq!(version_in(8, uri(7, 3).as_bytes()), None);
        assert_eq!(version_in(7, b""), None);
    }
}
