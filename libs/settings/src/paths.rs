//! The relative paths in the file of settings: `paths-relative-to`.
//!
//! [`AnySetting::path_in`] tells which settings hold a path. Their texts are replaced before anything reads them, so
//! starts, reloads, reports and the offline commands all see the same absolute paths.

use std::path::{Path, PathBuf};

use super::parse::PathBase;
use super::sources::{Origin, Sources};
use super::table::{AnySetting, PATHS_RELATIVE_TO, TABLE};

/// Maximum number of links that lead to the file, as in Linux.
const LINK_COUNT_MAX: usize = 40;

impl Sources {
    /// Applies `paths-relative-to` to the settings that `file` has given.
    pub(super) fn resolve_paths(&mut self, file: &str) {
        let dir = directory_of(Path::new(file));
        let base = self.given(&PATHS_RELATIVE_TO);
        if base == Some(PathBase::File) && !Path::new(file).is_file() {
            let reason = "a pipe has no directory; name a regular file, or write absolute paths and remove this line";
            return self.mistake(&PATHS_RELATIVE_TO, reason);
        }
        for &setting in TABLE {
            let Some((prefix, path)) = self.relative_path(setting) else {
                continue;
            };
            let beside = dir.join(&path);
            if base == Some(PathBase::File) {
                self.make_absolute(setting, &prefix, &beside);
                if path.starts_with('~') {
                    let origin = self.origin(setting);
                    self.notice(format!(
                        "{origin}: ~ is not expanded, so {path} means {}; write the absolute path",
                        beside.display()
                    ));
                }
            } else if !self.is_given(&PATHS_RELATIVE_TO)
                && !Path::new(&path).exists()
                && beside.exists()
            {
                let origin = self.origin(setting);
                self.hints.push(format!(
                    "{origin}: {path} is not in the working directory, but {} exists; to use that, add the line \
                     paths-relative-to = \"file\" to {file}",
                    beside.display()
                ));
            }
        }
    }

    /// Returns the relative path that the file gives for a setting, after the text before it, such as `rocksdb:`.
    fn relative_path(&self, setting: &dyn AnySetting) -> Option<(String, String)> {
        let given = self.text(setting)?;
        let (prefix, path) = setting.path_in(&given.text)?;
        let is_relative = !path.is_empty() && Path::new(path).is_relative();
        (is_relative && matches!(given.origin, Origin::File(..)))
            .then(|| (prefix.to_owned(), path.to_owned()))
    }

    /// Sets a setting to an absolute path, because clients in other directories get that of a unix socket.
    fn make_absolute(&mut self, setting: &dyn AnySetting, prefix: &str, path: &Path) {
        match std::path::absolute(path).map(PathBuf::into_string) {
            Ok(Ok(path)) => self.replace(setting, format!("{prefix}{path}")),
            Ok(Err(path)) => {
                let reason = format!("the path {} is not valid UTF-8", path.display());
                self.mistake(setting, reason);
            }
            Err(error) => self.mistake(setting, format!("no working directory: {error}")),
        }
    }
}

/// Returns the directory of a file; of a link, that of its target. Links to directories stay in the path, because Kubernetes
/// points one of them to a new directory at each update.
fn directory_of(file: &Path) -> PathBuf {
    let target = |link: &PathBuf| Some(link.parent()?.join(link.read_link().ok()?));
    let chain = std::iter::successors(Some(file.to_owned()), target);
    let mut last = chain.take(LINK_COUNT_MAX).last().unwrap_or_default();
    last.pop();
    last
}

#[cfg(test)]
mod tests {
    use super::super::Options;
    use super::super::table::{LOG_FILE, SNAPSHOT_DIR, STORAGE, TLS_CERT};
    use super::*;

    const LINE: &str = "paths-relative-to = 'file'\n";

    fn read(dir: &Path, text: &str, options: &[(&'static str, &str)]) -> Sources {
        let file = dir.join("hearthd.toml");
        std::fs::write(&file, text).unwrap();
        let mut given: Vec<_> = options.iter().map(|it| (it.0, it.1.to_owned())).collect();
        given.push(("config", file.display().to_string()));
        let options = Options {
            given,
            ..Options::default()
        };
        Sources::read(options, [])
    }

    #[test]
    fn exactly_the_settings_with_a_path_follow_the_file() {
        let dir = tempfile::tempdir().unwrap();
        let mut followers = Vec::new();
        for &setting in TABLE.iter().filter(|it| it.row().name != "config") {
            let name = setting.row().name;
            let sources = read(dir.path(), &format!("{LINE}{name} = './x'"), &[]);
            if sources.text(setting).map(|it| &*it.text) == dir.path().join("x").to_str() {
                followers.push(name);
            }
        }
        followers.sort_unstable();
        assert_eq!(
            followers.join(" "),
            "access audit-log cluster-key-file http-token-file log-file peer-tls-ca peer-tls-cert peer-tls-key \
             snapshot-dir sync-record tls-cert tls-client-ca tls-key tls-key-password-file unixsocket"
        );
        for kind in ["rocksdb", "sql", "dbm"] {
            let sources = read(dir.path(), &format!("{LINE}storage = '{kind}:a:b'"), &[]);
            let expected = format!("{kind}:{}/a:b", dir.path().display());
            assert_eq!(sources.text(&STORAGE).unwrap().text, expected);
        }
    }

    #[test]
    fn other_texts_and_other_sources_stay_as_they_are() {
        let dir = tempfile::tempdir().unwrap();
        let text = format!("{LINE}storage = 'memory'\nlog-file = ''\ntls-cert = '/a'");
        let sources = read(dir.path(), &text, &[("snapshot-dir", "b")]);
        let settings: [&dyn AnySetting; 4] = [&STORAGE, &LOG_FILE, &TLS_CERT, &SNAPSHOT_DIR];
        let texts = settings.map(|it| &*sources.text(it).unwrap().text);
        assert_eq!(texts, ["memory", "", "/a", "b"]);
        assert!(sources.mistakes.is_empty(), "{:?}", sources.mistakes);
    }

    #[test]
    fn a_link_to_the_file_is_followed_and_a_link_to_its_directory_is_kept() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        std::fs::create_dir(at("..1")).unwrap();
        std::os::unix::fs::symlink("..1", at("..data")).unwrap();
        std::os::unix::fs::symlink("..data/real.toml", at("hearthd.toml")).unwrap();
        let sources = read(dir.path(), &format!("{LINE}tls-cert = 'a'"), &[]);
        assert_eq!(sources.given(&TLS_CERT), Some(at("..data/a")));
    }

    #[test]
    fn limits_apply_to_the_resolved_path() {
        let dir = tempfile::tempdir().unwrap();
        let text = format!("{LINE}unixsocket = '{}'", "s".repeat(105));
        let mistakes = read(dir.path(), &text, &[]).mistakes;
        assert!(mistakes[0].contains("may have 107"), "{mistakes:?}");
    }

    #[test]
    fn a_path_beside_the_file_gets_a_hint_unless_the_file_has_decided() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("names")).unwrap();
        for (line, hint_count) in [("", 1), ("paths-relative-to = 'working-directory'\n", 0)] {
            let text = format!("{line}storage = 'rocksdb:names'\nsnapshot-dir = 'nowhere'");
            let sources = read(dir.path(), &text, &[]);
            assert_eq!(sources.text(&STORAGE).unwrap().text, "rocksdb:names");
            assert_eq!(sources.hints.len(), hint_count, "{:?}", sources.hints);
        }
    }
}
