//! Receives datagrams in the same way on all systems.

use std::io;
use std::net::SocketAddr;

use tokio::net::UdpSocket;

/// Has room for the longest datagram. Windows reports one that does not fit as an error.
#[derive(Debug)]
pub struct DatagramBuffer(Vec<u8>);

impl Default for DatagramBuffer {
    fn default() -> Self {
        Self(vec![0; 1 << 16])
    }
}

impl DatagramBuffer {
    /// Returns the next datagram and its sender. Cancel safe.
    ///
    /// # Errors
    /// The system's own.
    pub async fn receive(&mut self, socket: &UdpSocket) -> io::Result<(&[u8], SocketAddr)> {
        loop {
            match socket.recv_from(&mut self.0).await {
                Ok((len, sender)) => return Ok((&self.0[..len], sender)),
                // Windows says in this way that an earlier datagram of this socket has met a closed port.
                Err(error) if error.kind() == io::ErrorKind::ConnectionReset => {}
                Err(error) => return Err(error),
            }
        }
    }
}
