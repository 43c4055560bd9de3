//! Asks a node's `/readyz`, which answers in the clear and without a key.

use std::io;

use http_body_util::{BodyExt, Empty, Limited};
use hyper::body::Bytes;
use hyper::{Request, Version};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;

/// Maximum length in bytes of the head of a response, and of its body. Another program may have the port.
const PART_LEN_MAX: usize = 16 << 10;

/// Returns the status and the text of the response. It has no timeout.
///
/// # Errors
/// One of the kind `Other`: the connection ends early, or the response is no HTTP or too long.
pub async fn ask_readiness(stream: TcpStream) -> io::Result<(u16, String)> {
    let (mut sender, connection) = hyper::client::conn::http1::Builder::new()
        .max_buf_size(PART_LEN_MAX)
        .handshake(TokioIo::new(stream))
        .await
        .map_err(io::Error::other)?;
    // HTTP/1.0 needs no name of the host, which the node might not accept.
    let request = Request::get("/readyz").version(Version::HTTP_10);
    let request = request
        .body(Empty::<Bytes>::new())
        .map_err(io::Error::other)?;
    let exchange = async move {
        let response = sender
            .send_request(request)
            .await
            .map_err(io::Error::other)?;
        let status = response.status().as_u16();
        let body = Limited::new(response.into_body(), PART_LEN_MAX)
            .collect()
            .await;
        let body = body.map_err(io::Error::other)?.to_bytes();
        Ok((status, String::from_utf8_lossy(&body).into_owned()))
    };
    // The exchange gets the errors of the connection too.
    let driving = async {
        let _ = connection.await;
        std::future::pending().await
    };
    tokio::select! {
        answer = exchange => answer,
        answer = driving => answer,
    }
}
