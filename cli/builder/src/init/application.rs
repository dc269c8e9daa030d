//! The application whose Procfile and Dockerfile are taken over.

use euston_project::Adapter;

use crate::handler::Handler;
use crate::launch::{Launch, Step};
use crate::site::Site;
use crate::tree::{Tree, join};

pub(super) struct Application<'a> {
    pub(super) tree: &'a Tree,
    pub(super) handler: &'a Handler,
    pub(super) adapter: Adapter,
    pub(super) site: Option<&'a Site>,
    pub(super) launch: Launch,
}

impl Application<'_> {
    /// The paths and texts of the project's code in the application's language.
    pub(super) fn sources(&self) -> Vec<(&str, &str)> {
        self.tree.sources(match self.adapter {
            Adapter::Go => &["go"],
            Adapter::Tokio => &["rs"],
            Adapter::Python => &["py"],
            _ => &["js", "mjs", "cjs", "ts"],
        })
    }

    /// An absolute path of the Dockerfile's image as a pod has it. An interpreter's adapter decides where the project is.
    pub(super) fn pod_path(&self, path: &str) -> String {
        let root = match self.adapter {
            Adapter::Python => "0",
            Adapter::Typescript => "app",
            _ => return path.to_owned(),
        };
        match self.launch.moved_path(path) {
            Some(inner) => format!("/{}", join(root, &inner)),
            None => path.to_owned(),
        }
    }
}

/// The commands of a start, after its server has been taken over.
#[derive(Default)]
pub(super) struct Started {
    /// The Procfile's comes first.
    pub(super) servers: Vec<Step>,
    pub(super) others: Vec<Step>,
}
