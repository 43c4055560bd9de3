//! Compares the keys in the text of the playbook and of `host_facts.py` with those of the structs, without running Ansible.
//!
//! Each comparison goes both ways, so it finds a misspelled key on either side, and a key that one side no longer uses.

use std::collections::BTreeSet;

use regex::Regex;
use serde::Serialize;
use serde_json::{Value as Json, json};

use super::ansible::FILES;
use super::contract::{
    Groups, HostChange, InventoryVariables, MembersRequest, PlanRequest, PlanResponse, Request,
    RunVariables, WithdrawRequest, WithdrawResponse,
};
use crate::nsctl::setup::observe::facts::{
    FactsQuery, HostFacts, Listener, Program, RemovedHostQuery,
};
use crate::nsctl::setup::observe::task_results::TaskResults;

type Keys = BTreeSet<String>;

/// Returns the text of the embedded files whose paths end with `end`, without the lines that are comments.
fn text_of(end: &str) -> String {
    let files = FILES.iter().filter(|file| file.path.ends_with(end));
    let lines = files.flat_map(|file| file.text.lines());
    let code = lines.filter(|line| !line.trim_start().starts_with('#'));
    code.map(|line| format!("{line}\n")).collect()
}

fn playbook() -> String {
    text_of(".yml")
}

/// Returns the texts of the pattern's groups in all its matches.
fn captured(pattern: &str, text: &str) -> Keys {
    let mut keys = Keys::new();
    for captures in Regex::new(pattern).unwrap().captures_iter(text) {
        let groups = captures.iter().skip(1).flatten();
        keys.extend(groups.map(|group| group.as_str().to_owned()));
    }
    assert!(!keys.is_empty(), "nothing matches {pattern}");
    keys
}

fn keys_of(fields: impl Serialize) -> Keys {
    json!(fields).as_object().unwrap().keys().cloned().collect()
}

/// Returns the keys of the YAML mapping below the line `name:`.
fn keys_below(name: &str) -> Keys {
    let text = playbook();
    let indent_of = |line: &str| line.len() - line.trim_start().len();
    let mut lines = text
        .lines()
        .skip_while(|line| line.trim() != format!("{name}:"));
    let indent = indent_of(lines.next().unwrap());
    let block: Vec<&str> = lines.take_while(|line| indent_of(line) > indent).collect();
    captured(r#"(?m)^ *"?(\w+)"?:"#, &block.join("\n"))
}

#[test]
fn the_playbook_sends_the_keys_of_each_request() {
    assert_eq!(keys_below("plan"), keys_of(PlanRequest::default()));
    assert_eq!(keys_below("hearth_visit"), keys_of(TaskResults::default()));

    let requests = [
        json!(Request::Members(MembersRequest::default())),
        json!(Request::Withdraw(WithdrawRequest::default())),
    ];
    let mut unused: Vec<&Json> = requests.iter().collect();
    for input in captured(r#"input: "\{\{ (.*) \}\}""#, &playbook()) {
        let sent = captured(r"'(\w+)':", &input);
        let request = requests.iter().find(|request| all_keys(request) == sent);
        assert!(request.is_some(), "no request has the keys of {input}");
        unused.retain(|other| Some(*other) != request);
    }
    assert!(unused.is_empty(), "{unused:?}");
}

#[test]
fn the_playbook_reads_the_keys_of_each_response() {
    let text = playbook();
    let response = PlanResponse {
        run: Some(String::new()),
        holder: Some(String::new()),
        ..PlanResponse::default()
    };
    assert_eq!(captured(r"hearth_plan\.(\w+)", &text), keys_of(response));
    assert_eq!(
        captured(r"hearth_change\.(\w+)|hearth_plan\.changes, '(\w+)'", &text),
        keys_of(HostChange::default())
    );
    assert_eq!(
        captured(r"hearth_withdrawal\.stdout \| from_json\)\.(\w+)", &text),
        keys_of(WithdrawResponse::default())
    );
    // The playbook reads nothing of a `MembersResponse`, only the exit code.
    let mut groups = keys_of(Groups::default());
    groups.insert("hearth_nodes".to_owned());
    assert_eq!(captured(r"hosts: (\w+)|groups\.(\w+)", &text), groups);
}

#[test]
fn each_variable_of_the_playbook_is_given_by_nsctl_or_defined_there() {
    let text = playbook();
    let mut given = keys_of(RunVariables::default());
    given.extend(keys_of(InventoryVariables::default()));
    given.extend(keys_of(Groups::default()));
    // The group of all hosts, each host's query, and the one variable that only a site's own Ansible sets.
    given.extend(["hearth_nodes", "hearth_questions", "hearth_may_remove"].map(String::from));

    let used = captured(r"\b(hearth_\w+)", &text);
    let defined = captured(r"(?m)^ *(hearth_\w+):|register: (\w+)", &text);
    assert_eq!(&used - &defined, given);
}

#[test]
fn the_playbook_reads_only_facts_that_exist() {
    let facts = json!(HostFacts::default());
    for path in captured(r"hearth_facts\.([\w.]+)", &playbook()) {
        let pointer = format!("/{}", path.trim_end_matches(".values").replace('.', "/"));
        assert!(facts.pointer(&pointer).is_some(), "hearth_facts.{path}");
    }
    let pattern =
        r"hearth_questions \| string \| from_json\)\.get\('(\w+)'|'(\w+)' not in hearth_questions";
    let read = captured(pattern, &playbook());
    assert!(read.is_subset(&query_keys()), "{read:?}");
}

#[test]
fn the_script_on_the_hosts_reads_the_query_and_writes_the_facts() {
    let script = text_of("host_facts.py");
    let mut facts = all_keys(&json!(HostFacts::default()));
    facts.extend(keys_of(Program::default()));
    facts.extend(keys_of(Listener::default()));
    let written = captured(r#""([a-z_]+)": |\["([a-z_]+)"\] = "#, &script);
    assert_eq!(written, facts);

    let pattern = r#"(?:questions|json\.loads\(argument\))(?:\.get\(|\[)"(\w+)""#;
    assert_eq!(captured(pattern, &script), keys_of(FactsQuery::default()));
    let read = captured(r#"[\w\])]\["([a-z_]+)"\]"#, &script);
    assert!(read.is_subset(&(&facts | &query_keys())), "{read:?}");
}

#[test]
fn an_unknown_key_is_refused() {
    let request = serde_json::from_value::<Request>(json!({"plan": {"is_dyr": true}}));
    assert!(request.is_err_and(|error| error.to_string().contains("is_dyr")));
    for facts in [
        json!({"has_dada": true}),
        json!({"service": {"has_dada": true}}),
        json!({"keepalived": {"has_dada": true}}),
        json!({"installed": {"has_dada": true}}),
        json!({"listeners": [{"has_dada": true}]}),
    ] {
        let results = json!({"login": {"rc": 0}, "inspection": {"stdout": facts.to_string()}});
        let results: TaskResults = serde_json::from_value(results).unwrap();
        let error = results.facts().unwrap_err();
        assert!(error.contains("unknown field `has_dada`"), "{error}");
    }
}

fn query_keys() -> Keys {
    &keys_of(FactsQuery::default()) | &keys_of(RemovedHostQuery { has_left: true })
}

/// Returns the keys of an object, and of the objects inside it.
fn all_keys(json: &Json) -> Keys {
    let mut keys = Keys::new();
    for (key, value) in json.as_object().into_iter().flatten() {
        keys.insert(key.clone());
        keys.extend(all_keys(value));
    }
    keys
}
