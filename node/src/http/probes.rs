//! What monitors ask: `/livez`, `/readyz` and `/metrics`.

use std::sync::Arc;

use axum::extract::Extension;
use axum::http::{StatusCode, Uri};
use axum::response::Response;

use super::problem::Problem;
use super::query::Parameters;
use super::server::{Call, Server, text};
use crate::metrics::Metrics;

/// What a load balancer asks, which knows no name of this server.
pub(super) const ROUTES: [&str; 2] = ["/livez", "/readyz"];

/// Answers as long as the node runs
#[utoipa::path(method(get, options), path = "/livez", security(()),
    params(("verbose" = Option<String>, Query, description = "More lines, for people")),
    responses((status = 200, description = "The node runs", body = String)))]
pub(super) async fn get_livez(uri: Uri) -> Result<Response, Problem> {
    Parameters::parse(uri.query(), &["verbose"])?;
    Ok(text(StatusCode::OK, "text/plain; charset=utf-8", "alive\n"))
}

/// Tells whether the node can answer lookups as --reads promises
#[utoipa::path(method(get, options), path = "/readyz", security(()),
    params(("verbose" = Option<String>, Query, description = "More lines, for people")),
    responses((status = 200, description = "It can", body = String), (status = 503, description = "It cannot", body = String)))]
pub(super) async fn get_readyz(
    Extension(server): Extension<Arc<Server>>,
    uri: Uri,
) -> Result<Response, Problem> {
    server.readiness(uri.query())
}

/// Metrics for Prometheus
#[utoipa::path(get, path = "/metrics", responses((status = 200, description = "The metrics", body = String)))]
pub(super) async fn get_metrics(Call(server, caller): Call, uri: Uri) -> Result<Response, Problem> {
    Parameters::parse(uri.query(), &[])?;
    let scraped = server.service.reader(&caller)?.scrape().await?;
    Ok(text(StatusCode::OK, Metrics::CONTENT_TYPE, scraped))
}
