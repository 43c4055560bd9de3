//! The setting `create-parents`.

use std::fs::DirBuilder;
use std::path::Path;

use hearth_storage::StoreError;

/// Creates the missing parents of a directory or a file, for their owner alone: `create-parents`.
///
/// # Errors
/// [`StoreError::Io`] with the parent.
pub(crate) fn create_parents(dir: &Path) -> Result<(), StoreError> {
    let parent = dir.parent().unwrap_or(dir);
    let created = hearth_platform::create_private_dir(DirBuilder::new().recursive(true), parent);
    created.map_err(|source| StoreError::Io {
        path: parent.to_owned(),
        source,
    })
}
