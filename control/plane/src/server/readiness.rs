//! The last steps of a server's start.

use std::path::PathBuf;

use anyhow::Context;
use euston_join::Role;
use euston_join::tokens::{self, NewToken};
use euston_machine::node;
use euston_tls::Fingerprint;
use euston_tls::files::{self, Access};
use jiff::Timestamp;

use super::boot::{Origin, Server};

impl Server {
    /// Creates the tokens of a new cluster, and waits for the node.
    ///
    /// # Errors
    /// When the tokens cannot be created, or the node cannot be watched.
    pub async fn ready(&self) -> anyhow::Result<()> {
        if self.origin == Origin::First {
            self.first_tokens().await?;
            self.plane.kinds_served().await;
        }
        match (self.has_node, self.origin) {
            (false, _) => {}
            // Its node may be running pods, which must not end because the quorum is lost again.
            (true, Origin::Back) => node::ready_eventually(&self.admin, &self.name).await,
            (true, _) => node::ready_soon(&self.admin, &self.name).await?,
        }
        Ok(())
    }

    /// The file with the token that the first server made for `role`.
    pub fn token_file(&self, role: Role) -> PathBuf {
        self.place.tokens().join(role.as_str())
    }

    /// The tokens of a new cluster, in files that only their owner can read.
    async fn first_tokens(&self) -> anyhow::Result<()> {
        let ca = Fingerprint::of_ca(&self.ca_pem)?;
        for role in [Role::Server, Role::Agent] {
            let new = NewToken {
                role,
                ttl: None,
                description: "made with the cluster".to_owned(),
                created_by: self.name.clone(),
            };
            let token = tokens::create(&self.admin, &new, ca, Timestamp::now())
                .await
                .context(
                    "cannot make the cluster's first tokens; `euston token create` makes more",
                )?;
            files::write(&self.token_file(role), &format!("{token}\n"), Access::Owner)?;
        }
        Ok(())
    }
}
