//! The routes, and what happens to every request before and after its handler.

use std::sync::{Arc, LazyLock};

use axum::Router;
use axum::extract::{Extension, Request, State};
use axum::http::StatusCode;
use axum::middleware::{Next, from_fn, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::any;
use utoipa::openapi::OpenApi;
use utoipa_axum::routes;

use super::guard::protect;
use super::port::Client;
use super::problem::Problem;
use super::socket::Lack;
use super::{api, conditions, events, history, leases, openapi, page, probes};

/// Maximum length of all headers of a request in bytes.
const HEADERS_LEN_MAX: usize = 16 << 10;

/// The router, and its description. Both come from the `utoipa::path` of each handler, so they cannot differ.
pub(super) static ROUTES: LazyLock<(Router, OpenApi)> = LazyLock::new(|| {
    let nothing = any(async || {
        let detail = "there is nothing at this path; /openapi.json describes what there is";
        Problem::new(StatusCode::NOT_FOUND, detail)
    });
    let nothing = nothing.layer(from_fn_with_state("other", around));
    let (mut router, mut description) = (Router::new().fallback(nothing), openapi::frame());
    for (schemas, paths, handlers) in [
        routes!(page::get_page),
        routes!(api::list_names),
        routes!(api::get_name, api::put_name, api::delete_name),
        routes!(api::post_unique_name),
        routes!(history::get_history),
        routes!(leases::list_leases, leases::grant_lease),
        routes!(leases::get_lease, leases::revoke_lease),
        routes!(leases::renew_lease),
        routes!(api::get_cluster),
        routes!(events::get_events),
        routes!(probes::get_livez),
        routes!(probes::get_readyz),
        routes!(probes::get_metrics),
        routes!(openapi::get_openapi),
    ] {
        for (path, item) in &paths.paths {
            let methods = [
                item.get.as_ref().and(Some("GET, HEAD")),
                item.post.as_ref().and(Some("POST")),
                item.put.as_ref().and(Some("PUT")),
                item.delete.as_ref().and(Some("DELETE")),
                item.options.as_ref().and(Some("OPTIONS")),
            ];
            let methods: Vec<&str> = methods.into_iter().flatten().collect();
            let (route, methods): (&str, &str) = (path.clone().leak(), methods.join(", ").leak());
            let handlers = (handlers.clone())
                .fallback(async move || Problem::method(methods))
                .layer(from_fn(conditions::on_reads))
                .layer(from_fn_with_state(route, around));
            // A name is the whole rest of the path: it may have slashes, and may be empty.
            if let Some(start) = route.strip_suffix("{name}") {
                router = router.route(&format!("{start}{{*name}}"), handlers.clone());
            }
            router = router.route(route.trim_end_matches("{name}"), handlers);
        }
        description.paths.merge(paths);
        let components = description.components.get_or_insert_default();
        components.schemas.extend(schemas);
    }
    (router, description)
});

/// Checks a request, lets its handler answer, and counts the answer for `route`.
async fn around(
    State(route): State<&'static str>,
    Extension(client): Extension<Arc<Client>>,
    request: Request,
    handler: Next,
) -> Response {
    let (head, body) = request.into_parts();
    let lines = head.headers.iter();
    let lens = lines.map(|(name, value)| name.as_str().len() + value.len());
    let checked = if lens.sum::<usize>() > HEADERS_LEN_MAX {
        let detail = format!("the headers have more than {HEADERS_LEN_MAX} bytes");
        let status = StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE;
        Err(Problem::new(status, detail))
    } else if probes::ROUTES.contains(&route) {
        Ok(())
    } else {
        match head.extensions.get() {
            Some(Lack::Tls) => Err(Problem::invalid(
                "this port speaks TLS (--tls-cert): use https; only /livez and /readyz answer in the clear",
            )),
            Some(Lack::Certificate) => Err(Problem::new(
                StatusCode::FORBIDDEN,
                "this server needs a client certificate (--tls-client-ca); only /livez and /readyz answer without one",
            )),
            None => client.port.guard.check_source(&head),
        }
    };
    let mut response = match checked {
        Ok(()) => handler.run(Request::from_parts(head, body)).await,
        Err(problem) => problem.into_response(),
    };
    protect(response.headers_mut());
    if let Ok(server) = client.port.node() {
        let status = response.status().as_u16();
        server.service.metrics().http_request(route, status);
    }
    response
}
