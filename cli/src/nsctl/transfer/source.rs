//! The sources of an import.

use std::fs::File;
use std::io::{self, BufReader, Read};
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use hearth_cli::{Address, Listing, NameServer, Protocol};
use hearth_wire::Family;

use crate::nsctl::draft::named;
use crate::nsctl::failure::Failure;
use crate::nsctl::formats::entry::{Entry, Unreadable};
use crate::nsctl::formats::{NO_DBM, lines, lines_path, sqlite};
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
    /// A file of JSON lines.
    Lines(PathBuf),
    /// JSON lines on standard input.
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
        } else if text.starts_with("dbm:") {
            Err(NO_DBM.into())
        } else if text == "-" {
            Ok(Self::StandardInput)
        } else {
            lines_path(text, "pyro4://HOST:PORT, pyro5://HOST:PORT, sql:FILE").map(Self::Lines)
        }
    }
}

/// The reason why a file is not read that its server keeps locked, with the way around it.
const LOCKED: &str = "another program has locked this file; if that is a running hearthd, use pyro4://HOST:PORT of it \
     as the source";

/// An open source.
pub(super) enum Content {
    Listing(Listing),
    Names(sqlite::Names, PathBuf),
    Lines(Box<dyn Read + Send>, PathBuf),
}

impl Source {
    /// Opens a file, or fetches the list of a name server.
    pub(super) async fn open(&self, session: &Session) -> Result<Content, Failure> {
        match self {
            Self::Server { family, address } => {
                let mut options = session.config.connect.clone();
                options.protocol = Protocol::Only(*family);
                if *family == Family::Pyro5 {
                    // Pyro5 has no signatures; the key is meant for the target.
                    options.hmac_key = None;
                }
                let mut server = NameServer::connect(address, &options).await?;
                Ok(Content::Listing(server.list_all().await?))
            }
            Self::Sqlite(path) => {
                let names = sqlite::Names::open(path).map_err(|error| unfit(path, error))?;
                // The file may belong to another program.
                names.count().map_err(|error| unfit(path, error))?;
                Ok(Content::Names(names, path.clone()))
            }
            Self::Lines(path) => {
                let file = File::open(path).map_err(|error| named(path, error))?;
                Ok(Content::Lines(Box::new(file), path.clone()))
            }
            Self::StandardInput => Ok(Content::Lines(
                Box::new(io::stdin()),
                "standard input".into(),
            )),
        }
    }
}

impl Content {
    /// The number of entries, if it is known before they are read.
    pub(super) fn count(&self) -> Option<u64> {
        match self {
            Self::Listing(listing) => Some(listing.len() as u64),
            Self::Names(names, _) => names.count().ok(),
            Self::Lines(..) => None,
        }
    }

    /// Passes each entry to `take`, until it breaks.
    pub(super) fn read(
        self,
        take: &mut dyn FnMut(Result<Entry, Unreadable>) -> ControlFlow<()>,
    ) -> Result<(), Failure> {
        match self {
            Self::Listing(listing) => {
                for (name, registration) in listing {
                    let entry = Entry {
                        name,
                        registration,
                        line: None,
                    };
                    if take(Ok(entry)).is_break() {
                        break;
                    }
                }
                Ok(())
            }
            Self::Names(names, path) => names.read(take).map_err(|error| unfit(&path, error)),
            Self::Lines(input, path) => {
                lines::read(BufReader::new(input), take).map_err(|error| named(&path, error))
            }
        }
    }
}

/// The failure of an operation on a sqlite file.
fn unfit(path: &Path, error: rusqlite::Error) -> Failure {
    if error.sqlite_error_code() == Some(rusqlite::ErrorCode::DatabaseBusy) {
        return named(path, io::Error::other(LOCKED));
    }
    named(path, io::Error::other(error))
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
            ("names.jsonl", Source::Lines("names.jsonl".into())),
            ("./sql:odd", Source::Lines("./sql:odd".into())),
            ("12:30.jsonl", Source::Lines("12:30.jsonl".into())),
            ("-", Source::StandardInput),
        ] {
            assert_eq!(text.parse(), Ok(source), "{text}");
        }
        for text in ["pyro4://h:x", "dbm:names", "neptune:9090", "sqlite:names"] {
            assert!(text.parse::<Source>().is_err(), "{text}");
        }
    }
}
