//! The way to the name server for commands that outlast a node: `wait`, `watch`, `lock` and `lease keep-alive`.

use hearth_cli::{Address, ClientError, Nodes};

use crate::nsctl::session::{Place, Session};

/// Returns the nodes of the name server that the options name.
pub(crate) fn nodes(session: &Session) -> Result<Nodes, ClientError> {
    let config = &session.config;
    let nodes = match &session.place {
        Place::Endpoints(endpoints) => Nodes::new(endpoints.clone(), config),
        Place::Pyro { host: None, port } => Nodes::located(*port, config),
        Place::Pyro {
            host: Some(host),
            port,
        } => {
            let port = port.filter(|it| *it > 0).unwrap_or(config.ns_port);
            Nodes::new(vec![Address::from_host(host, port)?], config)
        }
    };
    Ok(nodes.learn(session.learns))
}

/// Leaves the node in use after a failure.
pub(crate) async fn leave(nodes: &mut Nodes, session: &Session, error: &ClientError) {
    if !nodes.has_left() {
        session.note(&format!("Trying again: {error}"));
    }
    nodes.leave().await;
}
