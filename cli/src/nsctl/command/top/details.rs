//! Everything about one entry of a list, and the commands that act on it.

use hearth_cli::{Change, FoundName, MemberStatus};

use super::reporter::Survey;
use super::visible::quoted;

/// The details of a name, a change or a node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Details {
    /// Labels and texts; the texts may come from strangers.
    pub(super) facts: Vec<(&'static str, String)>,
    /// Command lines for a shell.
    pub(super) commands: Vec<String>,
    /// The URI that can be copied.
    pub(super) uri: Option<String>,
}

pub(super) fn of_name(name: &FoundName, nsctl: &str) -> Details {
    let changed = match &name.changed_at {
        Some(time) => format!("revision {}, {time}", name.revision),
        None => format!("revision {}", name.revision),
    };
    Details {
        facts: vec![
            ("name", name.name.clone()),
            ("URI", name.uri.clone()),
            ("tags", name.metadata.join(", ")),
            ("changed", changed),
            ("created", format!("revision {}", name.created)),
        ],
        commands: vec![
            command(nsctl, "lookup", &name.name),
            command(nsctl, "remove", &name.name),
        ],
        uri: Some(name.uri.clone()),
    }
}

pub(super) fn of_change(change: &Change, nsctl: &str) -> Details {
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
        commands: vec![command(nsctl, "lookup", &change.name)],
        uri: Some(change.uri.clone()),
    }
}

pub(super) fn of_node(survey: &Survey, node: &MemberStatus, nsctl: &str) -> Details {
    let id = node.id;
    let mut facts = vec![("node", id.to_string())];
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
    add("lag", node.lag.map(|lag| format!("{lag} log entries")));
    add("names", node.name_count.map(|count| count.to_string()));
    add("version", node.version.clone());
    add("no answer", node.error.clone());
    for alarm in &node.alarms {
        add("alarm", Some(alarm.clone()));
    }
    let mut commands = vec![format!("{nsctl} cluster status")];
    if node.voter {
        commands.push(format!("{nsctl} cluster transfer-leader {id}"));
    } else {
        commands.push(format!("{nsctl} cluster promote {id}"));
    }
    commands.push(format!("{nsctl} cluster remove {id}"));
    Details {
        facts,
        commands,
        uri: node_uri(survey, node),
    }
}

/// Returns the URI of the name server of a node.
pub(super) fn node_uri(survey: &Survey, node: &MemberStatus) -> Option<String> {
    let address = survey.client_address(node)?;
    Some(format!("PYRO:{}@{address}", hearth_cli::NAME_SERVER))
}

fn command(nsctl: &str, verb: &str, name: &str) -> String {
    // A name may look like an option.
    let separator = if name.starts_with('-') { "-- " } else { "" };
    format!("{nsctl} {verb} {separator}{}", quoted(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_name_exactly_this_entry() {
        for (name, expected) in [
            ("lab.lamp", "nsctl -n h remove lab.lamp"),
            ("--yes", "nsctl -n h remove -- --yes"),
            ("a b; rm -r", "nsctl -n h remove 'a b; rm -r'"),
        ] {
            assert_eq!(command("nsctl -n h", "remove", name), expected);
        }
    }
}
