//! The attributes of a request that audit, fairness and authorization share.

use euston_access::RequestAttributes;
use http::Method;
use http::request::Parts;

use super::request::{Query, ResourcePath};
use super::workload_logs::Workload;

/// Subresources whose requests last as long as the client wants.
const CONNECTIONS: [&str; 5] = ["attach", "exec", "log", "portforward", "proxy"];
/// The key-value data of a Bucket, which has concurrency limits of its own.
const DATA: &str = "data";

pub(super) struct RequestInfo {
    /// `None` for a path that is not a resource.
    pub(super) target: Option<ResourcePath>,
    /// The workload whose recent logs are requested.
    pub(super) logs: Option<Workload>,
    pub(super) is_config_changes: bool,
    pub(super) query: Query,
    /// `None` for a method that no built-in resource serves.
    pub(super) verb: Option<&'static str>,
    /// The method in lower case, for a path that is not a resource.
    method: String,
}

impl RequestInfo {
    pub(super) fn of(parts: &Parts) -> Self {
        let mut info = RequestInfo {
            target: ResourcePath::parse(parts.uri.path()),
            logs: None,
            is_config_changes: false,
            query: Query::parse(parts.uri.query()),
            verb: None,
            method: String::new(),
        };
        let Some(target) = &mut info.target else {
            info.method = parts.method.as_str().to_ascii_lowercase();
            if parts.method == Method::GET {
                info.is_config_changes = parts.uri.path() == euston_api::config_changes::PATH;
                info.logs = Workload::of_path(parts.uri.path());
            }
            return info;
        };
        // The legacy path for watching one object.
        if target.watch
            && let Some(name) = target.name.take()
        {
            info.query.narrow_to(&name);
        }
        let watching = target.name.is_none() && (target.watch || info.query.flag("watch"));
        info.verb = target.verb(&parts.method, watching);
        info
    }

    /// What must be authorized for a resource. Aggregated servers may serve methods that built-in resources do not.
    pub(super) fn resource_verb(&self, method: &Method) -> &'static str {
        self.verb.unwrap_or(match *method {
            Method::PUT => "update",
            Method::PATCH => "patch",
            _ => "",
        })
    }

    pub(super) fn asked<'a>(&'a self, parts: &'a Parts) -> RequestAttributes<'a> {
        let action = self.target.as_ref().and_then(|target| {
            let verb = self.resource_verb(&parts.method);
            target.actions(verb, &self.query).next()
        });
        action
            .or_else(|| self.logs.as_ref().map(Workload::action))
            .map(RequestAttributes::Resource)
            .unwrap_or(RequestAttributes::Path {
                verb: &self.method,
                path: parts.uri.path(),
            })
    }

    pub(super) fn version(&self) -> &str {
        let other = if self.logs.is_some() { "v1" } else { "" };
        self.target.as_ref().map_or(other, |target| &target.version)
    }

    fn subresource(&self) -> &str {
        let target = self.target.as_ref();
        target
            .and_then(|t| t.subresource.as_deref())
            .unwrap_or_default()
    }

    /// True if the request takes no seat, and its bodies are not API objects.
    pub(super) fn is_connection(&self) -> bool {
        CONNECTIONS.contains(&self.subresource()) || self.subresource() == DATA
    }

    pub(super) fn is_long_running(&self) -> bool {
        self.verb == Some("watch")
            || self.is_config_changes
            || CONNECTIONS.contains(&self.subresource())
    }
}
