//! The sources of an import.

use std::io;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use hearth_cli::{Address, ClientError, ClusterStatus, Listing, NameServer, Protocol};
use hearth_wire::Family;

use super::same_server;
use crate::nsctl::draft::named;
use crate::nsctl::failure::{Failure, failed};
use crate::nsctl::formats::entry::Entry;
use crate::nsctl::formats::file::NamesFile;
use crate::nsctl::formats::plain_path;
use crate::nsctl::formats::sink::{Sink, Stop};
use crate::nsctl::records;
use crate::nsctl::session::Session;

/// The place from which names are imported.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Source {
    /// A running name server.
    Server {
        /// Its protocol.
        family: Family,
        /// Its address.
        address: Address,
    },
    /// A sqlite file of `pyro4-ns` or `pyro5-ns`.
    Sqlite(PathBuf),
    /// A dbm file of `pyro4-ns`.
    Dbm(PathBuf),
    /// A file of any format.
    File(PathBuf),
    /// Any format on standard input.
    StandardInput,
}

impl FromStr for Source {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let server = |family, address: &str| {
            let address = address.parse().map_err(|error| format!("{error}"))?;
            Ok(Self::Server { family, address })
        };
        if let Some(address) = text.strip_prefix("pyro4://") {
            server(Family::Pyro4, address)
        } else if let Some(address) = text.strip_prefix("pyro5://") {
            server(Family::Pyro5, address)
        } else if let Some(path) = text.strip_prefix("sql:") {
            Ok(Self::Sqlite(path.into()))
        } else if let Some(path) = text.strip_prefix("dbm:") {
            Ok(Self::Dbm(path.into()))
        } else if text.starts_with("rocksdb:") {
            Err(
                "nsctl opens no data directory; run `hearthd dump -s rocksdb:DIR | nsctl import -`"
                    .into(),
            )
        } else if text == "-" {
            Ok(Self::StandardInput)
        } else {
            plain_path(
                text,
                "pyro4://HOST:PORT, pyro5://HOST:PORT, sql:FILE, dbm:FILE",
            )
            .map(Self::File)
        }
    }
}

/// An open source.
pub(super) enum Content {
    Server {
        /// The entries without a lease.
        listing: Listing,
        leased: Listing,
        /// Only a Hearth server has one.
        status: Option<Box<ClusterStatus>>,
    },
    File(Box<NamesFile>),
}

impl Source {
    /// Opens a file, or fetches the list of a name server.
    pub(super) async fn open(&self, session: &Session) -> Result<Content, Failure> {
        let file = match self {
            Self::Server { family, address } => return fetch(*family, address, session).await,
            Self::Sqlite(path) => NamesFile::open_sqlite(path),
            Self::Dbm(path) => NamesFile::open_dbm(path),
            Self::File(path) => NamesFile::open(path),
            Self::StandardInput => NamesFile::from_input(Box::new(io::stdin()), None),
        };
        Ok(Content::File(Box::new(
            file.map_err(|stop| self.failure(stop))?,
        )))
    }

    /// Returns the name of a file for messages.
    pub(super) fn path(&self) -> &Path {
        match self {
            Self::Sqlite(path) | Self::Dbm(path) | Self::File(path) => path,
            Self::StandardInput => Path::new("standard input"),
            Self::Server { .. } => Path::new("the source"),
        }
    }

    /// Returns the failure of an import whose source cannot be read.
    pub(super) fn failure(&self, stop: Stop) -> Failure {
        match stop {
            Stop::Fault { reason, hint } => {
                failed(format!("{}: {reason}", self.path().display()), &hint)
            }
            Stop::Io(error) => named(self.path(), error),
            Stop::Unwanted => named(self.path(), io::Error::other("not read to its end")),
        }
    }
}

async fn fetch(family: Family, address: &Address, session: &Session) -> Result<Content, Failure> {
    let mut options = session.options_for(address);
    options.protocol = Protocol::Only(family);
    // The key is the target's. A source that got a proof could pass it on.
    options.cluster_keys.clear();
    if family == Family::Pyro5 {
        // Pyro5 has no signatures; the key is meant for the target.
        options.hmac_key = None;
    }
    let mut server = NameServer::connect(address, &options).await.map_err(|error| {
        let (spoken, scheme) = match family {
            Family::Pyro4 => ("Pyro5", "pyro5"),
            Family::Pyro5 => ("Pyro4", "pyro4"),
        };
        let hint = match error {
            ClientError::WrongFamily { .. } => format!("this is a {spoken} server: import {scheme}://{address}"),
            // A server may close the connection when it gets the other protocol.
            ClientError::Closed { .. } if error.tls_fault().is_none() => {
                format!("if this is a {spoken} server, import {scheme}://{address}; if it has TLS, use --tls-ca")
            }
            _ => return Failure::Call(error),
        };
        Failure::Hinted { error, hint }
    })?;
    let (listing, leased) = records::list_all(&mut server).await?;
    Ok(Content::Server {
        listing,
        leased,
        status: same_server::status(&mut server).await.map(Box::new),
    })
}

impl Content {
    /// The number of entries, if it is known before they are read.
    pub(super) fn count(&self) -> Option<u64> {
        match self {
            Self::Server {
                listing, leased, ..
            } => Some((listing.len() + leased.len()) as u64),
            Self::File(file) => file.count(),
        }
    }

    pub(super) fn read(self, sink: &mut Sink<'_>) -> Result<(), Stop> {
        match self {
            Self::Server {
                listing, leased, ..
            } => {
                for (part, is_leased) in [(listing, false), (leased, true)] {
                    for (name, entry) in part {
                        let entry = Entry::new(name, entry.uri, entry.metadata, None);
                        sink.put(Ok(entry.leased_if(is_leased)))?;
                    }
                }
                Ok(())
            }
            Self::File(file) => file.read(sink),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_prefix_selects_the_kind_of_source() {
        for (text, source) in [
            (
                "pyro4://h:1",
                Source::Server {
                    family: Family::Pyro4,
                    address: Address::tcp("h", 1),
                },
            ),
            (
                "pyro5://[::1]",
                Source::Server {
                    family: Family::Pyro5,
                    address: Address::tcp("::1", 9090),
                },
            ),
            ("sql:a/b.sqlite", Source::Sqlite("a/b.sqlite".into())),
            ("dbm:names", Source::Dbm("names".into())),
            ("names.jsonl", Source::File("names.jsonl".into())),
            ("./sql:odd", Source::File("./sql:odd".into())),
            ("12:30.jsonl", Source::File("12:30.jsonl".into())),
            ("-", Source::StandardInput),
        ] {
            assert_eq!(text.parse(), Ok(source), "{text}");
        }
        for text in [
            "pyro4://h:x",
            "rocksdb:names",
            "neptune:9090",
            "sqlite:names",
        ] {
            assert!(text.parse::<Source>().is_err(), "{text}");
        }
    }
}
