//! Renders the next step of a rotation of the cluster key: add a new key, use it, and drop the old one.
//!
//! During a rotation, `admin/key-rotation` has the fingerprint of the new key. The place of that key in `cluster.key` then tells
//! which step is next. A comment in `cluster.key` could not store this, because earlier releases would accept it as a key.

use std::path::{Path, PathBuf};

use hearth_admin::proof::{KEY_COUNT_MAX, fingerprint};
use hearth_text::Secrets;

use super::host_dir::{Change, HostDir};
use super::new_cluster::new_cluster_key;
use super::update::RenderedCluster;
use crate::nsctl::failure::{Failure, failed};
use crate::nsctl::setup::spec::cluster_dir::ClusterDir;
use crate::nsctl::setup::spec::files::{ADMIN, CLUSTER_KEY, SECRET_MODE, SharedFiles, read_bytes};

const STATE_FILE: &str = "key-rotation";

/// The three steps, with their numbers. Nodes that are at most one step apart accept each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RotationStep {
    Add = 1,
    Use = 2,
    DropOld = 3,
}

impl RotationStep {
    /// Returns the line that reports this step.
    pub(crate) fn sentence(self) -> String {
        let done = match self {
            Self::Add => "a new key is added",
            Self::Use => "the new key is used",
            Self::DropOld => "the old key is dropped",
        };
        format!("Step {} of 3: {done}.", self as u8)
    }
}

/// The state of a rotation, which may not have begun.
pub(crate) struct KeyRotation {
    /// The keys of `cluster.key`. Nodes use the first one, and accept all.
    pub(crate) keys: Vec<Vec<u8>>,
    /// The content of the state file, which is empty if there is none.
    state: Vec<u8>,
}

impl KeyRotation {
    pub(crate) fn read(root: &Path) -> Result<Self, Failure> {
        Ok(Self {
            keys: SharedFiles::read(root)?.keys()?,
            state: read_bytes(&state_path(root)).unwrap_or_default(),
        })
    }

    pub(crate) fn next_step(&self) -> RotationStep {
        match self.new_key_index() {
            None => RotationStep::Add,
            Some(0) => RotationStep::DropOld,
            Some(_) => RotationStep::Use,
        }
    }

    /// Renders the next step for all directories.
    pub(crate) fn render_next_step(
        mut self,
        cluster: &ClusterDir,
    ) -> Result<RenderedCluster, Failure> {
        self.advance();
        let mut content = self.keys.join(&b'\n');
        content.push(b'\n');
        let parsed = Secrets::parse(&content, KEY_COUNT_MAX);
        if !parsed.is_ok_and(|secrets| secrets.listed == self.keys) {
            return Err(failed(
                format!(
                    "{ADMIN}/{CLUSTER_KEY} cannot take another key: it is not text, or has {KEY_COUNT_MAX} keys"
                ),
                "leave one line of text in it, and run `nsctl cluster update`",
            ));
        }
        let root = &cluster.root;
        let key_path = |dir: &str| root.join(dir).join(CLUSTER_KEY);
        let mut rendered = RenderedCluster::empty(root);
        rendered.edit(state_path(root), SECRET_MODE, self.state);
        rendered.edit(key_path(ADMIN), SECRET_MODE, content.clone());
        for (host, settings) in cluster.hosts.with_settings() {
            rendered.edit(key_path(&host.name), SECRET_MODE, content.clone());
            let mut dir = HostDir::existing(root, host, settings, Vec::new());
            dir.changes.push(Change::File(CLUSTER_KEY));
            rendered.dirs.push(dir);
        }
        Ok(rendered)
    }

    /// Deletes the state file after the last step. An error does not matter, because the file means nothing beside a single key.
    pub(crate) fn clean_up(root: &Path) {
        let _ = hearth_platform::remove_file(state_path(root));
    }

    fn advance(&mut self) {
        match self.new_key_index() {
            None => {
                let key = new_cluster_key().into_bytes();
                self.state = format!("{}\n", fingerprint(&key, "")).into();
                self.keys.push(key);
            }
            Some(0) => self.keys.truncate(1),
            Some(index) => self.keys.swap(0, index),
        }
    }

    /// Returns the position of the new key, or `None` unless a rotation is under way.
    fn new_key_index(&self) -> Option<usize> {
        if self.keys.len() < 2 {
            return None;
        }
        let is_new = |key: &Vec<u8>| fingerprint(key, "").as_bytes() == self.state.trim_ascii();
        self.keys.iter().position(is_new)
    }
}

fn state_path(root: &Path) -> PathBuf {
    root.join(ADMIN).join(STATE_FILE)
}

#[cfg(test)]
mod tests {
    use super::RotationStep::{Add, DropOld, Use};
    use super::*;

    fn make_step(rotation: &mut KeyRotation) -> RotationStep {
        let step = rotation.next_step();
        rotation.advance();
        step
    }

    #[test]
    fn a_stored_rotation_continues_and_the_next_one_starts_over() {
        let mut rotation = KeyRotation {
            keys: vec![b"old".to_vec(), b"new".to_vec()],
            state: b"a10d1342cdd6ab0e\n".to_vec(),
        };
        assert_eq!(make_step(&mut rotation), Use);
        assert_eq!(rotation.keys, [b"new", b"old"]);
        assert_eq!(make_step(&mut rotation), DropOld);
        assert_eq!(rotation.keys, [b"new"]);
        for step in [Add, Use, DropOld] {
            assert_eq!(make_step(&mut rotation), step);
        }
        assert_eq!(rotation.keys.concat().len(), 64);
    }
}
