//! A minimal Pyro4 client (protocol 48, serpent), whose requests have the layout of Pyro's own.

use std::io::Write;
use std::ops::Range;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::{Result, names};

const HEADER_LEN: usize = 24;
const VERSION: u16 = 48;
const CHECKSUM_SEED: u16 = 0x34E9;
const SERPENT: u16 = 1;
const SERPENT_HEADER: &[u8] = b"# serpent utf-8 python3.2\n";

const CONNECT: u16 = 1;
const CONNECT_OK: u16 = 2;
const INVOKE: u16 = 4;
const RESULT: u16 = 5;

const FLAG_EXCEPTION: u16 = 1;
const FLAG_BATCH: u16 = 8;
const FLAG_META_ON_CONNECT: u16 = 16;

pub struct Pyro {
    socket: TcpStream,
    sequence: u16,
    /// The request, and then its response.
    buffer: Vec<u8>,
}

impl Pyro {
    pub async fn open(socket: TcpStream) -> Result<Self> {
        let mut pyro = Self {
            socket,
            sequence: 0,
            buffer: Vec::with_capacity(2048),
        };
        pyro.begin()
            .extend(b"{'handshake':'hello','object':'Pyro.NameServer'}");
        pyro.exchange(CONNECT, FLAG_META_ON_CONNECT, CONNECT_OK)
            .await?;
        Ok(pyro)
    }

    /// Returns the serialized URI object.
    pub async fn lookup(&mut self, name: &str) -> Result<&[u8]> {
        write!(
            self.begin(),
            "('Pyro.NameServer','lookup',('{name}',),{{}})"
        )?;
        self.exchange(INVOKE, 0, RESULT).await
    }

    pub async fn register(&mut self, name: &str, uri: &str) -> Result<()> {
        write!(
            self.begin(),
            "('Pyro.NameServer','register',('{name}','{uri}'),{{}})"
        )?;
        expect(self.exchange(INVOKE, 0, RESULT).await?, "\nNone")
    }

    pub async fn register_batch(&mut self, numbers: Range<u64>) -> Result<()> {
        let results = vec!["None"; numbers.clone().count()].join(",");
        let request = self.begin();
        request.extend(b"('Pyro.NameServer','<batch>',[");
        for number in numbers {
            write!(
                request,
                "('register',('{}','{}'),{{}}),",
                names::name(number),
                names::uri(number, 0)
            )?;
        }
        request.pop();
        request.extend(b"],None)");
        expect(
            self.exchange(INVOKE, FLAG_BATCH, RESULT).await?,
            &format!("\n[{results}]"),
        )
    }

    /// Starts a request, and returns the buffer to which its payload is appended.
    fn begin(&mut self) -> &mut Vec<u8> {
        self.buffer.clear();
        self.buffer.resize(HEADER_LEN, 0);
        self.buffer.extend(SERPENT_HEADER);
        &mut self.buffer
    }

    /// Sends the request, and returns the payload of a response of the expected type that is no exception.
    async fn exchange(&mut self, kind: u16, flags: u16, expected: u16) -> Result<&[u8]> {
        let sequence = self.sequence;
        self.sequence = sequence.wrapping_add(1);
        let len = self.buffer.len() - HEADER_LEN;
        let (len_high, len_low) = ((len >> 16) as u16, len as u16);
        let summed = [VERSION, kind, flags, sequence, len_low, SERPENT];
        let checksum = summed.into_iter().fold(CHECKSUM_SEED, u16::wrapping_add);
        let fields = [
            VERSION, kind, flags, sequence, len_high, len_low, SERPENT, 0, 0, checksum,
        ];
        self.buffer[..4].copy_from_slice(b"PYRO");
        let (pairs, _) = self.buffer[4..].as_chunks_mut::<2>();
        for (bytes, field) in pairs.iter_mut().zip(fields) {
            bytes.copy_from_slice(&field.to_be_bytes());
        }
        self.socket.write_all(&self.buffer).await?;

        self.buffer.clear();
        self.fill(HEADER_LEN).await?;
        let [
            version,
            kind,
            flags,
            answered,
            len_high,
            len_low,
            _,
            annotations_len,
        ] = std::array::from_fn(|index| {
            u16::from_be_bytes([self.buffer[4 + 2 * index], self.buffer[5 + 2 * index]])
        });
        if !self.buffer.starts_with(b"PYRO") || version != VERSION {
            return Err("the response is not a Pyro4 message".into());
        }
        let start = HEADER_LEN + usize::from(annotations_len);
        let end = start + (usize::from(len_high) << 16 | usize::from(len_low));
        self.fill(end).await?;
        let payload = &self.buffer[start..];
        if kind != expected
            || flags & FLAG_EXCEPTION != 0
            || answered != sequence
            || self.buffer.len() != end
        {
            return Err(unexpected(payload).into());
        }
        Ok(payload)
    }

    async fn fill(&mut self, len: usize) -> Result<()> {
        while self.buffer.len() < len {
            if self.socket.read_buf(&mut self.buffer).await? == 0 {
                return Err("the server closed the connection".into());
            }
        }
        Ok(())
    }
}

fn expect(payload: &[u8], end: &str) -> Result<()> {
    if payload.ends_with(end.as_bytes()) {
        Ok(())
    } else {
        Err(unexpected(payload).into())
    }
}

fn unexpected(payload: &[u8]) -> String {
    format!(
        "unexpected response: {:.400}",
        String::from_utf8_lossy(payload)
    )
}
