//! Subresources, and the part of an object that a write changes.

/// A subresource of an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Subresource {
    /// `status`: the controller's half of the object.
    Status,
    /// `scale`: replicas alone.
    Scale,
    /// `binding`: which node a pod runs on.
    Binding,
    /// `log`: what a container wrote.
    Log,
    /// `finalize`: a namespace's own finalizers.
    Finalize,
    /// `approval`: the decision on a certificate signing request.
    Approval,
    /// `token`: a new token of a service account.
    Token,
    /// `exec`: run a command in a container.
    Exec,
    /// `attach`: join the streams of a container that runs.
    Attach,
    /// `portforward`: connections to ports of a pod.
    PortForward,
    /// `proxy`: forwards requests to the node, pod or Service.
    Proxy(ProxyTo),
    /// `eviction`: a deletion that budgets may refuse.
    Eviction,
    /// `ephemeralcontainers`: containers added to a running pod.
    EphemeralContainers,
    /// `resize`: the resources of a running pod.
    Resize,
    /// `data`: what a bucket holds.
    Data,
}

/// The target of the subresource `proxy`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProxyTo {
    /// The agent of the node.
    Node,
    /// The pod.
    Pod,
    /// A pod behind the Service.
    Service,
}

impl Subresource {
    /// Its segment of the path.
    pub fn name(self) -> &'static str {
        match self {
            Subresource::Status => "status",
            Subresource::Scale => "scale",
            Subresource::Binding => "binding",
            Subresource::Log => "log",
            Subresource::Finalize => "finalize",
            Subresource::Approval => "approval",
            Subresource::Token => "token",
            Subresource::Exec => "exec",
            Subresource::Attach => "attach",
            Subresource::PortForward => "portforward",
            Subresource::Proxy(_) => "proxy",
            Subresource::Eviction => "eviction",
            Subresource::EphemeralContainers => "ephemeralcontainers",
            Subresource::Resize => "resize",
            Subresource::Data => "data",
        }
    }

    /// Its verbs, as discovery lists them.
    pub fn verbs(self) -> &'static [&'static str] {
        match self {
            Subresource::Status
            | Subresource::Scale
            | Subresource::Approval
            | Subresource::EphemeralContainers
            | Subresource::Resize => &["get", "patch", "update"],
            Subresource::Binding | Subresource::Eviction | Subresource::Token => &["create"],
            Subresource::Log => &["get"],
            Subresource::Finalize => &["update"],
            Subresource::Exec | Subresource::Attach | Subresource::PortForward => {
                &["create", "get"]
            }
            Subresource::Proxy(_) => &["create", "delete", "get", "patch", "update"],
            Subresource::Data => &["create", "delete", "get", "update"],
        }
    }

    /// Group, version and kind of its body where that is not the object's own.
    pub fn foreign_kind(self) -> Option<(&'static str, &'static str, &'static str)> {
        match self {
            Subresource::Scale => Some(("autoscaling", "v1", "Scale")),
            Subresource::Binding => Some(("", "v1", "Binding")),
            Subresource::Token => Some(("authentication.k8s.io", "v1", "TokenRequest")),
            Subresource::Exec => Some(("", "v1", "PodExecOptions")),
            Subresource::Attach => Some(("", "v1", "PodAttachOptions")),
            Subresource::PortForward => Some(("", "v1", "PodPortForwardOptions")),
            Subresource::Proxy(ProxyTo::Node) => Some(("", "v1", "NodeProxyOptions")),
            Subresource::Proxy(ProxyTo::Pod) => Some(("", "v1", "PodProxyOptions")),
            Subresource::Proxy(ProxyTo::Service) => Some(("", "v1", "ServiceProxyOptions")),
            Subresource::Eviction => Some(("policy", "v1", "Eviction")),
            _ => None,
        }
    }

    /// True if it is the object itself, of which a client may write a part only.
    pub fn is_part(self) -> bool {
        matches!(
            self,
            Subresource::Status
                | Subresource::Approval
                | Subresource::EphemeralContainers
                | Subresource::Resize
        )
    }
}

/// The part of an object that a write changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Part {
    /// All but the status.
    Main,
    /// The status alone.
    Status,
    /// Another part, that a subresource is for.
    Of(Subresource),
    /// What a server-side subresource (binding, finalize) computed: the kind's rules
    /// for ordinary updates do not apply to it.
    Computed,
}

impl Part {
    /// What a client writes at an object's own path or at a subresource that
    /// [is a part of it](Subresource::is_part).
    pub fn at(sub: Option<Subresource>) -> Self {
        match sub {
            None => Part::Main,
            Some(Subresource::Status) => Part::Status,
            Some(other) => Part::Of(other),
        }
    }
}
