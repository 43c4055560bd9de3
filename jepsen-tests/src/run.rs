//! A run: its directory, its number, and the guardian that cleans up after it.
//!
//! Everything that a run creates outside of its own process (other processes, network namespaces, a bridge,
//! files) is recorded in its directory. A guardian, a small shell in a process group of its own, waits for the
//! end of a pipe. The operating system closes the pipe when the run is dropped, panics, or is killed. The
//! guardian then ends and removes everything that is recorded. The next run cleans up after a run that lost its
//! guardian too.
//!
//! ```text
//! $TMPDIR/hearth-rig-UID/lock          held while a number is assigned
//! $TMPDIR/hearth-rig-UID/NUMBER/owner  process id and start time of the run, and of its guardian
//!                              /pid-N  a process, with its start time (ids are reused, start times are not)
//!                              /made   what to remove, one per line: `netns NAME`, `link NAME` or `mount PATH`
//!                              /...    data and logs of the nodes
//! ```

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use parking_lot::{Mutex, MutexGuard};

use crate::error::{Result, RigError};

/// The environment variable that keeps the directory of a run that failed, or with the value `always` that of
/// every run.
pub const KEEP: &str = "HEARTH_KEEP";

/// The environment variable with the directory for the directories of runs; by default the system's directory
/// for temporary files.
pub const RUNS_DIR: &str = "HEARTH_RUNS_DIR";

/// The numbers of runs. A number determines the third byte of the run's addresses.
const NUMBERS: std::ops::Range<u8> = 1..250;

/// The guardian's script: waits for the end of standard input, and then ends and removes everything that is
/// recorded in the directory `$1`.
const CLEAN_UP: &str = r#"
folder=$1
cat > /dev/null
start_of() {
    stat=$(cat "/proc/$1/stat" 2> /dev/null) || return 1
    set -- ${stat##*) }
    [ "$1" != Z ] && echo "${20}"
}
for round in 1 2 3 4 5 6 7 8 9 10; do
    alive=no
    for file in "$folder"/pid-*; do
        [ -e "$file" ] || continue
        pid=${file##*/pid-}
        read -r start < "$file"
        if [ "$(start_of "$pid")" = "$start" ]; then
            kill -9 "$pid"
            alive=yes
        fi
    done
    [ $alive = no ] && break
    sleep 0.05
done
if [ -e "$folder/made" ]; then
    while read -r kind name; do
        if [ "$kind" = netns ]; then
            ip netns pids "$name" 2> /dev/null | xargs -r kill -9
            ip netns delete "$name"
        elif [ "$kind" = mount ]; then
            # Also while somebody has a file of it open.
            umount -l "$name"
        else
            ip link delete "$name"
        fi
        # Some of it goes on in the kernel afterwards, and the next run may want the same name.
        for round in 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18 19 20; do
            [ -e "/sys/class/net/$name" ] || [ -e "/run/netns/$name" ] || break
            sleep 0.05
        done
    done < "$folder/made"
fi 2> /dev/null
if [ -e "$folder/keep" ]; then
    rm -f "$folder/made" "$folder"/pid-*
    mv "$folder" "$folder-kept-$(date +%s)-$$"
else
    rm -rf "$folder"
fi
"#;

/// Returns the name of the bridge of the run with this number.
pub(crate) fn bridge_name(number: u8) -> String {
    format!("hj{number}")
}

/// A run. Dropping it ends and removes everything that belongs to it.
#[derive(Debug)]
pub struct Run {
    name: String,
    number: u8,
    folder: PathBuf,
    guardian: Child,
    /// The pipe whose end the guardian waits for.
    alive: Option<ChildStdin>,
    processes: Mutex<BTreeMap<u32, String>>,
    lives: Mutex<Vec<Arc<Life>>>,
}

/// The times at which a process started and exited.
#[derive(Debug)]
pub(crate) struct Life {
    pub(crate) name: String,
    pub(crate) start: Instant,
    pub(crate) exit: OnceLock<Instant>,
}

impl Run {
    /// Begins a run, and cleans up after earlier runs that have lost their guardian.
    ///
    /// # Errors
    /// [`RigError::System`] if its directory or its guardian cannot be created, [`RigError::Refused`] if no
    /// number is free.
    pub fn begin(name: &str) -> Result<Arc<Self>> {
        let base = std::env::var_os(RUNS_DIR).map_or_else(std::env::temp_dir, PathBuf::from);
        let base = base.join(format!("hearth-rig-{}", rustix::process::getuid().as_raw()));
        fs::create_dir_all(&base).map_err(RigError::system(base.display().to_string()))?;
        let lock = File::create(base.join("lock")).map_err(RigError::system("lock"))?;
        lock.lock().map_err(RigError::system("lock"))?;
        clear_dead_runs(&base)?;
        // A run with another directory for its numbers may share this machine's network, as one of
        // `scripts/fresh_machine.sh` does. With its number, the guardian would remove its bridge.
        let has_bridge = |number| {
            Path::new("/sys/class/net")
                .join(bridge_name(number))
                .exists()
        };
        let (number, folder) = NUMBERS
            .filter(|&number| !has_bridge(number))
            .map(|number| (number, base.join(number.to_string())))
            .find(|(_, folder)| fs::create_dir(folder).is_ok())
            .ok_or_else(|| RigError::Refused {
                what: "another run".into(),
                reason: format!("all numbers {NUMBERS:?} in {} are taken", base.display()),
            })?;
        let mut guardian = clean_up(&folder)
            .stdin(Stdio::piped())
            .process_group(0)
            .spawn()
            .map_err(RigError::system("cannot start the guardian (sh)"))?;
        let owners = [std::process::id(), guardian.id()]
            .map(|id| format!("{id} {}\n", start_of(id).unwrap_or_default()));
        fs::write(folder.join("owner"), owners.concat()).map_err(RigError::system("owner"))?;
        let alive = guardian.stdin.take();
        Ok(Arc::new(Self {
            name: name.to_owned(),
            number,
            folder,
            guardian,
            alive,
            processes: Mutex::default(),
            lives: Mutex::default(),
        }))
    }

    /// Returns its name, for messages.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns its number. No other run of the same user has it at the same time.
    pub fn number(&self) -> u8 {
        self.number
    }

    /// Returns its directory.
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// Records a process that the guardian must end, with its name.
    pub(crate) fn note_process(&self, id: u32, name: &str) -> Result<()> {
        self.processes().insert(id, name.to_owned());
        let start = start_of(id).unwrap_or_default();
        let file = self.folder.join(format!("pid-{id}"));
        fs::write(file, format!("{start}\n")).map_err(RigError::system("note a process"))
    }

    /// Returns the recorded processes, with their names.
    pub(crate) fn processes(&self) -> MutexGuard<'_, BTreeMap<u32, String>> {
        self.processes.lock()
    }

    /// Returns the lives of all processes under test, in the order of their starts.
    pub(crate) fn lives(&self) -> MutexGuard<'_, Vec<Arc<Life>>> {
        self.lives.lock()
    }

    /// Removes the record of a process that has exited.
    pub(crate) fn forget_process(&self, id: u32) {
        self.processes().remove(&id);
        // A remaining record does no harm, because another process has another start time.
        let _ = fs::remove_file(self.folder.join(format!("pid-{id}")));
    }

    /// Records a network namespace, a link or a mount that the guardian must remove.
    pub(crate) fn note_made(&self, kind: &str, name: &str) -> Result<()> {
        File::options()
            .create(true)
            .append(true)
            .open(self.folder.join("made"))
            .and_then(|mut file| file.write_all(format!("{kind} {name}\n").as_bytes()))
            .map_err(RigError::system("note what was made"))
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        let keep = std::env::var_os(KEEP);
        let keeps = match keep {
            Some(value) if value == "always" => true,
            Some(_) => std::thread::panicking(),
            None => false,
        };
        if keeps {
            eprintln!(
                "rig: the directory of run {:?} is kept beside {:?}",
                self.name, self.folder
            );
            let _ = fs::write(self.folder.join("keep"), "");
        }
        drop(self.alive.take());
        let _ = self.guardian.wait();
    }
}

fn clean_up(folder: &Path) -> Command {
    let mut command = Command::new("sh");
    command
        .args(["-c", CLEAN_UP, "hearth-rig-guardian"])
        .arg(folder)
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    command
}

/// Cleans up after runs whose process and guardian have both ended.
fn clear_dead_runs(base: &Path) -> Result<()> {
    for number in NUMBERS {
        let folder = base.join(number.to_string());
        let Ok(owner) = fs::read_to_string(folder.join("owner")) else {
            continue;
        };
        let is_alive = |(id, start): (&str, &str)| {
            id.parse().ok().and_then(start_of).as_deref() == Some(start)
        };
        // A guardian that is still at work would go on to remove the next run with this number.
        if !owner
            .lines()
            .filter_map(|line| line.split_once(' '))
            .any(is_alive)
        {
            clean_up(&folder)
                .stdin(Stdio::null())
                .status()
                .map_err(RigError::system("clean up after a dead run"))?;
        }
    }
    Ok(())
}

/// Returns the start time of a process, in clock ticks since the boot; `None` if the process does not exist.
fn start_of(id: u32) -> Option<String> {
    let stat = fs::read_to_string(format!("/proc/{id}/stat")).ok()?;
    let (_, after_name) = stat.rsplit_once(") ")?;
    // The start time is field 22 of the file; the state, after the name, is field 3.
    after_name.split(' ').nth(19).map(str::to_owned)
}
