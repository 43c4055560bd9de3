//! `hearthd probe`: the health check of a container, which has no other HTTP client.
//!
//! It asks `/readyz` in the clear, so it needs no key, token or certificate, whatever the server demands of others.

use std::io::{self, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use crate::config::HttpAddress;

/// The longest time that connecting and reading may take, each.
const PATIENCE: Duration = Duration::from_secs(4);

/// Maximum length of the answer in bytes.
const ANSWER_LEN_MAX: u64 = 16 << 10;

/// Returns what the node at `address` says about itself. If no HTTP server is there, it is enough that `other_port`
/// accepts connections: the port for Pyro programs does so only once the node serves.
///
/// # Errors
/// The reason why the node is not ready.
pub(super) fn run(address: &HttpAddress, other_port: Option<u16>) -> Result<String, String> {
    let host = address.host.as_deref().filter(|host| !host.is_empty());
    let (host, port) = (host.unwrap_or("localhost"), address.port);
    let silence = |port, error| format!("no answer from {host} at port {port}: {error}");
    let answer = match (connect(host, port).and_then(ask), other_port) {
        (Err(error), Some(other)) if error.kind() == io::ErrorKind::ConnectionRefused => {
            connect(host, other).map_err(|error| silence(other, error))?;
            return Ok(format!("port {other} accepts connections"));
        }
        (answer, _) => answer.map_err(|error| silence(port, error))?,
    };
    let (head, body) = answer.split_once("\r\n\r\n").unwrap_or_default();
    let body = body.trim_end();
    match head.split(' ').nth(1) {
        Some("200") if body.starts_with("ready") => Ok(body.to_owned()),
        Some("503") if body.starts_with("not ready") => Err(body.to_owned()),
        Some("503") => Err("the HTTP server has too many connections".to_owned()),
        _ => Err(format!(
            "{host} at port {port} is no HTTP server of hearthd; give the port of --http"
        )),
    }
}

/// Connects to the first address of `host` that answers. A refusal outweighs other errors, such as a lack of IPv6.
fn connect(host: &str, port: u16) -> io::Result<TcpStream> {
    let mut failure = io::Error::from(io::ErrorKind::AddrNotAvailable);
    for address in (host, port).to_socket_addrs()? {
        match TcpStream::connect_timeout(&address, PATIENCE) {
            Ok(stream) => return Ok(stream),
            Err(_) if failure.kind() == io::ErrorKind::ConnectionRefused => {}
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

fn ask(mut stream: TcpStream) -> io::Result<String> {
    stream.set_read_timeout(Some(PATIENCE))?;
    stream.write_all(b"GET /readyz HTTP/1.0\r\n\r\n")?;
    let mut answer = Vec::new();
    let read = stream.take(ANSWER_LEN_MAX).read_to_end(&mut answer);
    match read {
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
            Err(io::ErrorKind::TimedOut.into())
        }
        Err(error) if answer.is_empty() => Err(error),
        _ => Ok(String::from_utf8_lossy(&answer).into_owned()),
    }
}
