//! The calls of a Pyro client with serpent. They are written as text, as cheaply as the requests to the other systems.

use std::ops::Range;

use hearth_load::{Connection, Options};
use hearth_wire::{Dialect, Family, Flags, Serializer};
use tokio::net::TcpStream;

use crate::{Result, names};

const START: &str = "# serpent utf-8 python3.2\n('Pyro.NameServer'";

pub struct Pyro(Connection);

impl Pyro {
    pub async fn open(socket: TcpStream, endpoint: &str, family: Family) -> Result<Self> {
        let options = Options {
            dialect: Dialect::new(family, Serializer::Serpent),
            hmac_key: None,
            timeout: None,
        };
        let mut connection = Connection::new(Box::new(socket), endpoint.to_owned(), options);
        connection.handshake("Pyro.NameServer").await?;
        Ok(Self(connection))
    }

    /// Returns the serialized URI object.
    pub async fn lookup(&mut self, name: &str) -> Result<Vec<u8>> {
        let call = format!("{START},'lookup',('{name}',),{{}})");
        self.exchange(Flags::default(), call, "").await
    }

    pub async fn register(&mut self, name: &str, uri: &str) -> Result<()> {
        let call = format!("{START},'register',('{name}','{uri}'),{{}})");
        self.exchange(Flags::default(), call, "\nNone")
            .await
            .map(drop)
    }

    pub async fn register_batch(&mut self, numbers: Range<u64>) -> Result<()> {
        let register = |it| {
            format!(
                "('register',('{}','{}'),{{}})",
                names::name(it),
                names::uri(it, 0)
            )
        };
        let calls: Vec<String> = numbers.map(register).collect();
        let results = format!("\n[{}]", vec!["None"; calls.len()].join(","));
        let batch = format!("{START},'<batch>',[{}],None)", calls.join(","));
        let flags = Flags {
            batch: true,
            ..Flags::default()
        };
        self.exchange(flags, batch, &results).await.map(drop)
    }

    /// Returns the payload of the response, which must be no exception, and end with `end`.
    async fn exchange(&mut self, flags: Flags, call: String, end: &str) -> Result<Vec<u8>> {
        let reply = self.0.invoke(flags, call.into_bytes()).await?;
        if reply.flags.exception || !reply.payload.ends_with(end.as_bytes()) {
            let text = String::from_utf8_lossy(&reply.payload);
            return Err(self.0.wrong(format!("{text:.400}")).into());
        }
        Ok(reply.payload)
    }
}
