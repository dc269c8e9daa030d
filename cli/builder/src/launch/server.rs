//! What the module of an interpreted language finds in a start command.

/// The command that serves requests.
#[derive(Debug, Default)]
pub(crate) struct Server {
    /// Its position among the steps.
    pub(crate) index: usize,
    /// What it may serve, in the form of the language's `entry`, and the most likely first.
    pub(crate) targets: Vec<String>,
    /// The command line, unless that only runs the entry.
    pub(crate) args: Vec<String>,
    /// The command line of a Python program that is no known server.
    pub(crate) script: Vec<String>,
    /// The number of its processes.
    pub(crate) workers: Option<u32>,
    /// The number of requests that each of those serves at once.
    pub(crate) threads: Option<u32>,
    pub(crate) port: Option<u16>,
    /// Those that its options set.
    pub(crate) variables: Vec<(String, String)>,
    pub(crate) warnings: Vec<String>,
}

/// How a project's tool migrates its database.
#[derive(Debug)]
pub(crate) struct Migration {
    /// The file that shows the tool.
    pub(crate) place: String,
    pub(crate) words: Vec<String>,
    /// Why that command cannot run in a pod.
    pub(crate) obstacle: Option<&'static str>,
}
