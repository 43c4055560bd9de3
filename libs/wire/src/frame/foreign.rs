//! Other protocols that programs speak to a Pyro port by mistake, recognised by their first bytes.

/// The protocol of a peer that does not speak Pyro.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Foreign {
    /// TLS: a Pyro program whose setting `SSL` is on, or its server.
    Tls,
    /// HTTP: a browser, a health check, or a web server.
    Http,
    /// Another protocol.
    Unknown,
}

/// First letters of HTTP requests and answers.
const HTTP: [&[u8]; 8] = [
    b"GET ", b"HEAD", b"POST", b"PUT ", b"DELE", b"OPTI", b"CONN", b"HTTP",
];

impl Foreign {
    /// Returns the protocol whose message or record begins with `bytes`. `None` if `bytes` may be the start of a Pyro
    /// message, and for no bytes at all.
    pub fn of(bytes: &[u8]) -> Option<Self> {
        let is_pyro = b"PYRO"
            .iter()
            .zip(bytes)
            .all(|(letter, byte)| letter == byte);
        if is_pyro {
            return None;
        }
        Some(match bytes {
            // The type of a TLS record, from change_cipher_spec to application_data, and the major version.
            [0x14..=0x17, 3, ..] => Self::Tls,
            _ if HTTP.iter().any(|start| bytes.starts_with(start)) => Self::Http,
            _ => Self::Unknown,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn protocols_are_recognised_by_their_first_bytes() {
        for (bytes, protocol) in [
            (&b""[..], None),
            (b"PY", None),
            (b"PYRO\x01\xf6", None),
            (b"PYRE", Some(Foreign::Unknown)),
            (b"\x16\x03\x01\x02\x00\x01", Some(Foreign::Tls)),
            (b"\x15\x03\x03\x00\x02\x02\x46", Some(Foreign::Tls)),
            (b"GET / HTTP/1.1\r\n", Some(Foreign::Http)),
            (b"HTTP/1.1 400 Bad Request", Some(Foreign::Http)),
            (b"SSH-2.0-OpenSSH", Some(Foreign::Unknown)),
        ] {
            assert_eq!(Foreign::of(bytes), protocol, "{bytes:?}");
        }
    }
}
