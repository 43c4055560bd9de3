//! What only some systems can do with a socket.

use tokio::net::TcpStream;

/// Sends the ACK that the system is delaying. A failure costs only that delay.
#[cfg(target_os = "linux")]
pub(crate) fn acknowledge_now(stream: &TcpStream) {
    let _ = stream.set_quickack(true);
}

#[cfg(not(target_os = "linux"))]
pub(crate) const fn acknowledge_now(_: &TcpStream) {}
