//! What a server or agent and its node's process tell each other.
//!
//! During a reload the two are of different releases. Add only optional fields and new messages, which the other side ignores;
//! any other change needs a new [`VERSION`], and so a restart.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::net::SocketAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

pub const VERSION: u32 = 1;
/// The first argument of a node's process. Its standard input is the [channel](super::Channel).
pub const NODE: &str = "node-for-parent";
/// The variable that holds its [`NodePlan::spec`].
pub(crate) const SPEC_VARIABLE: &str = "EUSTON_NODE_SPEC";
/// Before the arguments of `server` or `agent`, makes the program print its [`Plan`] for them.
pub const PLAN: &str = "plan-for-parent";

/// What a program would run for a command line and its configuration file.
#[derive(Clone, Serialize, Deserialize)]
pub struct Plan {
    pub version: u32,
    /// The settings that a reload cannot change, by flag.
    pub fixed: BTreeMap<String, String>,
    /// `None` for a server without a node.
    pub node: Option<NodePlan>,
    /// `None` unless the program has read all files that its flags name, which 0.2.0 does not.
    pub needs: Option<Needs>,
}

/// The part of a configuration that only the running process can check.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Needs {
    /// They must be free, or the node's.
    pub ports: Vec<Port>,
    /// With the CA, it must have the key of the store.
    pub encryption_config: Option<OsString>,
}

/// A port that a flag asks for. Port 0 stands for any on that address.
#[derive(Clone, Serialize, Deserialize)]
pub struct Port {
    pub flag: String,
    pub address: SocketAddr,
    pub is_udp: bool,
}

/// How to start a node's process.
#[derive(Clone, Serialize, Deserialize)]
pub struct NodePlan {
    /// Only the program that has made it reads it.
    pub spec: String,
    /// The process does not inherit the variables that begin with one of these.
    pub hidden_variables: Vec<String>,
}

/// The identity of a server's node, which the server renews.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Credentials {
    pub ca_pem: String,
    pub cert_pem: String,
    pub key_pem: String,
}

/// The process that ran the node before.
#[derive(Serialize, Deserialize)]
pub(crate) enum Predecessor {
    /// Completes the sentence "The node's process ...".
    Crashed(String),
    /// With the uids of [`FromNode::Yielded`].
    Running(Vec<String>),
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "type")]
pub(crate) enum ToNode {
    /// Load the images that another process runs, and respond with [`FromNode::Preloaded`].
    Preload,
    Credentials(Credentials),
    /// With a listening socket.
    Socket,
    /// Start the agent.
    Run {
        predecessor: Option<Predecessor>,
        held_back: Vec<(u64, Duration)>,
        /// The interval of [`FromNode::Alive`].
        alive_every: Option<Duration>,
    },
    /// From [`FromNode::PodReleased`].
    PodReleased {
        uid: String,
    },
    PredecessorReleased,
    PredecessorExited,
    /// A request waits in the predecessor for a Service that is scaled to zero.
    Wake {
        namespace: String,
        name: String,
    },
    /// Leave the node to the next process, and exit after the last request.
    HandOver,
    /// Take the pods out of their Services, and respond with [`FromNode::Drained`].
    Drain,
    /// Stop the pods, and exit.
    Shutdown,
    #[serde(other)]
    Unknown,
}

/// These are untrusted: the process runs guests.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type")]
pub(crate) enum FromNode {
    /// The first message, with the file of [`euston_platform::activity`].
    Activity,
    Preloaded,
    /// With a listening socket to keep open.
    Socket,
    Close {
        address: SocketAddr,
        is_udp: bool,
    },
    /// The agent has its ports.
    Started,
    /// It serves what its predecessor served.
    Resumed,
    /// An agent's Node is Ready, in the cluster of these servers.
    Ready {
        servers: Vec<String>,
    },
    Alive,
    /// The resolver's files were replaced, and only a new process can be allowed to read them.
    Outdated,
    /// The next process may start, except for these pods.
    Yielded {
        exclusive: Vec<String>,
    },
    /// It may start this one of them.
    PodReleased {
        uid: String,
    },
    /// It may start all of them.
    Released,
    /// For [`ToNode::Wake`].
    Demand {
        namespace: String,
        name: String,
    },
    Drained,
    /// It is about to exit. With `is_fatal`, it must not be started again.
    Failed {
        message: String,
        is_fatal: bool,
    },
    #[serde(other)]
    Unknown,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_and_fields_of_later_releases_are_ignored() {
        let read = |text| serde_json::from_str::<FromNode>(text).unwrap();
        assert_eq!(read(r#"{"type":"Later","a":1}"#), FromNode::Unknown);
        assert_eq!(read(r#"{"type":"Started","a":1}"#), FromNode::Started);
    }
}
