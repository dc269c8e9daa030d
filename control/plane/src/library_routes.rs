//! Mounts the services whose libraries are shared with nodes, and so cannot depend on the API server.
//!
//! Their routers are public and check credentials themselves. A cluster needs them to survive an overload, so they have only
//! their own limits.

use axum::Router;
use axum::extract::Request;
use axum::middleware::{self, Next};
use axum::response::Response;
use euston_access::user::AUTHENTICATED;
use euston_apiserver::routes::{Access, Caller, Flow, Route, Routes};
use euston_apiserver::{ApiError, MASTERS};
use euston_heartbeat::HeartbeatService;
use euston_images::Registry;
use euston_join::{JoinService, MachineName};
use euston_management::api_failure;
use euston_tls::PeerIdentity;
use http::Method;

fn route(method: Method, path: &str, action: &'static str) -> Route {
    let path = format!("/euston/v1/{path}");
    Route::new(method, path, action, Access::CheckedByService).flow(Flow::Exempt)
}

fn mount(router: &Router, routes: impl IntoIterator<Item = Route>) -> Routes {
    let mount = |all: Routes, route| all.mount(route, router.clone());
    routes.into_iter().fold(Routes::default(), mount)
}

/// Joining, the certificates of nodes, and `euston member`.
pub(crate) fn join(service: &JoinService) -> Routes {
    let routes = [
        route(Method::GET, "ca", "discovery.ca").routine(),
        route(Method::GET, "ca/history", "discovery.ca").routine(),
        route(Method::GET, "trust", "discovery.ca").routine(),
        route(Method::GET, "servers", "discovery.servers").routine(),
        route(Method::POST, "join/agent", "node.join"),
        route(Method::POST, "renew", "node.renew"),
        route(Method::POST, "recover", "node.recover"),
        route(Method::POST, "join/server", "member.join"),
    ];
    let administration = [
        route(Method::GET, "members", "member.list"),
        route(Method::DELETE, "members/{name}", "member.remove"),
        route(Method::POST, "members/{name}/promote", "member.promote"),
        route(Method::POST, "members/{name}/lead", "member.lead"),
        route(Method::POST, "members/{name}/replace", "member.replace"),
        route(Method::GET, "alarms", "alarm.list"),
        route(Method::DELETE, "alarms", "alarm.disarm"),
    ];
    let router = service.router().layer(middleware::from_fn(audit_machine));
    let restricted = service.router().layer(middleware::from_fn(forbid_tokens));
    mount(&router, routes).merge(mount(&restricted, administration))
}

/// The join service knows only certificates, and would take a user with a token to be unauthenticated.
async fn forbid_tokens(caller: Caller, request: Request, next: Next) -> Response {
    if caller.user().is_in(AUTHENTICATED) && request.extensions().get::<PeerIdentity>().is_none() {
        let why = format!("this requires a client certificate of the group {MASTERS}");
        return api_failure(ApiError {
            message: why,
            ..ApiError::forbidden_path("")
        });
    }
    next.run(request).await
}

/// Records the name of a joining machine, which is in the request's body.
async fn audit_machine(caller: Caller, request: Request, next: Next) -> Response {
    let response = next.run(request).await;
    if let Some(machine) = response.extensions().get::<MachineName>() {
        caller.audit_object(&machine.name);
    }
    response
}

pub(crate) fn heartbeats(service: &HeartbeatService) -> Routes {
    let routes = [
        route(Method::POST, "heartbeat", "heartbeat.send"),
        route(Method::GET, "heartbeat/line", "heartbeat.send"),
        route(Method::POST, "heartbeats", "heartbeat.relay"),
        route(Method::POST, "heartbeats/broken", "heartbeat.relay"),
    ];
    mount(&service.router(), routes.map(Route::routine))
}

/// `router` is that of `euston_code::CodeService`.
pub(crate) fn code(router: &Router) -> Routes {
    let path = "code/{engine}/{wasm}";
    let routes = [
        route(Method::GET, path, "code.get").routine(),
        route(Method::POST, path, "code.compile").routine(),
        route(Method::PUT, path, "code.copy").routine(),
    ];
    mount(router, routes)
}

/// The exchange of image blobs between servers.
pub(crate) fn image_peers(images: &Registry) -> Routes {
    let router = images.peer_router(|extensions| {
        let peer = extensions.get::<PeerIdentity>();
        peer.is_some_and(|peer| peer.organizations.iter().any(|group| group == MASTERS))
    });
    let blobs = [Method::GET, Method::PUT]
        .map(|method| route(method, "blobs/{algorithm}/{hex}", "image.copy"));
    let uploads = [Method::GET, Method::PATCH, Method::PUT, Method::DELETE]
        .map(|method| route(method, "uploads/{*path}", "image.forward"));
    mount(
        &router,
        blobs.into_iter().chain(uploads).map(Route::routine),
    )
}
