//! One interface to all systems.

use std::ops::Range;
use std::str::FromStr;

use hearth_wire::Family;
use tokio::net::TcpStream;

use crate::echo::Echo;
use crate::etcd::Etcd;
use crate::pyro::Pyro;
use crate::zookeeper::ZooKeeper;
use crate::{Result, names};

#[derive(Clone, Copy)]
enum Protocol {
    Pyro(Family),
    Etcd,
    ZooKeeper,
    Echo,
}

/// The nodes of one system.
#[derive(Clone)]
pub struct Target {
    protocol: Protocol,
    /// Never empty.
    endpoints: Vec<String>,
}

impl FromStr for Target {
    type Err = &'static str;

    fn from_str(text: &str) -> std::result::Result<Self, Self::Err> {
        let (protocol, endpoints) = match text.split_once("://") {
            Some(("pyro4", rest)) => (Protocol::Pyro(Family::Pyro4), rest),
            Some(("pyro5", rest)) => (Protocol::Pyro(Family::Pyro5), rest),
            Some(("etcd", rest)) => (Protocol::Etcd, rest),
            Some(("zookeeper", rest)) => (Protocol::ZooKeeper, rest),
            Some(("echo", rest)) => (Protocol::Echo, rest),
            _ => return Err("expected pyro4://, pyro5://, etcd://, zookeeper:// or echo://"),
        };
        let endpoints = endpoints.split(',').map(str::to_owned).collect();
        Ok(Self {
            protocol,
            endpoints,
        })
    }
}

impl Target {
    /// Connects the client with this index. Consecutive clients get consecutive endpoints.
    pub async fn connect(&self, index: u64) -> Result<Client> {
        let endpoint = &self.endpoints[index as usize % self.endpoints.len()];
        Ok(match self.protocol {
            Protocol::Pyro(family) => Client::Pyro(Box::new(
                Pyro::open(connect(endpoint).await?, endpoint, family).await?,
            )),
            Protocol::Etcd => Client::Etcd(Box::new(Etcd::connect(endpoint).await?)),
            Protocol::ZooKeeper => {
                Client::ZooKeeper(ZooKeeper::open(connect(endpoint).await?).await?)
            }
            Protocol::Echo => Client::Echo(Echo(connect(endpoint).await?)),
        })
    }
}

async fn connect(endpoint: &str) -> Result<TcpStream> {
    let socket = TcpStream::connect(endpoint)
        .await
        .map_err(|error| format!("cannot connect to {endpoint}: {error}"))?;
    socket.set_nodelay(true)?;
    Ok(socket)
}

/// The guarantee that a lookup asks for. A Pyro client cannot choose: the server's settings decide.
#[derive(Clone, Copy, PartialEq)]
pub enum Reads {
    Linearizable,
    Stale,
}

/// One connection, with at most one call in flight.
pub enum Client {
    Pyro(Box<Pyro>),
    Etcd(Box<Etcd>),
    ZooKeeper(ZooKeeper),
    Echo(Echo),
}

impl Client {
    /// Returns the number of names that `create` should get at once.
    pub fn batch_len(&self) -> u64 {
        if matches!(self, Self::Pyro(_)) {
            1000
        } else {
            1
        }
    }

    /// Registers new names, with version 0.
    pub async fn create(&mut self, numbers: Range<u64>) -> Result<()> {
        if let Self::Pyro(pyro) = self {
            return pyro.register_batch(numbers).await;
        }
        for number in numbers {
            match self {
                Self::ZooKeeper(zookeeper) => zookeeper.create(number).await?,
                _ => self.register(number, 0).await?,
            }
        }
        Ok(())
    }

    /// Overwrites a name that exists.
    pub async fn register(&mut self, number: u64, version: u64) -> Result<()> {
        let (name, uri) = (names::name(number), names::uri(number, version));
        match self {
            Self::Pyro(pyro) => pyro.register(&name, &uri).await,
            Self::Etcd(etcd) => etcd.put(name, uri).await,
            Self::ZooKeeper(zookeeper) => zookeeper.set(&name, &uri).await,
            Self::Echo(echo) => echo.exchange(number).await,
        }
    }

    /// Looks a name up, checks its URI, and returns the version.
    pub async fn lookup(&mut self, number: u64, reads: Reads) -> Result<u64> {
        let name = names::name(number);
        let check = |value: &[u8]| {
            names::version_in(number, value)
                .ok_or_else(|| format!("wrong value for {name}: {}", value.escape_ascii()).into())
        };
        match self {
            Self::Pyro(pyro) => check(&pyro.lookup(&name).await?),
            Self::Etcd(etcd) => check(&etcd.get(&name, reads).await?),
            Self::ZooKeeper(zookeeper) => check(zookeeper.get(&name, reads).await?),
            Self::Echo(echo) => echo.exchange(number).await.map(|()| 0),
        }
    }
}
