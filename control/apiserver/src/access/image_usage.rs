//! Tells the image registry what is in use. The result covers every namespace, but names only what
//! the client may list.

use std::collections::HashSet;
use std::sync::Arc;

use async_trait::async_trait;
use euston_access::{Action, RequestAttributes, User};
use euston_images::{Digest, ImageNames, Usage, UsageError};

use super::Access;
use crate::storage::{Location, Storage};

/// Objects that a warning names. Further ones are counted, because clients limit the size of response headers.
const NAMED_MAX: usize = 5;

/// The images that the cluster's objects use.
pub struct ImageUsage {
    /// Where the objects are.
    pub storage: Arc<Storage>,
    /// The client, if there is one, and its rights.
    pub client: Option<(Arc<User>, Arc<Access>)>,
}

impl ImageUsage {
    fn is_visible(&self, object: &Location) -> bool {
        let asked = RequestAttributes::Resource(Action {
            verb: "list",
            group: &object.group,
            resource: &object.resource,
            namespace: &object.namespace,
            ..Action::default()
        });
        let client = self.client.as_ref();
        client.is_some_and(|(user, access)| access.may(user, &asked))
    }
}

#[async_trait]
impl Usage for ImageUsage {
    async fn digests(&self) -> Result<HashSet<Digest>, UsageError> {
        let digests = self.storage.image_digests().await;
        digests.map_err(|error| UsageError(error.to_string()))
    }

    async fn users(&self, image: &ImageNames) -> Result<Option<String>, UsageError> {
        let users = self.storage.image_users(image.clone()).await;
        let users = users.map_err(|error| UsageError(error.to_string()))?;
        let visible = users.iter().filter(|object| self.is_visible(object));
        let named: Vec<String> = visible.take(NAMED_MAX).map(name).collect();
        let rest = users.len() - named.len();
        let objects = if rest == 1 { "object" } else { "objects" };
        Ok(match (named.is_empty(), rest) {
            (true, 0) => None,
            (true, _) => Some(format!("{rest} {objects} that you may not list")),
            (false, 0) => Some(named.join(", ")),
            (false, _) => Some(format!("{} and {rest} more", named.join(", "))),
        })
    }
}

fn name(object: &Location) -> String {
    let name = format!("{}/{}", object.resource, object.name);
    match object.namespace.as_str() {
        "" => name,
        namespace => format!("{name} in {namespace}"),
    }
}
