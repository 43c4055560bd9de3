//! Leases as JSON: `/api/v1/leases` and the paths below it.

use axum::body::Body;
use axum::http::{HeaderMap, Response, StatusCode, Uri, header};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::body;
use super::port::Call;
use super::problem::Problem;
use super::query::{self, Parameters};
use crate::service::leases::{LeaseDetails, LeasePage, LeaseRecord};

/// The request for a lease.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct LeaseRequest {
    /// The time for which it lasts without a renewal.
    #[schema(minimum = 2, maximum = 604_800)]
    seconds: f64,
}

/// The result of a renewal.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Renewal {
    /// The time until the lease expires, unless it is renewed again.
    seconds_left: f64,
}

/// The result of a revocation.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Revocation {
    /// The number of names that were removed.
    removed: u64,
}

/// Lists the leases, a page at a time
#[utoipa::path(get, path = "/api/v1/leases",
    params(
        ("limit" = Option<u16>, Query, minimum = 1, maximum = 1000, description = "Maximum number of leases on the page; by default 100"),
        ("after" = Option<String>, Query, pattern = "^[0-9a-f]{32}$", description = "`next` of the page before")),
    responses((status = 200, description = "A page", body = LeasePage)))]
pub(super) async fn list_leases(
    Call(server, caller): Call,
    uri: Uri,
) -> Result<Response<Body>, Problem> {
    let mut parameters = Parameters::parse(uri.query(), &["limit", "after"])?;
    let (after, limit) = (parameters.one("after")?, parameters.count("limit")?);
    let reader = server.service.reader(&caller)?;
    let page = reader.leases(after.as_deref(), limit).await?;
    server.json(caller.peer(), StatusCode::OK, &page)
}

/// Grants a lease
#[utoipa::path(post, path = "/api/v1/leases", request_body = LeaseRequest,
    responses((status = 201, description = "The new lease", body = LeaseRecord,
            headers(("Location" = String, description = "The path of the lease"))),
        (status = 408), (status = 409), (status = 413), (status = 415), (status = 504)))]
pub(super) async fn grant_lease(
    Call(server, caller): Call,
    uri: Uri,
    headers: HeaderMap,
    body: Body,
) -> Result<Response<Body>, Problem> {
    Parameters::parse(uri.query(), &[])?;
    body::check_type(&headers)?;
    let peer = caller.peer();
    let LeaseRequest { seconds } = body::parse("lease", &body::read(&server, peer, body).await?)?;
    let granting = server.service.grant_lease(&caller, seconds);
    let lease = server.carry_out(granting).await?;
    let mut response = server.json(peer, StatusCode::CREATED, &lease)?;
    let location = format!("/api/v1/leases/{}", lease.id).try_into();
    let location = location.map_err(Problem::defect)?;
    response.headers_mut().insert(header::LOCATION, location);
    Ok(response)
}

/// Describes a lease
#[utoipa::path(get, path = "/api/v1/leases/{id}",
    params(("id" = String, Path, description = "The id of the lease")),
    responses((status = 200, description = "The lease", body = LeaseDetails), (status = 404)))]
pub(super) async fn get_lease(
    Call(server, caller): Call,
    uri: Uri,
) -> Result<Response<Body>, Problem> {
    Parameters::parse(uri.query(), &[])?;
    let reader = server.service.reader(&caller)?;
    let lease = reader.lease(query::lease(uri.path())).await?;
    server.json(caller.peer(), StatusCode::OK, &lease)
}

/// Revokes a lease, and removes its names
#[utoipa::path(delete, path = "/api/v1/leases/{id}",
    params(("id" = String, Path, description = "The id of the lease")),
    responses((status = 200, description = "The lease has ended", body = Revocation), (status = 404), (status = 504)))]
pub(super) async fn revoke_lease(
    Call(server, caller): Call,
    uri: Uri,
) -> Result<Response<Body>, Problem> {
    Parameters::parse(uri.query(), &[])?;
    let lease = query::lease(uri.path());
    let revoking = server.service.revoke_lease(&caller, lease, false);
    let removed = server.carry_out(revoking).await?;
    server.json(caller.peer(), StatusCode::OK, &Revocation { removed })
}

/// Gives a lease its full time again
#[utoipa::path(post, path = "/api/v1/leases/{id}/renew",
    params(("id" = String, Path, description = "The id of the lease")),
    responses((status = 200, description = "The lease is renewed", body = Renewal), (status = 404)))]
pub(super) async fn renew_lease(
    Call(server, caller): Call,
    uri: Uri,
) -> Result<Response<Body>, Problem> {
    Parameters::parse(uri.query(), &[])?;
    let renewing = server
        .service
        .renew_lease(&caller, query::lease(uri.path()));
    let seconds_left = renewing.await?.as_secs_f64();
    server.json(caller.peer(), StatusCode::OK, &Renewal { seconds_left })
}
