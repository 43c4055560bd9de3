//! Tests of the files in `deploy`: each is judged by the program that it is for, or by its schema.
//!
//! `tests/scenarios/manual` starts the servers of the compose file, and `scripts/release/try_package.sh` installs the package.

#![allow(clippy::unwrap_used)]

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use crate::support::hearthd;
use hearth_test_support::{python_with, tool};

/// systemd splits a command line at its spaces, and the path of the clone may have some.
const QUOTED_HEARTHD: &str = concat!('"', env!("CARGO_BIN_EXE_hearthd"), '"');

/// The highest exposure of a unit that is accepted, in tenths on systemd's scale from 0 to 10.
const EXPOSURE_MAX: &str = "--threshold=20";

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

fn read(path: &str) -> String {
    fs::read_to_string(root().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// Returns everything that a program has printed.
fn printed(output: &Output) -> String {
    let texts = [&output.stdout, &output.stderr];
    texts.map(|text| String::from_utf8_lossy(text)).concat()
}

/// Runs a command that must succeed, and returns what it printed.
fn succeeds(command: &mut Command) -> String {
    let output = command.output().unwrap();
    let text = printed(&output);
    assert!(output.status.success(), "{command:?}\n{text}");
    text
}

#[test]
#[ignore = "slow"]
fn the_units_are_valid_and_confine_the_server() {
    tool("full", "systemd-analyze");
    let folder = tempfile::tempdir().unwrap();
    let units = [
        "hearthd.service",
        "hearthd-learner.service",
        "hearth-proxy.service",
    ]
    .map(|name| {
        let text = read(&format!("deploy/systemd/{name}"));
        let unit = folder.path().join(name);
        let text = text.replace("/opt/hearth/bin/hearth-ns", QUOTED_HEARTHD);
        fs::write(&unit, text.replace("/usr/bin/hearthd", QUOTED_HEARTHD)).unwrap();
        unit
    });
    let said = succeeds(
        Command::new("systemd-analyze")
            .args(["verify", "--man=no", "--recursive-errors=no"])
            .args(&units),
    );
    // It reports unknown settings, and succeeds nevertheless.
    assert_eq!(said, "");
    succeeds(
        Command::new("systemd-analyze")
            .args(["security", "--offline=true", "--no-pager", EXPOSURE_MAX])
            .args(&units),
    );
}

#[test]
#[ignore = "slow"]
fn the_units_do_not_hold_up_the_boot() {
    tool("full", "systemd-analyze");
    for name in ["hearthd.service", "hearthd-learner.service"] {
        let folder = tempfile::tempdir().unwrap();
        let text = read(&format!("deploy/systemd/{name}"));
        let text = text.replace("/usr/bin/hearthd", QUOTED_HEARTHD);
        fs::write(folder.path().join(name), text).unwrap();
        let target = folder.path().join("booted.target");
        fs::write(&target, format!("[Unit]\nWants={name}\n")).unwrap();
        // At this level it prints all dependencies of the target.
        let mut verify = Command::new("systemd-analyze");
        verify.args(["verify", "--man=no", "--recursive-errors=yes"]);
        verify.arg(&target).env("SYSTEMD_LOG_LEVEL", "debug");
        let said = printed(&verify.output().unwrap());
        assert!(said.contains(&format!("Wants: {name}")), "{said}");
        assert!(!said.contains(&format!("After: {name}")), "{name}");
    }
}

#[test]
fn all_services_are_confined_alike() {
    let confinement = |name: &str| {
        let text = read(&format!("deploy/systemd/{name}.service"));
        let (_, rest) = text.split_once("NoNewPrivileges=").unwrap();
        rest.to_owned()
    };
    assert_eq!(confinement("hearthd"), confinement("hearthd-learner"));
    assert_eq!(confinement("hearthd"), confinement("hearth-proxy"));
}

#[test]
fn the_configuration_of_the_package_is_valid_and_so_is_what_it_suggests() {
    let file = root().join("deploy/etc/hearthd.toml");
    let said = succeeds(&mut hearthd(&[
        "--check-config",
        "--config",
        file.to_str().unwrap(),
    ]));
    assert!(said.contains("rocksdb:/var/lib/hearth/names"), "{said}");

    let folder = tempfile::tempdir().unwrap();
    for name in ["hearthd.toml", "learner.toml"] {
        let text = read(&format!("deploy/etc/{name}"));
        // A suggestion begins without a space after its `#`.
        let lines = text.lines().map(|line| match line.strip_prefix('#') {
            Some(suggestion) if !suggestion.starts_with(' ') => suggestion,
            _ => line,
        });
        let all: Vec<&str> = lines.collect();
        assert_ne!(all.join("\n"), text.trim_end());
        let file = folder.path().join(name);
        fs::write(&file, all.join("\n")).unwrap();
        let output = hearthd(&["--check-config", "--config", file.to_str().unwrap()])
            .output()
            .unwrap();
        let said = printed(&output);
        // The files that it names do not exist here.
        assert!(said.contains("/etc/hearth/cluster.key"), "{said}");
        for mistake in ["unknown key", "invalid"] {
            assert!(!said.contains(mistake), "{name}: {said}");
        }
    }
}

#[test]
#[ignore = "slow"]
fn the_manifests_fit_their_schemas_and_the_server_accepts_their_settings() {
    let python = python_with(&["check_jsonschema", "kubernetes_validate"]);
    let module = |arguments: &[&str], file: &str| {
        let mut command = Command::new(&python);
        succeeds(command.arg("-m").args(arguments).arg(root().join(file)))
    };
    let manifest = "deploy/kubernetes/hearth.yaml";
    for file in [manifest, "deploy/kubernetes/restore.yaml"] {
        module(&["kubernetes_validate", "--strict", "--quiet"], file);
    }
    let compose = [
        "check_jsonschema",
        "--builtin-schema",
        "vendor.compose-spec",
    ];
    module(&compose, "deploy/compose.yml");

    // The environment of a node, a variable on each line.
    let program = r#"
import sys, yaml
for item in yaml.safe_load_all(open(sys.argv[1])):
    if item["kind"] == "StatefulSet":
        for variable in item["spec"]["template"]["spec"]["containers"][0]["env"]:
            print(variable["name"], variable.get("value", "1"), sep="=")
"#;
    let variables = |file: &Path| {
        let mut command = Command::new(&python);
        succeeds(command.args(["-c", program]).arg(file))
    };
    let folder = tempfile::tempdir().unwrap();
    let key = folder.path().join("key");
    fs::write(&key, "0123456789abcdef0123456789abcdef").unwrap();
    fs::set_permissions(&key, PermissionsExt::from_mode(0o600)).unwrap();
    let accepted = |variables: &mut dyn Iterator<Item = &str>| {
        let mut node = hearthd(&["--check-config"]);
        node.envs(variables.filter_map(|line| line.split_once('=')));
        succeeds(node.env("HEARTH_CLUSTER_KEY_FILE", &key))
    };
    let founder = variables(&root().join(manifest));
    let said = accepted(&mut founder.lines());
    assert!(said.contains("hearth-3.hearth-nodes:9092"), "{said}");

    // The file also has the settings of a node that joins, as comments.
    let file = folder.path().join("joining.yaml");
    fs::write(&file, read(manifest).replace(" #- ", " - ")).unwrap();
    let joining = variables(&file).replace("$(POD_NAME)", "hearth-4");
    let is_founders = |line: &&str| {
        line.starts_with("HEARTH_NODE_ID=") || line.starts_with("HEARTH_INITIAL_CLUSTER=")
    };
    let said = accepted(&mut joining.lines().filter(|line| !is_founders(line)));
    for address in ["hearth-3.hearth-nodes:9092", "hearth-4.hearth-nodes:9092"] {
        assert!(said.contains(address), "{said}");
    }
}

#[test]
#[ignore = "slow"]
fn the_alerts_are_valid_and_fire_when_they_should() {
    for arguments in [
        ["check", "rules", "alerts.yml"],
        ["test", "rules", "alerts_test.yml"],
    ] {
        succeeds(
            Command::new(tool("full", "promtool"))
                .args(arguments)
                .current_dir(root().join("deploy")),
        );
    }
}

/// Returns the words of a text that begin with one of `starts`. A word has letters, digits and underscores.
fn words<'a>(text: &'a str, starts: &[&str]) -> BTreeSet<&'a str> {
    text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_')
        .filter(|word| starts.iter().any(|start| word.starts_with(start)))
        .collect()
}

#[test]
fn every_metric_of_the_dashboard_and_the_alerts_exists() {
    let reference = read("docs/reference/metrics.md");
    let mut count = 0;
    for file in ["deploy/grafana.json", "deploy/alerts.yml"] {
        let text = read(file);
        for word in words(&text, &["hearth_", "process_"]) {
            // The series of a histogram have endings that its name lacks.
            let name = word.trim_suffix("_bucket");
            assert!(
                reference.contains(&format!("| `{name}` |")),
                "{file}: docs/reference/metrics.md has no {name}"
            );
            count += 1;
        }
    }
    assert!(count > 20, "only {count} metrics found");
}

#[test]
fn the_guide_explains_every_alert() {
    let (alerts, guide) = (read("deploy/alerts.yml"), read("docs/reference/alerts.md"));
    let defined = words(&alerts, &["Hearth"]);
    assert!(defined.len() > 10, "{defined:?}");
    let rows: String = guide
        .lines()
        .filter(|line| line.starts_with("| `Hearth"))
        .collect();
    assert_eq!(words(&rows, &["Hearth"]), defined);
}
