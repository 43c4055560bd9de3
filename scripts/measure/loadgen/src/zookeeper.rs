//! A minimal ZooKeeper client with one session. Each name is a child of the root, and its data is the URI.

use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use crate::client::Reads;
use crate::{Result, names};

const CREATE: i32 = 1;
const GET_DATA: i32 = 4;
const SET_DATA: i32 = 5;
const SYNC: i32 = 9;
const CLOSE_SESSION: i32 = -11;

const SESSION_TIMEOUT_MS: i32 = 30_000;
const ALL_PERMISSIONS: i32 = 31;
const PERSISTENT: i32 = 0;
const ANY_VERSION: i32 = -1;
/// The request id, the transaction id and the error code.
const RESPONSE_HEADER_LEN: usize = 16;
const RESPONSE_LEN_MAX: usize = 1 << 20;

/// A field of a request.
enum Field<'a> {
    Int(i32),
    Long(i64),
    Bytes(&'a [u8]),
    False,
}

use Field::{Bytes, False, Int, Long};

pub struct ZooKeeper {
    socket: BufReader<TcpStream>,
    /// The ids of the last request and of the last response. Responses arrive in order.
    sent: i32,
    received: i32,
    requests: Vec<u8>,
    response: Vec<u8>,
}

/// Closes the session. Its expiry would be a write in the middle of a later run.
impl Drop for ZooKeeper {
    fn drop(&mut self) {
        self.requests.clear();
        self.frame(&[Int(self.sent + 1), Int(CLOSE_SESSION)]);
        let _ = self.socket.get_ref().try_write(&self.requests);
    }
}

impl ZooKeeper {
    pub async fn open(socket: TcpStream) -> Result<Self> {
        let socket = BufReader::new(socket);
        let mut client = Self {
            socket,
            sent: 0,
            received: 0,
            requests: Vec::new(),
            response: Vec::new(),
        };
        // Protocol version, last transaction seen, timeout, session id, password, read-only.
        client.frame(&[
            Int(0),
            Long(0),
            Int(SESSION_TIMEOUT_MS),
            Long(0),
            Bytes(&[0; 16]),
            False,
        ]);
        client.read_frame().await?;
        if int_at(&client.response, 4)? <= 0 {
            return Err("ZooKeeper refused the session".into());
        }
        Ok(client)
    }

    pub async fn create(&mut self, number: u64) -> Result<()> {
        let (name, uri) = (names::name(number), names::uri(number, 0));
        let (scheme, id) = (Bytes(b"world"), Bytes(b"anyone"));
        // The access list has one entry.
        self.request(
            CREATE,
            &name,
            &[
                Bytes(uri.as_bytes()),
                Int(1),
                Int(ALL_PERMISSIONS),
                scheme,
                id,
                Int(PERSISTENT),
            ],
        );
        self.receive().await.map(drop)
    }

    pub async fn set(&mut self, name: &str, uri: &str) -> Result<()> {
        self.request(SET_DATA, name, &[Bytes(uri.as_bytes()), Int(ANY_VERSION)]);
        self.receive().await.map(drop)
    }

    /// Returns the data of a name. The nearest to a linearizable read is a `sync` before it, in the same packet.
    pub async fn get(&mut self, name: &str, reads: Reads) -> Result<&[u8]> {
        if reads == Reads::Linearizable {
            self.request(SYNC, name, &[]);
        }
        // Without a watch.
        self.request(GET_DATA, name, &[False]);
        if reads == Reads::Linearizable {
            self.receive().await?;
        }
        let body = self.receive().await?;
        let len = usize::try_from(int_at(body, 0)?)?;
        Ok(body.get(4..4 + len).ok_or("the response is too short")?)
    }

    fn request(&mut self, operation: i32, name: &str, fields: &[Field<'_>]) {
        self.sent += 1;
        let path = format!("/{name}");
        self.frame(
            [Int(self.sent), Int(operation), Bytes(path.as_bytes())]
                .iter()
                .chain(fields),
        );
    }

    /// Queues the fields, preceded by their length.
    fn frame<'a>(&mut self, fields: impl IntoIterator<Item = &'a Field<'a>>) {
        let out = &mut self.requests;
        let start = out.len();
        out.extend([0; 4]);
        for field in fields {
            match field {
                Int(value) => out.extend(value.to_be_bytes()),
                Long(value) => out.extend(value.to_be_bytes()),
                Bytes(bytes) => {
                    out.extend((bytes.len() as u32).to_be_bytes());
                    out.extend_from_slice(bytes);
                }
                False => out.push(0),
            }
        }
        let len = (out.len() - start - 4) as u32;
        out[start..start + 4].copy_from_slice(&len.to_be_bytes());
    }

    /// Returns the body of the next response, which must report success.
    async fn receive(&mut self) -> Result<&[u8]> {
        self.read_frame().await?;
        self.received += 1;
        match (int_at(&self.response, 0)?, int_at(&self.response, 12)?) {
            (id, 0) if id == self.received => Ok(&self.response[RESPONSE_HEADER_LEN..]),
            (id, code) => Err(format!(
                "request {} got response {id} with error code {code}",
                self.received
            )
            .into()),
        }
    }

    /// Sends the queued requests, and reads one frame.
    async fn read_frame(&mut self) -> Result<()> {
        self.socket.write_all(&self.requests).await?;
        self.requests.clear();
        let len = self.socket.read_u32().await? as usize;
        if len > RESPONSE_LEN_MAX {
            return Err(format!(
                "the response has {len} bytes, and the limit is {RESPONSE_LEN_MAX}"
            )
            .into());
        }
        self.response.resize(len, 0);
        self.socket.read_exact(&mut self.response).await?;
        Ok(())
    }
}

fn int_at(bytes: &[u8], offset: usize) -> Result<i32> {
    let bytes = bytes
        .get(offset..offset + 4)
        .ok_or("the response is too short")?;
    Ok(i32::from_be_bytes(bytes.try_into()?))
}
