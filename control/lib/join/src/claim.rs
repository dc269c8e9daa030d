//! Binds a node name to the first machine that joins with it.
//!
//! With a token alone, a machine could join under the name of a running node and receive that
//! node's pods and Secrets. So each machine generates a secret, and the first join under a name
//! stores its hash in the Secret `kube-system/euston-node-NAME`.

use euston_client::{Api, errors};
use k8s_openapi::api::core::v1::{Node, Secret as SecretObject};
use kube::Client;
use kube::api::{ObjectMeta, PostParams};

use crate::refusal::{Refusal, Result};
use crate::secret::{Secret, SecretHash};
use crate::tokens::NAMESPACE;

const TYPE: &str = "euston.dev/node";
const NAME_PREFIX: &str = "euston-node-";
const KEY: &str = "hash";
/// In place of a hash: see [`adopt_node_name`].
const ADOPTED: &str = "adopted";

/// A caller's proof of being the node, apart from its secret.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Proof {
    None,
    /// It has authenticated the connection with that node's certificate.
    Certificate,
}

enum Owner {
    Machine(SecretHash),
    /// The next machine that shows the node's certificate.
    Adopted {
        resource_version: Option<String>,
    },
}

/// Claims `node` for the machine that knows `secret`. Succeeds if that machine already owns it.
pub(crate) async fn take(client: &Client, node: &str, secret: &Secret, proof: Proof) -> Result<()> {
    if let Some(owner) = owner(client, node).await? {
        return confirm(client, node, owner, secret, proof).await;
    }
    // A Node without a Secret is a server's own, or that of a machine which has a certificate.
    let nodes: Api<Node> = Api::all(client.clone());
    match nodes.get_opt(node).await {
        Ok(Some(_)) if proof == Proof::None => return Err(taken(node)),
        Ok(_) => {}
        Err(e) => return Err(Refusal::api(&format!("look for the node {node}"), &e)),
    }
    match objects(client)
        .create(&PostParams::default(), &encode(node, Some(&secret.hash())))
        .await
    {
        Ok(_) => Ok(()),
        // A concurrent join, or a retry after this machine's response was lost.
        Err(e) if errors::is_already_exists(&e) => check(client, node, secret, proof).await,
        Err(e) => Err(Refusal::api(&format!("take the node name {node}"), &e)),
    }
}

/// Whether `node` still belongs to the machine that knows `secret`.
pub(crate) async fn check(
    client: &Client,
    node: &str,
    secret: &Secret,
    proof: Proof,
) -> Result<()> {
    match owner(client, node).await? {
        Some(owner) => confirm(client, node, owner, secret, proof).await,
        None => Err(Refusal::forbidden(format!(
            "the node {node} was deregistered, or is newer than a restored backup (the Secret \
             {NAMESPACE}/{NAME_PREFIX}{node} is missing); run `euston certificate adopt {node}`, or remove its \
             certificates and join again with a token"
        ))),
    }
}

/// Gives a name without an owner to the next machine that renews a valid certificate for it, such as a node that
/// joined after a restored backup was taken.
///
/// # Errors
/// The API's; `AlreadyExists` if the name has an owner or is adopted.
pub async fn adopt_node_name(client: &Client, node: &str) -> kube::Result<()> {
    let (params, object) = (PostParams::default(), encode(node, None));
    objects(client).create(&params, &object).await.map(drop)
}

/// Frees the name of a node whose machine no longer exists, so that its certificate cannot be renewed.
///
/// # Errors
/// The API's, except that a name which is already free is no error.
pub async fn release_node_name(client: &Client, node: &str) -> kube::Result<()> {
    let (name, params) = (
        format!("{NAME_PREFIX}{node}"),
        kube::api::DeleteParams::default(),
    );
    match objects(client).delete(&name, &params).await {
        Err(error) if !errors::is_not_found(&error) => Err(error),
        _ => Ok(()),
    }
}

async fn owner(client: &Client, node: &str) -> Result<Option<Owner>> {
    let name = format!("{NAME_PREFIX}{node}");
    let found = objects(client).get_opt(&name).await;
    let Some(object) = found.map_err(|e| Refusal::api(&format!("read the Secret {name}"), &e))?
    else {
        return Ok(None);
    };
    let text = object
        .data
        .as_ref()
        .filter(|_| object.type_.as_deref() == Some(TYPE))
        .and_then(|data| std::str::from_utf8(&data.get(KEY)?.0).ok());
    if text == Some(ADOPTED) {
        let resource_version = object.metadata.resource_version;
        return Ok(Some(Owner::Adopted { resource_version }));
    }
    match text.and_then(|text| text.parse().ok()) {
        Some(hash) => Ok(Some(Owner::Machine(hash))),
        None => Err(Refusal::internal(format!(
            "the Secret {NAMESPACE}/{name} has no machine identity for the node {node}; {}",
            free(node)
        ))),
    }
}

/// Accepts the owner's secret, and makes a machine with the certificate the owner of an adopted name.
async fn confirm(
    client: &Client,
    node: &str,
    owner: Owner,
    secret: &Secret,
    proof: Proof,
) -> Result<()> {
    match owner {
        Owner::Machine(hash) if hash.matches(secret) => Ok(()),
        Owner::Adopted { resource_version } if proof == Proof::Certificate => {
            let mut object = encode(node, Some(&secret.hash()));
            object.metadata.resource_version = resource_version;
            let (name, params) = (format!("{NAME_PREFIX}{node}"), PostParams::default());
            let replaced = objects(client).replace(&name, &params, &object).await;
            replaced
                .map(drop)
                .map_err(|e| Refusal::api(&format!("take the node name {node}"), &e))
        }
        _ => Err(taken(node)),
    }
}

fn taken(node: &str) -> Refusal {
    Refusal::forbidden(format!(
        "the node name {node} is in use by another machine, or this machine has lost its data directory; \
         choose another name, or {}",
        free(node)
    ))
}

fn free(node: &str) -> String {
    format!(
        "if that machine is permanently gone, free its name: kubectl delete node {node}; kubectl -n {NAMESPACE} \
         delete secret {NAME_PREFIX}{node}"
    )
}

fn objects(client: &Client) -> Api<SecretObject> {
    Api::namespaced(client.clone(), NAMESPACE)
}

fn encode(node: &str, hash: Option<&SecretHash>) -> SecretObject {
    let text = hash.map_or_else(|| ADOPTED.to_owned(), ToString::to_string);
    SecretObject {
        metadata: ObjectMeta {
            name: Some(format!("{NAME_PREFIX}{node}")),
            ..ObjectMeta::default()
        },
        type_: Some(TYPE.to_owned()),
        string_data: Some([(KEY.to_owned(), text)].into()),
        immutable: Some(hash.is_some()),
        ..SecretObject::default()
    }
}
