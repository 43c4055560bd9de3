//! Connections to a host with several addresses.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt};
use tokio::net::TcpStream;

/// The time after which the next address of a host is tried beside one that has not answered (RFC 8305).
const NEXT_ADDRESS_DELAY: Duration = Duration::from_millis(250);

/// Returns the first connection to one of `addresses`, each of which has `timeout`. Small messages are sent at once.
///
/// # Errors
/// A refusal if there was one, because it tells that a process has exited. Otherwise the last error.
pub async fn connect(addresses: Vec<SocketAddr>, timeout: Duration) -> io::Result<TcpStream> {
    let attempt = |address| within(timeout, crate::platform::connect(address));
    let stream = first_success(addresses, attempt).await.map_err(|errors| {
        let is_refusal = |error: &io::Error| error.kind() == io::ErrorKind::ConnectionRefused;
        let none = || io::Error::new(io::ErrorKind::NotFound, "the host name has no address");
        errors
            .into_iter()
            .max_by_key(is_refusal)
            .unwrap_or_else(none)
    })?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Tries the addresses in their order, each as soon as an earlier one has failed or is slow.
///
/// # Errors
/// The errors of all attempts.
pub async fn first_success<T, E, F: Future<Output = Result<T, E>>>(
    addresses: Vec<SocketAddr>,
    attempt: impl Fn(SocketAddr) -> F,
) -> Result<T, Vec<E>> {
    let mut addresses = addresses.into_iter();
    let (mut attempts, mut errors) = (FuturesUnordered::new(), Vec::new());
    loop {
        attempts.extend(addresses.next().map(&attempt));
        tokio::select! {
            biased;
            ended = attempts.next() => match ended {
                Some(Ok(result)) => return Ok(result),
                Some(Err(error)) => errors.push(error),
                None => return Err(errors),
            },
            () = tokio::time::sleep(NEXT_ADDRESS_DELAY), if addresses.len() > 0 => {}
        }
    }
}

/// Runs a step of connecting.
///
/// # Errors
/// Its error, or `TimedOut`.
pub async fn within<T>(
    timeout: Duration,
    step: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    tokio::time::timeout(timeout, step)
        .await
        .unwrap_or_else(|_| {
            let text = format!("no connection within {timeout:?}");
            Err(io::Error::new(io::ErrorKind::TimedOut, text))
        })
}

/// Returns the text of a system error without its number.
pub fn system_text(error: &io::Error) -> String {
    let text = error.to_string();
    let end = text.find(" (os error").unwrap_or(text.len());
    text.get(..end).unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_address_that_does_not_answer_leaves_the_next_one_its_time() {
        // A listener whose queue is full drops further requests, as a firewall does.
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let full = socket.listen(0).unwrap();
        let silent = full.local_addr().unwrap();
        let _queued = TcpStream::connect(silent).await.unwrap();
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let open = listener.local_addr().unwrap();
        let stream = connect(vec![silent, silent, open], Duration::MAX).await;
        assert_eq!(stream.unwrap().peer_addr().unwrap(), open);
        let error = connect(vec![silent], Duration::from_millis(50)).await;
        assert_eq!(error.unwrap_err().kind(), io::ErrorKind::TimedOut);
    }
}
