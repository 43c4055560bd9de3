//! Everything about one entry of a list, and the commands that act on it.

use hearth_cli::{Change, MemberStatus, NS_PORT, NameHealth, Record};
use hearth_text::toml_string;

use super::reporter::Survey;
use crate::nsctl::formats::fields::details;

/// Maximum number of characters of one text in the details.
pub(super) const DETAIL_LEN_MAX: usize = 20_000;

/// The details of a name, a change or a node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Details {
    /// Labels and texts; the texts may come from strangers.
    pub(super) facts: Vec<(&'static str, String)>,
    /// Commands, word by word.
    pub(super) commands: Vec<Vec<String>>,
    /// The URI that can be copied.
    pub(super) uri: Option<String>,
}

pub(super) fn of_name(survey: &Survey, name: &Record, nsctl: &[String]) -> Details {
    let mut facts = vec![
        ("name", name.name.clone()),
        ("URI", name.uri.clone()),
        ("Python", python(survey, &name.name)),
        ("tags", name.metadata.join(", ")),
    ];
    if !survey.is_of_pyro() {
        let time = name.changed_at.as_deref();
        let time = time.unwrap_or("at a time that this node has no record of");
        facts.push(("changed", format!("revision {}, {time}", name.revision)));
        facts.push(("created", format!("revision {}", name.created)));
    }
    facts.extend(
        details(name).filter(|(label, _)| *label != "health" || name.health != NameHealth::Unknown),
    );
    Details {
        facts,
        commands: for_name(nsctl, &["lookup", "remove"], &name.name),
        uri: Some(name.uri.clone()),
    }
}

/// Returns the expression by which a Python program gets a proxy for a name. A string of TOML is one of Python too.
fn python(survey: &Survey, name: &str) -> String {
    let ends_object = |it: char| it == '@' || it.is_whitespace() || it.is_control();
    if name.is_empty() || name.contains(ends_object) {
        // No URI can hold such a name.
        return format!("Proxy(ns.lookup({}))", toml_string(name));
    }
    // An address would tie the program to one node of a cluster, which Pyro finds by itself at the usual port.
    let address = &survey.address;
    let uri = match survey.status.members.len() > 1 && address.ends_with(&format!(":{NS_PORT}")) {
        true => format!("PYRONAME:{name}"),
        false => format!("PYRONAME:{name}@{address}"),
    };
    format!("Proxy({})", toml_string(&uri))
}

pub(super) fn of_change(change: &Change, nsctl: &[String]) -> Details {
    let (uri, tags) = match change.event.as_str() {
        "remove" => ("URI before", "tags before"),
        _ => ("URI", "tags"),
    };
    Details {
        facts: vec![
            ("change", change.event.clone()),
            ("revision", change.revision.clone()),
            ("name", change.name.clone()),
            (uri, change.uri.clone()),
            (tags, change.metadata.join(", ")),
        ],
        commands: for_name(nsctl, &["lookup"], &change.name),
        uri: Some(change.uri.clone()),
    }
}

pub(super) fn of_node(survey: &Survey, node: &MemberStatus, nsctl: &[String]) -> Details {
    let id = node.id.to_string();
    let mut facts = vec![("node", id.clone())];
    let mut add = |label, text: Option<String>| facts.extend(text.map(|text| (label, text)));
    add("clients", survey.client_address(node).map(str::to_owned));
    let peer_addr = node.peer_addr.clone();
    add("peers", peer_addr.filter(|address| !address.is_empty()));
    add("role", node.role.map(|role| role.to_string()));
    add(
        "votes",
        Some(if node.voter { "yes" } else { "no" }.to_owned()),
    );
    add(
        "applied",
        node.last_applied.map(|index| format!("log entry {index}")),
    );
    let lag = node.lag.filter(|_| node.reachable);
    add(
        "lag",
        lag.map(|lag| match lag {
            1 => "1 log entry".to_owned(),
            _ => format!("{lag} log entries"),
        }),
    );
    add("names", node.name_count.map(|count| count.to_string()));
    add("version", node.version.clone());
    add("no answer", node.error.clone());
    for alarm in &node.alarms {
        add("alarm", Some(alarm.clone()));
    }
    let mut commands = vec![command(nsctl, &["cluster", "status"])];
    if survey.status.members.len() > 1 {
        let has_key = |word: &String| word == "--config" || word == "--cluster-key-file";
        let note = "changes need the right admin: add --config or --cluster-key-file, unless this shell has the key";
        add(
            "commands",
            (!nsctl.iter().any(has_key)).then(|| note.to_owned()),
        );
        if node.reachable && survey.status.leader != Some(node.id) {
            let verb = if node.voter {
                "transfer-leader"
            } else {
                "promote"
            };
            commands.push(command(nsctl, &["cluster", verb, &id]));
        }
        commands.push(command(nsctl, &["cluster", "remove", &id]));
    }
    let address = survey.client_address(node);
    Details {
        facts,
        commands,
        uri: address.map(|it| format!("PYRO:{}@{it}", hearth_cli::NAME_SERVER)),
    }
}

/// Returns a command for each verb, if a command line can show and carry the name whole. A part of it may be another name.
fn for_name(nsctl: &[String], verbs: &[&str], name: &str) -> Vec<Vec<String>> {
    if name.len() > DETAIL_LEN_MAX {
        return Vec::new();
    }
    // A name may look like an option.
    let with = |verb: &&str| match name.starts_with('-') {
        true => command(nsctl, &[verb, "--", name]),
        false => command(nsctl, &[verb, name]),
    };
    verbs.iter().map(with).collect()
}

fn command(nsctl: &[String], words: &[&str]) -> Vec<String> {
    let words = words.iter().map(|&word| word.to_owned());
    nsctl.iter().cloned().chain(words).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_name_exactly_this_entry() {
        let commands = |name: &str| for_name(&["nsctl".to_owned()], &["remove"], name);
        assert_eq!(commands("a b"), [["nsctl", "remove", "a b"]]);
        assert_eq!(commands("--yes"), [["nsctl", "remove", "--", "--yes"]]);
        assert!(commands(&"x".repeat(DETAIL_LEN_MAX + 1)).is_empty());
    }
}
