//! A TCP echo server and its client. They show what the machine's sockets allow.

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::Result;
use crate::arguments::Arguments;

/// About the length of a lookup.
const MESSAGE_LEN: usize = 100;

pub async fn serve(mut arguments: Arguments) -> Result<!> {
    let address: String = arguments.take("--listen")?;
    arguments.finish()?;
    let listener = TcpListener::bind(&address).await?;
    // The line with which a Pyro name server announces that it is ready.
    println!("URI = echo://{address}");
    loop {
        let (mut socket, _) = listener.accept().await?;
        socket.set_nodelay(true)?;
        tokio::spawn(async move {
            let mut message = [0; MESSAGE_LEN];
            while socket.read_exact(&mut message).await.is_ok()
                && socket.write_all(&message).await.is_ok()
            {}
        });
    }
}

pub struct Echo(pub TcpStream);

impl Echo {
    pub async fn exchange(&mut self, number: u64) -> Result<()> {
        let (mut request, mut response) = ([0x55; MESSAGE_LEN], [0; MESSAGE_LEN]);
        request[..8].copy_from_slice(&number.to_be_bytes());
        self.0.write_all(&request).await?;
        self.0.read_exact(&mut response).await?;
        if response != request {
            return Err("the echo differs from the request".into());
        }
        Ok(())
    }
}
