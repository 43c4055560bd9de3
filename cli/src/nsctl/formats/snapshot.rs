//! The names in a snapshot file.

use std::fmt::Display;
use std::io::BufRead;

use hearth_admin::snapshot::{Section, SnapshotError, SnapshotReader};
use hearth_cli::SnapshotAbout;
use hearth_records::lease::leased_name;
use hearth_records::snapshot::{Progress, decode_header};
use hearth_records::sums::Sums;

use super::sink::Stop;
use super::spool::Spool;

/// Returns true if a file that begins with these bytes is a snapshot, of any version.
pub(super) fn is_start(start: &[u8]) -> bool {
    let mut reader = SnapshotReader::default();
    reader.push(start);
    // `HEARTH` may be the title of a sheet.
    start.len() >= 8 && reader.next_section() != Err(SnapshotError::Foreign)
}

/// Verifies a snapshot as `hearthd restore` does. Returns its entries, ranked by their first registration, and warnings.
pub(super) fn load(mut input: impl BufRead) -> Result<(Spool, Vec<String>), Stop> {
    let (mut spool, mut warnings) = (Spool::new(), Vec::new());
    let mut reader = SnapshotReader::default();
    let (mut progress, mut sums) = (Progress::default(), Sums::default());
    let mut owned_count = 0_u64;
    loop {
        let piece = input.fill_buf()?;
        let len = piece.len();
        reader.push(piece);
        input.consume(len);
        while let Some(section) = reader.next_section().map_err(unsound)? {
            match section {
                Section::About(about) => {
                    let about: SnapshotAbout = serde_json::from_slice(&about).map_err(unsound)?;
                    if !about.confirmed {
                        warnings.push("no majority confirmed this snapshot: the latest changes may be missing".into());
                    }
                }
                Section::Header(header) => (sums, _) = decode_header(&header).map_err(unsound)?,
                Section::Chunk(chunk) => {
                    let chunk = progress.read(&chunk).map_err(unsound)?;
                    let leased = chunk.extras.iter().filter_map(|(key, _)| leased_name(key));
                    spool.leased.extend(leased.map(str::to_owned));
                    for (name, entry) in chunk.entries {
                        owned_count += u64::from(entry.owner.is_some());
                        let parts = [&name, &entry.uri].into_iter().chain(&entry.tags);
                        spool.push(entry.created, parts.map(String::as_bytes))?;
                    }
                }
            }
        }
        if len == 0 {
            break;
        }
    }
    reader.finish().map_err(unsound)?;
    progress.check(sums).map_err(unsound)?;
    if owned_count > 0 {
        warnings.push(format!(
            "owners (write:own) are not imported, and {owned_count} of these names had one; `hearthd restore` keeps them"
        ));
    }
    Ok((spool, warnings))
}

fn unsound(reason: impl Display) -> Stop {
    Stop::fault(
        format!("this snapshot cannot be used: {reason}"),
        "nothing was imported; use another snapshot, or the nsctl of the version that saved this one",
    )
}
