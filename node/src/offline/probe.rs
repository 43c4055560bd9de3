//! `hearthd probe`: the health check of a container, which has no other HTTP client.
//!
//! It asks `/readyz` in the clear, so it needs no key, token or certificate, whatever the server demands of others.

use std::io;
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use crate::config::{Bind, HttpAddress};
use crate::settings::OfflineSettings;

/// The longest time that connecting and reading may take, each.
const PATIENCE: Duration = Duration::from_secs(4);

/// Returns what the node at `address` says about itself. If no HTTP server is there, it is enough that `other_port`
/// accepts connections: the port for Pyro programs does so only once the node serves.
///
/// # Errors
/// The reason why the node is not ready.
pub(super) fn run(address: &HttpAddress, other_port: Option<u16>) -> Result<String, String> {
    let (host, port) = (or_localhost(address.host.as_deref()), address.port);
    let stream = match (connect(host, port), other_port) {
        (Err(error), Some(other)) if error.kind() == io::ErrorKind::ConnectionRefused => {
            return knock(host, other);
        }
        (stream, _) => stream.map_err(|error| silence(host, port, &error))?,
    };
    match ask(stream) {
        Ok((200, body)) if body.starts_with("ready") => Ok(body.trim_end().to_owned()),
        Ok((503, body)) if body.starts_with("not ready") => Err(body.trim_end().to_owned()),
        Ok((503, _)) => Err("the HTTP server has too many connections".to_owned()),
        Err(error) if error.kind() != io::ErrorKind::Other => Err(silence(host, port, &error)),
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

fn ask(stream: TcpStream) -> io::Result<(u16, String)> {
    stream.set_nonblocking(true)?;
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime.enable_all().build()?.block_on(async {
        let asking = hearth_net::ask_readiness(stream.try_into()?);
        tokio::time::timeout(PATIENCE, asking).await?
    })
}
