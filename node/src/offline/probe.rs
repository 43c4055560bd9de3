//! `hearthd probe`: the health check of a container, which has no other HTTP client.
//!
//! It asks `/readyz` in the clear, so it needs no key, token or certificate, whatever the server demands of others.

use std::io::{self, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use crate::config::{Bind, HttpAddress};
use crate::settings::OfflineSettings;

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
    let (host, port) = (or_localhost(address.host.as_deref()), address.port);
    let answer = match (connect(host, port).and_then(ask), other_port) {
        (Err(error), Some(other)) if error.kind() == io::ErrorKind::ConnectionRefused => {
            return knock(host, other);
        }
        (answer, _) => answer.map_err(|error| silence(host, port, &error))?,
    };
    let (head, body) = answer.split_once("\r\n\r\n").unwrap_or_default();
    let body = body.trim_end();
    match head.split(' ').nth(1) {
        Some("200") if body.starts_with("ready") => Ok(body.to_owned()),
        Some("503") if body.starts_with("not ready") => Err(body.to_owned()),
        Some("503") => Err("the HTTP server has too many connections".to_owned()),
        _ => Err(format!(
            "{host} at port {port} is not the HTTP server of hearthd; give the port of --http"
        )),
    }
}

/// Asks the node that has these settings: at its HTTP port, or else at its socket for Pyro programs.
///
/// # Errors
/// The reason why the node is not ready, or cannot be asked.
pub(super) fn run_as_configured(settings: &OfflineSettings) -> Result<String, String> {
    match (&settings.http, &settings.bind) {
        (Some(HttpAddress { port: 0, .. }), _) | (None, Bind::Tcp { port: 0, .. }) => {
            Err("the settings ask for a random port; name it: hearthd probe [HOST:]PORT".to_owned())
        }
        (Some(HttpAddress { host: None, port }), Bind::Tcp { host, .. }) => {
            let (host, port) = (Some(host.clone()), *port);
            run(&HttpAddress { host, port }, None)
        }
        (Some(address), _) => run(address, None),
        (None, Bind::Tcp { host, port }) => knock(or_localhost(Some(host)), *port),
        (None, Bind::Unix(path)) => match crate::platform::knock_unix(path) {
            Ok(()) => Ok(format!("{path} accepts connections")),
            Err(error) => Err(format!("no answer at {path}: {error}")),
        },
    }
}

fn or_localhost(host: Option<&str>) -> &str {
    host.filter(|host| !host.is_empty()).unwrap_or("localhost")
}

fn knock(host: &str, port: u16) -> Result<String, String> {
    connect(host, port).map_err(|error| silence(host, port, &error))?;
    Ok(format!("port {port} accepts connections"))
}

fn silence(host: &str, port: u16, error: &io::Error) -> String {
    format!("no answer from {host} at port {port}: {error}")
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
        _ => Ok(String::from_utf8_lossy_owned(answer)),
    }
}
