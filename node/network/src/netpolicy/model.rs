//! A parsed NetworkPolicy, with validated selectors and ranges, and with defaults applied.

use super::identity::{Peer, PodIdentity};
use super::{PolicyIndex, Protocol};
use crate::cidr::{Cidr, CidrError};
use euston_api::hosts::{BadHost, EGRESS_HOSTS, HostRule, read_hosts};
use euston_api::selector::{LabelSelector, SelectorError};
use k8s_openapi::api::networking::v1::{NetworkPolicy, NetworkPolicyPeer, NetworkPolicyPort};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use std::sync::Arc;

/// Which ports a rule allows.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Ports {
    Range(Protocol, u16, u16),
    Named(Protocol, Box<str>),
}

/// The peers that a rule allows.
#[derive(Debug, Clone, PartialEq, Eq)]
enum PeerSelector {
    Pods {
        /// Of the policy's own namespace, if `None`.
        namespaces: Option<LabelSelector>,
        pods: LabelSelector,
    },
    Block {
        cidr: Cidr,
        except: Vec<Cidr>,
    },
}

/// One rule: peers and ports. An empty list allows all.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Rule {
    who: Vec<PeerSelector>,
    ports: Vec<Ports>,
}

/// A NetworkPolicy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Policy {
    /// Its namespace: it applies to pods there.
    pub namespace: Arc<str>,
    /// Its name.
    pub name: Arc<str>,
    selector: LabelSelector,
    /// `None` if the policy does not restrict ingress.
    ingress: Option<Vec<Rule>>,
    /// `None` if the policy does not restrict egress.
    egress: Option<Vec<Rule>>,
    hosts: Vec<HostRule>,
}

/// Why a policy cannot be applied. The API server rejects all of these.
#[derive(Debug, Clone, thiserror::Error)]
pub enum BadPolicy {
    /// A selector.
    #[error(transparent)]
    Selector(#[from] SelectorError),
    /// A range of addresses.
    #[error(transparent)]
    Range(#[from] CidrError),
    /// The annotation with hosts.
    #[error("the annotation {EGRESS_HOSTS}: {0}")]
    Host(#[from] BadHost),
    /// A port or protocol.
    #[error("the port {0} cannot be used")]
    Port(String),
}

impl Policy {
    /// Reads a policy; `None` for one without a name, which no API server stores.
    ///
    /// # Errors
    /// See [`BadPolicy`].
    pub fn from_api(policy: &NetworkPolicy) -> Result<Option<Self>, BadPolicy> {
        let meta = &policy.metadata;
        let (Some(namespace), Some(name)) = (meta.namespace.as_deref(), meta.name.as_deref())
        else {
            return Ok(None);
        };
        let spec = policy.spec.clone().unwrap_or_default();
        let selector = spec.pod_selector.unwrap_or_default();
        let annotations = meta.annotations.as_ref();
        let hosts = match annotations.and_then(|all| all.get(EGRESS_HOSTS)) {
            Some(text) => read_hosts(text)?,
            None => Vec::new(),
        };
        let named = annotations.is_some_and(|all| all.contains_key(EGRESS_HOSTS));
        let types = spec.policy_types.unwrap_or_default();
        let egress = spec.egress.unwrap_or_default();
        // The API server defaults the policy types; this covers policies that did not pass through
        // it.
        let says = |what: &str, default: bool| match types.as_slice() {
            [] => default,
            types => types.iter().any(|one| one == what),
        };
        let of_ingress = says("Ingress", true);
        let of_egress = says("Egress", !egress.is_empty()) || named;
        let incoming = spec.ingress.into_iter().flatten();
        let incoming = incoming
            .map(|rule| Rule::read(rule.from, rule.ports))
            .collect::<Result<_, _>>()?;
        let outgoing = egress
            .into_iter()
            .map(|rule| Rule::read(rule.to, rule.ports));
        let outgoing = outgoing.collect::<Result<_, _>>()?;
        Ok(Some(Self {
            namespace: namespace.into(),
            name: name.into(),
            selector: LabelSelector::from_api(Some(&selector))?,
            ingress: of_ingress.then_some(incoming),
            egress: of_egress.then_some(outgoing),
            hosts,
        }))
    }

    pub(super) fn selects(&self, pod: &PodIdentity) -> bool {
        *self.namespace == *pod.namespace && self.selector.matches(&pod.labels())
    }

    /// The values with which its pod selectors compare a label.
    pub(super) fn values_of<'a>(&'a self, label: &'a str) -> impl Iterator<Item = &'a str> {
        let rules = self.ingress.iter().chain(&self.egress).flatten();
        let peers = rules
            .flat_map(|rule| &rule.who)
            .filter_map(|peer| match peer {
                PeerSelector::Pods { pods, .. } => Some(pods),
                PeerSelector::Block { .. } => None,
            });
        let requirements = peers
            .chain([&self.selector])
            .flat_map(LabelSelector::requirements);
        requirements
            .filter(move |one| one.key() == label)
            .flat_map(|one| one.values())
    }

    pub(super) fn limits_ingress(&self) -> bool {
        self.ingress.is_some()
    }

    pub(super) fn limits_egress(&self) -> bool {
        self.egress.is_some()
    }

    /// Adds the ports of `to` that the ingress rules let `from` reach.
    pub(super) fn lets_in(
        &self,
        index: &PolicyIndex,
        from: &Peer,
        to: &Peer,
        add: &mut dyn FnMut(Protocol, u16, u16),
    ) {
        for rule in self.ingress.iter().flatten() {
            if rule.is_for(index, &self.namespace, from) {
                rule.ports_of(to, add);
            }
        }
    }

    /// Adds the ports of `to` that the egress rules let the selected pods reach.
    pub(super) fn lets_out(
        &self,
        index: &PolicyIndex,
        to: &Peer,
        add: &mut dyn FnMut(Protocol, u16, u16),
    ) {
        for rule in self.egress.iter().flatten() {
            if rule.is_for(index, &self.namespace, to) {
                rule.ports_of(to, add);
            }
        }
        if let Peer::Host(name) = to {
            for host in self.hosts.iter().filter(|host| host.allows(name)) {
                let (first, last) = host.ports();
                add(Protocol::Tcp, first, last);
            }
        }
    }
}

impl Rule {
    fn read(
        who: Option<Vec<NetworkPolicyPeer>>,
        ports: Option<Vec<NetworkPolicyPort>>,
    ) -> Result<Self, BadPolicy> {
        let who = who
            .into_iter()
            .flatten()
            .map(|peer| PeerSelector::read(&peer));
        let ports = ports.into_iter().flatten();
        Ok(Self {
            who: who.collect::<Result<_, _>>()?,
            ports: ports
                .map(|port| Ports::read(&port))
                .collect::<Result<_, _>>()?,
        })
    }

    fn is_for(&self, index: &PolicyIndex, namespace: &str, peer: &Peer) -> bool {
        self.who.is_empty() || self.who.iter().any(|who| who.is(index, namespace, peer))
    }

    fn ports_of(&self, to: &Peer, add: &mut dyn FnMut(Protocol, u16, u16)) {
        if self.ports.is_empty() {
            for protocol in [Protocol::Tcp, Protocol::Udp, Protocol::Sctp] {
                add(protocol, 0, u16::MAX);
            }
        }
        for ports in &self.ports {
            match (ports, to) {
                (Ports::Range(protocol, first, last), _) => add(*protocol, *first, *last),
                (Ports::Named(protocol, name), Peer::Pod(pod)) => {
                    if let Some(port) = pod.port_named(name, *protocol) {
                        add(*protocol, port, port);
                    }
                }
                // External peers have no named ports.
                (Ports::Named(..), _) => {}
            }
        }
    }
}

impl Ports {
    fn read(port: &NetworkPolicyPort) -> Result<Self, BadPolicy> {
        let bad = || BadPolicy::Port(format!("{:?} {:?}", port.protocol, port.port));
        let protocol = Protocol::from_api(port.protocol.as_deref()).ok_or_else(bad)?;
        let number = |port: i32| u16::try_from(port).map_err(|_| bad());
        Ok(match &port.port {
            None => Self::Range(protocol, 0, u16::MAX),
            Some(IntOrString::Int(first)) => {
                let last = port.end_port.unwrap_or(*first);
                Self::Range(protocol, number(*first)?, number(last)?)
            }
            Some(IntOrString::String(name)) => Self::Named(protocol, name.as_str().into()),
        })
    }
}

impl PeerSelector {
    fn read(peer: &NetworkPolicyPeer) -> Result<Self, BadPolicy> {
        if let Some(block) = &peer.ip_block {
            let except = block.except.iter().flatten();
            return Ok(Self::Block {
                cidr: block.cidr.parse()?,
                except: except.map(|text| text.parse()).collect::<Result<_, _>>()?,
            });
        }
        let namespaces = peer.namespace_selector.as_ref();
        let pods = peer.pod_selector.as_ref();
        Ok(Self::Pods {
            namespaces: namespaces
                .map(|selector| LabelSelector::from_api(Some(selector)))
                .transpose()?,
            pods: match pods {
                Some(selector) => LabelSelector::from_api(Some(selector))?,
                None => LabelSelector::everything(),
            },
        })
    }

    fn is(&self, index: &PolicyIndex, namespace: &str, peer: &Peer) -> bool {
        match (self, peer) {
            (Self::Pods { namespaces, pods }, Peer::Pod(pod)) => {
                let there = match namespaces {
                    None => *pod.namespace == *namespace,
                    Some(selector) => selector.matches(&index.labels_of(&pod.namespace)),
                };
                there && (pods.is_everything() || pods.matches(&pod.labels()))
            }
            (Self::Pods { .. }, _) => false,
            // The host's address is not known yet, so only a block that covers all addresses
            // matches.
            (Self::Block { cidr, except }, Peer::Host(_)) => {
                cidr.prefix() == 0 && except.is_empty()
            }
            (Self::Block { cidr, except }, peer) => peer.ip().is_some_and(|ip| {
                let ip = ip.to_canonical();
                cidr.contains(ip) && !except.iter().any(|range| range.contains(ip))
            }),
        }
    }
}
