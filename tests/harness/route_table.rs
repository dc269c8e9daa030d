//! The routes that a running server has beside the Kubernetes API, as its metrics list them.

use std::collections::BTreeSet;

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Route {
    pub action: String,
    pub method: String,
    pub pattern: String,
}

impl Route {
    /// A path that it serves.
    pub fn example(&self) -> String {
        let segments = self.pattern.split('/');
        let segments = segments.map(|one| if one.starts_with('{') { "a" } else { one });
        Vec::from_iter(segments).join("/")
    }

    pub fn serves(&self, method: &str, path: &str) -> bool {
        let mut pairs = self.pattern.split('/').zip(path.split('/'));
        let has_length = self.pattern.contains("{*")
            || self.pattern.split('/').count() == path.split('/').count();
        self.method == method
            && has_length
            && pairs.all(|(own, given)| own == given || own.starts_with('{'))
    }
}

pub async fn read(client: &kube::Client) -> BTreeSet<Route> {
    let request = http::Request::get("/metrics").body(Vec::new()).unwrap();
    let metrics = client.request_text(request).await.unwrap();
    let route = |line: &str| {
        let labels = line.strip_prefix("euston_route_requests_total{")?;
        let label = |name: &str| {
            let (_, rest) = labels.split_once(&format!("{name}=\"")).unwrap();
            rest.split('"').next().unwrap().to_owned()
        };
        Some(Route {
            action: label("action"),
            method: label("method"),
            pattern: label("route"),
        })
    };
    let routes: BTreeSet<Route> = metrics.lines().filter_map(route).collect();
    assert!(!routes.is_empty(), "{metrics}");
    routes
}
