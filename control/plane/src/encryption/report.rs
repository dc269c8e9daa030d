//! The responses of the encryption routes, and the decisions that follow from them.

use euston_apiserver::encryption::{Status, WrappingKeyId};
use serde::{Deserialize, Serialize};

pub const PATH: &str = "/euston/v1/encryption";

#[derive(Serialize, Deserialize)]
#[non_exhaustive]
pub struct Report {
    #[serde(flatten)]
    pub status: Status,
    pub servers: Vec<Server>,
}

#[derive(Serialize, Deserialize)]
#[non_exhaustive]
pub struct Server {
    pub name: String,
    /// Its wrapping keys; the first is for new keyrings.
    pub keys: Vec<WrappingKeyId>,
    /// Why it has not reported.
    pub error: Option<String>,
}

impl Report {
    /// The servers that have not reported, or could not start again.
    pub fn problems(&self) -> Vec<String> {
        let problem = |server: &Server| {
            if let Some(error) = &server.error {
                return Some(format!("server {}: {error}", server.name));
            }
            let needed = self.status.wrapped_by.as_ref()?;
            let has = server
                .keys
                .iter()
                .any(|key| key.fingerprint == needed.fingerprint);
            (!has).then(|| format!("server {} lacks {needed}", server.name))
        };
        self.servers.iter().filter_map(problem).collect()
    }

    /// What prevents a migration: the [problems](Self::problems), and servers that would choose different keys.
    pub(super) fn obstacles(&self) -> Vec<String> {
        let mut obstacles = self.problems();
        let mut firsts = self
            .servers
            .iter()
            .filter_map(|s| Some((&s.name, s.keys.first()?)));
        if let Some((one, key)) = firsts.next()
            && let Some((other, differing)) = firsts.find(|(_, k)| k.fingerprint != key.fingerprint)
        {
            obstacles.push(format!(
                "the first key of server {one} is {key}, and that of server {other} is {differing}; give all servers \
                 the same --encryption-provider-config"
            ));
        }
        obstacles
    }
}
