//! The latest changes of one name: `/api/v1/history`.

use axum::body::Body;
use axum::http::{Response, StatusCode, Uri};
use hearth_storage::Tags;
use serde::Serialize;
use utoipa::ToSchema;

use super::port::Call;
use super::problem::Problem;
use super::query::Parameters;

/// The changes of a name that this node keeps.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct History {
    /// The newest one comes first.
    events: Vec<PastChange>,
}

/// A change of a name.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct PastChange {
    /// The id of its event. `0.0` if the node cannot tell which of several very large removals took the name.
    revision: String,
    /// Its kind.
    #[schema(pattern = "^(register|remove|metadata)$")]
    event: &'static str,
    /// The name.
    name: String,
    /// The URI afterwards, or before a removal.
    uri: String,
    /// The metadata tags afterwards, or before a removal.
    #[schema(value_type = Vec<String>)]
    metadata: Tags,
    /// The time of the change. `null` if this node has no record of it.
    changed_at: Option<String>,
}

/// Lists the latest changes of a name
#[utoipa::path(get, path = "/api/v1/history",
    params(
        ("name" = String, Query, description = "The name, which need not be registered any more"),
        ("count" = Option<u16>, Query, minimum = 1, maximum = 1000, description = "Maximum number of changes; by default 20")),
    responses((status = 200, description = "The changes", body = History)))]
pub(super) async fn get_history(
    Call(server, caller): Call,
    uri: Uri,
) -> Result<Response<Body>, Problem> {
    let mut parameters = Parameters::parse(uri.query(), &["name", "count"])?;
    let name = parameters.one("name")?;
    let name = name.ok_or_else(|| Problem::invalid("the parameter name is missing"))?;
    let reader = server.service.reader(&caller)?;
    let found = reader.history(name, parameters.count("count")?).await?;
    let events = found.into_iter().map(|event| PastChange {
        revision: event.id,
        event: event.event,
        name: event.name,
        uri: event.uri,
        metadata: event.metadata,
        changed_at: event.changed_at,
    });
    let events = events.collect();
    server.json(caller.peer(), StatusCode::OK, &History { events })
}
