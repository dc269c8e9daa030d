//! The messages between `euston member remove` and a server.

use euston_join::{GroupId, MemberList};
use serde::{Deserialize, Serialize};

pub(super) const PATH: &str = "/euston/v1/members/{name}/removal";

/// The checks that the operator waives.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct Options {
    pub leave_volumes: bool,
    pub accept_data_loss: bool,
}

impl Options {
    /// The target of the POST that removes `member`.
    pub fn path(self, member: GroupId) -> String {
        let path = PATH.replace("{name}", &member.to_string());
        let (volumes, loss) = (self.leave_volumes, self.accept_data_loss);
        format!("{path}?leaveVolumes={volumes}&acceptDataLoss={loss}")
    }
}

/// The state of a removal.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Progress {
    /// Only ever grows.
    pub warnings: Vec<String>,
    pub waiting_for: Option<String>,
}

/// One line of the response. The last one is not `Progress`.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Event {
    Progress(Progress),
    Removed(MemberList),
    Refused(String),
}
