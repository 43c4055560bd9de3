//! The setting `create-parents`.

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use hearth_storage::StoreError;

/// Creates the missing parents of a directory, for their owner alone: `create-parents`.
///
/// # Errors
/// [`StoreError::Io`] with the parent.
pub(crate) fn create_parents(dir: &Path) -> Result<(), StoreError> {
    let parent = dir.parent().unwrap_or(dir);
    let created = DirBuilder::new().recursive(true).mode(0o700).create(parent);
    created.map_err(|source| StoreError::Io {
        path: parent.to_owned(),
        source,
    })
}
