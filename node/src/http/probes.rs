//! What monitors ask: `/livez`, `/readyz` and `/metrics`.

use std::net::IpAddr;
use std::sync::Arc;

use axum::extract::Extension;
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::response::Response;
use hearth_raft::Condition;

use super::port::Client;
use super::problem::Problem;
use super::query::Parameters;
use super::server::{Server, text};
use crate::metrics::Metrics;

/// What a load balancer asks, which knows no name of this server.
pub(super) const ROUTES: [&str; 2] = ["/livez", "/readyz"];

/// The header in which the checks of a `keepalived.conf` tell its digest. Nodes of 0.5.0 would refuse a parameter.
const FILE_HEADER: &str = "hearth-keepalived";

/// Answers as long as the node runs
#[utoipa::path(method(get, options), path = "/livez", security(()),
    params(("verbose" = Option<String>, Query, description = "More lines, for people"),
        ("floating" = Option<String>, Query, description = "For keepalived: the node must also take clients at this floating address")),
    responses((status = 200, description = "The node runs", body = String),
        (status = 503, description = "It takes no clients at that floating address", body = String)))]
pub(super) async fn get_livez(
    Extension(client): Extension<Arc<Client>>,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    if let (_, Some(address)) = parameters(&uri)?
        && let Some(reason) = why_not_floating(&client, address, &headers, false)
    {
        return Ok(plain(false, format!("alive\n{reason}\n")));
    }
    Ok(plain(true, "alive\n".to_owned()))
}

/// Tells whether the node can answer lookups as --reads promises
#[utoipa::path(method(get, options), path = "/readyz", security(()),
    params(("verbose" = Option<String>, Query, description = "More lines, for people"),
        ("floating" = Option<String>, Query, description = "For keepalived: the node must also take clients at this floating address, and be able to write")),
    responses((status = 200, description = "It can", body = String), (status = 503, description = "It cannot", body = String)))]
pub(super) async fn get_readyz(
    Extension(client): Extension<Arc<Client>>,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    let (is_verbose, floating) = parameters(&uri)?;
    if let Some(reason) = floating.and_then(|it| why_not_floating(&client, it, &headers, true)) {
        return Ok(plain(false, format!("not ready\n{reason}\n")));
    }
    let (is_ready, report) = match client.port.node() {
        Ok(server) => readiness(&server, is_verbose),
        Err(reason) => (false, format!("not ready\n{reason}\n")),
    };
    Ok(plain(is_ready, report))
}

/// Returns the parameters of a probe: whether it is verbose, and the floating address.
fn parameters(uri: &Uri) -> Result<(bool, Option<IpAddr>), Problem> {
    let mut parameters = Parameters::parse(uri.query(), &["verbose", "floating"])?;
    let floating = parameters.one("floating")?.map(|it| it.parse()).transpose();
    let floating =
        floating.map_err(|_| Problem::invalid("invalid floating: expected an IP address"))?;
    Ok((!parameters.all("verbose").is_empty(), floating))
}

/// Returns the reason if keepalived should prefer another node for `address`.
fn why_not_floating(
    client: &Client,
    address: IpAddr,
    headers: &HeaderMap,
    needs_majority: bool,
) -> Option<&'static str> {
    let Ok(server) = client.port.node() else {
        return Some("floating: the node does not serve yet");
    };
    let file = headers.get(FILE_HEADER).and_then(|it| it.to_str().ok());
    if !server.service.offers_floating(address, file) {
        return Some("floating: the node is stopping, or does not have this floating-address");
    }
    // Reads from its own copy do not count, because another node may be able to write.
    let can_write = server.service.conditions_as_last_resort().can_take_writes()
        && server.service.disk_fault().is_none();
    (needs_majority && !can_write).then_some("floating: the node cannot write")
}

fn plain(is_ok: bool, report: String) -> Response {
    let status = match is_ok {
        true => StatusCode::OK,
        false => StatusCode::SERVICE_UNAVAILABLE,
    };
    text(status, "text/plain; charset=utf-8", report)
}

/// Returns whether a node that serves is ready, and the text that says so.
fn readiness(server: &Server, is_verbose: bool) -> (bool, String) {
    let (service, replica) = (&server.service, server.service.replica());
    let conditions = replica.conditions();
    let is_ready = service.serves_clients(&conditions);
    let writes = match conditions.0.first() {
        None => "a majority is reachable",
        Some(Condition::Diverged) => &replica.divergence().unwrap_or_default(),
        Some(Condition::ClusterIdMismatch) => {
            "refused, because there is a second registry; see nsctl cluster health"
        }
        Some(Condition::DiskHung) => &format!(
            "the disk of this node does not complete writes: {}",
            service.disk_fault().unwrap_or_default()
        ),
        Some(Condition::DiskFull) => "the disk of this node is full; free some space there",
        Some(Condition::DiskNearlyFull) => "the disk of this node is nearly full",
        Some(Condition::Stopping) => "this node is stopping",
        Some(Condition::Starting | Condition::Behind) => "this node has not caught up",
        Some(Condition::CutOff) => "no majority is reachable",
    };
    let word = if is_ready { "ready" } else { "not ready" };
    let mut report = format!("{word}\nwrites: {writes}\n");
    if let Some(reason) = service.why_closed() {
        report.push_str(&format!("clients: {reason}\n"));
    }
    if is_verbose {
        let promise = service.read_mode().as_str();
        let is_stopping = conditions.has(&[Condition::Stopping]);
        let status = replica.status();
        let leader = status
            .leader
            .map_or_else(|| "none".to_owned(), |id| id.to_string());
        report.push_str(&format!(
            "reads: {promise}\nnode: {}\nleader: {leader}\napplied: {}\nstopping: {is_stopping}\n",
            status.node_id, status.last_applied
        ));
    }
    (is_ready, report)
}

/// Metrics for Prometheus
#[utoipa::path(get, path = "/metrics", responses((status = 200, description = "The metrics", body = String)))]
pub(super) async fn get_metrics(
    Extension(client): Extension<Arc<Client>>,
    request: Parts,
) -> Result<Response, Problem> {
    let server = client.port.node().ok();
    let gate = server
        .as_ref()
        .map_or(&client.port.gate, |server| server.service.gate());
    let (caller, token) = client.recognise(&request)?;
    client.admit(gate, &caller, token, &request.method)?;
    Parameters::parse(request.uri.query(), &[])?;
    let scraped = match &server {
        Some(server) => server.service.reader(&caller)?.scrape().await?,
        None => gate.scrape_before_the_start(&caller)?,
    };
    Ok(text(StatusCode::OK, Metrics::CONTENT_TYPE, scraped))
}
