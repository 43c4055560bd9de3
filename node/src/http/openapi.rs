//! The description of the HTTP API, in the format of OpenAPI 3.1. Each handler describes its operation; this file adds
//! what they share.

use std::sync::LazyLock;

use axum::http::{StatusCode, Uri};
use axum::response::Response;
use serde_json::{Value, json};
use utoipa::OpenApi;

use super::problem::{Problem, ProblemDetails};
use super::query::Parameters;
use super::router::ROUTES;
use super::server::text;

/// The status, name and meaning of each problem. A handler that has one lists its status without a description.
#[rustfmt::skip]
const PROBLEMS: [(&str, &str, &str); 15] = [
    ("400", "Invalid", "A parameter, a header, the name or the body is not valid"),
    ("401", "Unauthorized", "The bearer token is wrong, or one is needed"),
    ("403", "Denied", "The access rules deny it, or the request comes from a page of another server"),
    ("404", "Unknown", "There is no such name or lease, or the wait for the name has timed out"),
    ("405", "MethodNotAllowed", "The resource does not have this method"),
    ("408", "Late", "The body took too long"),
    ("409", "Conflict", "The name is taken, or is Pyro.NameServer, which each node answers for itself; or there are too many leases"),
    ("412", "PreconditionFailed", "A condition of the request does not hold. Nothing was changed"),
    ("413", "TooLarge", "The body, or the registration, is too large"),
    ("415", "MediaType", "The body is not application/json"),
    ("429", "TooOften", "The client has made too many requests, or has too many event streams or requests that wait"),
    ("431", "HeadersTooLarge", "The headers have more than 16 KiB"),
    ("500", "Defect", "A bug in this server, which its log describes"),
    ("503", "Unserved", "No majority is reachable, or this node starts or is busy. Nothing was changed"),
    ("504", "OutcomeUnknown", "The change may or may not have been made"),
];

/// The problems of every operation, and those of every operation that recognises its client.
const OF_ALL: [&str; 4] = ["400", "405", "431", "500"];
const OF_CALLS: [&str; 4] = ["401", "403", "429", "503"];

#[derive(OpenApi)]
#[openapi(
    info(title = "Hearth", description = "Names of Pyro objects, the nodes that keep them, and changes as they happen."),
    servers((url = "/")), security((), ("token" = [])), components(schemas(ProblemDetails))
)]
struct Frame;

/// Returns the description without paths.
pub(super) fn frame() -> utoipa::openapi::OpenApi {
    Frame::openapi()
}

static DESCRIPTION: LazyLock<String> = LazyLock::new(|| {
    let mut all = json!(ROUTES.1);
    all["components"]["securitySchemes"]["token"] = json!({"type": "http", "scheme": "bearer", "description": "The token of --http-token-file"});
    for (status, name, meaning) in PROBLEMS {
        let schema = json!({"$ref": "#/components/schemas/ProblemDetails"});
        let mut response = json!({"description": meaning, "content": {"application/problem+json": {"schema": schema}}});
        let header = match status {
            "401" => Some("WWW-Authenticate"),
            "405" => Some("Allow"),
            "429" | "503" => Some("Retry-After"),
            _ => None,
        };
        if let Some(header) = header {
            response["headers"][header] = json!({"schema": {"type": "string"}});
        }
        all["components"]["responses"][name] = response;
    }
    for (method, operation) in items(&mut all["paths"]).flat_map(|(_, path)| items(path)) {
        // The handlers of the probes serve two methods.
        if let (Value::String(id), "options") = (&mut operation["operationId"], method.as_str()) {
            *id = id.replace("get", "options");
        }
        let is_call = operation.get("security").is_none();
        for (status, name, _) in PROBLEMS {
            let is_listed = (operation["responses"].get(status))
                .map(|own| own["description"].as_str().is_none_or(str::is_empty));
            let is_common = OF_ALL.contains(&status) || is_call && OF_CALLS.contains(&status);
            if is_listed.unwrap_or(is_common) {
                let reference = format!("#/components/responses/{name}");
                operation["responses"][status] = json!({"$ref": reference});
            }
        }
    }
    format!("{all:#}")
});

fn items(object: &mut Value) -> impl Iterator<Item = (&String, &mut Value)> {
    object.as_object_mut().into_iter().flatten()
}

/// This description
#[utoipa::path(get, path = "/openapi.json", security(()),
    responses((status = 200, description = "The description", body = Object), (status = 403)))]
pub(super) async fn get_openapi(uri: Uri) -> Result<Response, Problem> {
    Parameters::parse(uri.query(), &[])?;
    let description = DESCRIPTION.as_str();
    Ok(text(StatusCode::OK, "application/json", description))
}
