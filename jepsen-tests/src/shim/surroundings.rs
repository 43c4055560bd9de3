//! The libraries below the nodes of an operator's run: `resolver.c` is their DNS, and `last_write.c` ends a node
//! between a write to its log and the next step.

use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::error::{Result, RigError};

const LIBRARIES: [(&str, &str); 2] = [
    ("resolver", include_str!("resolver.c")),
    ("last_write", include_str!("last_write.c")),
];

/// The environment variable with a text. A node is killed as soon as it has written that text to a file.
pub(crate) const LAST_WRITE: &str = "LAST_WRITE";

/// The compiled libraries, and the names that the resolver knows.
#[derive(Debug)]
pub(crate) struct Surroundings {
    folder: PathBuf,
}

impl Surroundings {
    /// Compiles the libraries into `folder`, which also takes the resolver's files.
    pub(crate) fn compile(folder: &Path) -> Result<Self> {
        for (name, source) in LIBRARIES {
            super::compile(folder, name, source).map_err(|reason| RigError::Refused {
                what: format!("{name}.c"),
                reason,
            })?;
        }
        Ok(Self {
            folder: folder.to_owned(),
        })
    }

    /// Returns the environment variables that put the libraries below a process.
    pub(crate) fn environment(&self) -> Vec<(String, String)> {
        let folder = self.folder.display();
        let libraries = LIBRARIES.map(|(name, _)| format!("{folder}/{name}.so"));
        vec![
            ("LD_PRELOAD".into(), libraries.join(":")),
            ("RESOLVER_FOLDER".into(), folder.to_string()),
        ]
    }

    /// Gives a name, which ends in `.test`, an address.
    pub(crate) fn publish(&self, name: &str, address: Ipv4Addr) -> Result<()> {
        self.replace(name, &address.to_string())
    }

    /// Makes each answer of the resolver take `delay`.
    pub(crate) fn delay(&self, delay: Duration) -> Result<()> {
        self.replace("delay", &delay.as_millis().to_string())
    }

    fn replace(&self, file: &str, text: &str) -> Result<()> {
        let (draft, path) = (self.folder.join("draft"), self.folder.join(file));
        fs::write(&draft, text)
            .and_then(|()| fs::rename(&draft, &path))
            .map_err(RigError::system(path.display().to_string()))
    }
}
