//! A cluster's join tokens. Each is a Secret with the hash of the token's secret.

use std::time::Duration;

use euston_client::{Api, errors};
use euston_tls::Fingerprint;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Secret as SecretObject;
use kube::Client;
use kube::api::{DeleteParams, ListParams, ObjectMeta, PostParams};

use crate::secret::SecretHash;
use crate::token::{JoinToken, Role, TokenId};

pub(crate) const NAMESPACE: &str = "kube-system";
const TYPE: &str = "euston.dev/join-token";
const NAME_PREFIX: &str = "euston-token-";

/// The longest lifetime: more than is ever needed, and small enough not to overflow a timestamp.
const TTL_MAX: Duration = Duration::from_secs(10 * 365 * 24 * 60 * 60);
/// The size limit of a description.
const NOTE_BYTES_MAX: usize = 1024;
/// On a token's Secret: the only node that may join with it.
const NODE_LABEL: &str = "euston.dev/join-node";

/// A token to be made.
#[derive(Clone, Debug)]
pub struct NewToken {
    /// The role that it grants.
    pub role: Role,
    /// Its lifetime; unlimited if `None`.
    pub ttl: Option<Duration>,
    /// A description; may be empty.
    pub description: String,
    /// Its creator; may be empty.
    pub created_by: String,
}

/// A token's metadata. The cluster does not store the token itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TokenInfo {
    /// Its ID.
    pub id: TokenId,
    /// The role that it grants.
    pub role: Role,
    /// Its description.
    pub description: String,
    /// Its creator.
    pub created_by: String,
    /// When it was made.
    pub created: Option<Timestamp>,
    /// When it expires, if ever.
    pub expires: Option<Timestamp>,
}

impl TokenInfo {
    /// Whether it has expired.
    pub fn is_expired(&self, now: Timestamp) -> bool {
        self.expires.is_some_and(|end| end <= now)
    }
}

/// Why a token operation failed.
#[derive(Debug, thiserror::Error)]
pub enum TokenError {
    /// An API call failed.
    #[error("cannot {action}: {source}")]
    Api {
        /// What was attempted, on which token.
        action: String,
        /// The API's error.
        source: kube::Error,
    },
    /// The requested token is invalid.
    #[error("cannot create a token: {0}")]
    Wish(String),
    /// There is no such token.
    #[error("there is no token {0}; see `euston token list`")]
    NotFound(TokenId),
}

/// Why a token is rejected.
#[derive(Debug)]
pub(crate) enum CheckError {
    /// Unknown, or the secret does not match. Both give the same error, so that IDs cannot be
    /// probed.
    Wrong,
    /// It has expired.
    Expired(Timestamp),
    /// Its Secret was modified.
    Damaged(String),
    /// Its Secret cannot be read.
    Api(kube::Error),
}

/// Creates a token for the cluster whose CA has the fingerprint `ca`. Its secret is available only
/// now. Also removes expired tokens, because nothing else does.
///
/// # Errors
/// [`TokenError::Wish`] for a lifetime or text out of bounds; [`TokenError::Api`].
pub async fn create(
    client: &Client,
    new: &NewToken,
    ca: Fingerprint,
    now: Timestamp,
) -> Result<JoinToken, TokenError> {
    let wish = |why: String| Err(TokenError::Wish(why));
    if new.description.len() > NOTE_BYTES_MAX || new.created_by.len() > NOTE_BYTES_MAX {
        return wish(format!("a description has at most {NOTE_BYTES_MAX} bytes"));
    }
    let expires = match new.ttl {
        None => None,
        Some(ttl) if ttl.is_zero() || ttl > TTL_MAX => {
            return wish(format!(
                "its time to live is {ttl:?}, and must be positive and at most ten years"
            ));
        }
        Some(ttl) => SignedDuration::try_from(ttl)
            .ok()
            .and_then(|ttl| now.checked_add(ttl).ok()),
    };
    for old in list(client).await?.iter().filter(|t| t.is_expired(now)) {
        match delete(client, &old.id).await {
            Err(TokenError::NotFound(_)) | Ok(()) => {}
            Err(e) => return Err(e),
        }
    }
    let token = JoinToken::generate(new.role, ca);
    let info = TokenInfo {
        id: token.id.clone(),
        role: new.role,
        description: new.description.clone(),
        created_by: new.created_by.clone(),
        created: Some(now),
        expires,
    };
    let object = encode(&info, &token.secret.hash());
    secrets(client)
        .create(&PostParams::default(), &object)
        .await
        .map_err(|source| TokenError::Api {
            action: format!("store the token {}", token.id),
            source,
        })?;
    Ok(token)
}

/// Creates an agent token with which only `node` can join, in the cluster of the CA `ca_pem`. The first machine to use it takes
/// that name, so no other machine can use it afterwards.
///
/// # Errors
/// [`TokenError::Wish`] for an invalid CA or lifetime; [`TokenError::Api`].
pub async fn create_for_node(
    client: &Client,
    node: &str,
    ttl: Duration,
    ca_pem: &str,
    now: Timestamp,
) -> Result<JoinToken, TokenError> {
    let ca = Fingerprint::of_ca(ca_pem).map_err(|error| TokenError::Wish(error.to_string()))?;
    let expires = now.checked_add(ttl);
    let token = JoinToken::generate(Role::Agent, ca);
    let info = TokenInfo {
        id: token.id.clone(),
        role: Role::Agent,
        description: format!("only for the node {node}"),
        created_by: "node autoscaler".to_owned(),
        created: Some(now),
        expires: Some(expires.map_err(|error| TokenError::Wish(error.to_string()))?),
    };
    let mut object = encode(&info, &token.secret.hash());
    object.metadata.labels = Some([(NODE_LABEL.to_owned(), node.to_owned())].into());
    let (api, params) = (secrets(client), PostParams::default());
    let created = api.create(&params, &object).await;
    created.map(|_| token).map_err(|source| TokenError::Api {
        action: format!("store a token for the node {node}"),
        source,
    })
}

/// Deletes every token that [`create_for_node`] made for `node`.
///
/// # Errors
/// The API's.
pub async fn delete_for_node(client: &Client, node: &str) -> kube::Result<()> {
    let selection = ListParams::default().labels(&format!("{NODE_LABEL}={node}"));
    let (api, params) = (secrets(client), DeleteParams::default());
    api.delete_collection(&params, &selection).await.map(drop)
}

/// The tokens that there are, the newest first. Secrets of this type that hold no token are left out.
///
/// # Errors
/// [`TokenError::Api`].
pub async fn list(client: &Client) -> Result<Vec<TokenInfo>, TokenError> {
    let of_this_type = ListParams::default().fields(&format!("type={TYPE}"));
    let found = secrets(client)
        .list(&of_this_type)
        .await
        .map_err(|source| TokenError::Api {
            action: "list the tokens".to_owned(),
            source,
        })?;
    let mut infos: Vec<TokenInfo> = found
        .items
        .iter()
        .filter_map(|object| match decode(object) {
            Ok((info, _)) => Some(info),
            Err(why) => {
                let name = object.metadata.name.as_deref().unwrap_or_default();
                tracing::warn!(%name, %why, "a Secret of the join token type is malformed");
                None
            }
        })
        .collect();
    infos.sort_by(|a, b| (b.created, &a.id).cmp(&(a.created, &b.id)));
    Ok(infos)
}

/// Deletes a token. Machines that have already joined are not affected.
///
/// # Errors
/// [`TokenError::NotFound`], [`TokenError::Api`].
pub async fn delete(client: &Client, id: &TokenId) -> Result<(), TokenError> {
    let name = object_name(id);
    match secrets(client)
        .delete(&name, &DeleteParams::default())
        .await
    {
        Ok(_) => Ok(()),
        Err(e) if errors::is_not_found(&e) => Err(TokenError::NotFound(id.clone())),
        Err(source) => Err(TokenError::Api {
            action: format!("delete the token {id}"),
            source,
        }),
    }
}

/// The role of `token`, and the node that it is limited to. Reads from the cluster each time, so that a deleted token is no
/// good from that moment on.
pub(crate) async fn check(
    client: &Client,
    token: &JoinToken,
    now: Timestamp,
) -> Result<(Role, Option<String>), CheckError> {
    let object = match secrets(client).get(&object_name(&token.id)).await {
        Ok(object) => object,
        Err(e) if errors::is_not_found(&e) => return Err(CheckError::Wrong),
        Err(e) => return Err(CheckError::Api(e)),
    };
    let (info, hash) = decode(&object).map_err(CheckError::Damaged)?;
    if !hash.matches(&token.secret) {
        return Err(CheckError::Wrong);
    }
    match info.expires {
        Some(end) if info.is_expired(now) => Err(CheckError::Expired(end)),
        _ => {
            let mut labels = object.metadata.labels.unwrap_or_default();
            Ok((info.role, labels.remove(NODE_LABEL)))
        }
    }
}

fn secrets(client: &Client) -> Api<SecretObject> {
    Api::namespaced(client.clone(), NAMESPACE)
}

fn object_name(id: &TokenId) -> String {
    format!("{NAME_PREFIX}{id}")
}

fn encode(info: &TokenInfo, hash: &SecretHash) -> SecretObject {
    let mut data = vec![
        ("role", info.role.to_string()),
        ("hash", hash.to_string()),
        ("description", info.description.clone()),
        ("created-by", info.created_by.clone()),
    ];
    data.extend(info.created.map(|at| ("created", at.to_string())));
    data.extend(info.expires.map(|at| ("expires", at.to_string())));
    SecretObject {
        metadata: ObjectMeta {
            name: Some(object_name(&info.id)),
            ..ObjectMeta::default()
        },
        type_: Some(TYPE.to_owned()),
        string_data: Some(data.into_iter().map(|(k, v)| (k.to_owned(), v)).collect()),
        // Tokens are created, used and deleted, but never changed.
        immutable: Some(true),
        ..SecretObject::default()
    }
}

/// Reads a token's Secret; says what is wrong with it.
fn decode(object: &SecretObject) -> Result<(TokenInfo, SecretHash), String> {
    let name = object.metadata.name.as_deref().unwrap_or_default();
    if object.type_.as_deref() != Some(TYPE) {
        return Err(format!("the type of the Secret {name} is not {TYPE}"));
    }
    let id = name.strip_prefix(NAME_PREFIX).unwrap_or_default().parse()?;
    let text = |key: &str| -> Result<Option<&str>, String> {
        let Some(bytes) = object.data.as_ref().and_then(|data| data.get(key)) else {
            return Ok(None);
        };
        let text = std::str::from_utf8(&bytes.0)
            .map_err(|_| format!("{key} of the Secret {name} is not UTF-8"))?;
        Ok(Some(text))
    };
    let needed = |key: &str| text(key)?.ok_or_else(|| format!("the Secret {name} has no {key}"));
    let time = |key: &str| -> Result<Option<Timestamp>, String> {
        text(key)?
            .map(|t| {
                t.parse()
                    .map_err(|e| format!("{key} of the Secret {name}: {e}"))
            })
            .transpose()
    };
    let info = TokenInfo {
        id,
        role: needed("role")?.parse()?,
        description: text("description")?.unwrap_or_default().to_owned(),
        created_by: text("created-by")?.unwrap_or_default().to_owned(),
        created: time("created")?,
        expires: time("expires")?,
    };
    Ok((info, needed("hash")?.parse()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::secret::Secret;
    use k8s_openapi::ByteString;

    /// What the API server makes of `stringData`.
    fn stored(mut object: SecretObject) -> SecretObject {
        let strings = object.string_data.take().unwrap_or_default();
        let data = strings.into_iter().map(|(k, v)| (k, ByteString(v.into())));
        object.data = Some(data.collect());
        object
    }

    fn info() -> TokenInfo {
        TokenInfo {
            id: "0123456789".parse().unwrap(),
            role: Role::Agent,
            description: "the shop's nodes".to_owned(),
            created_by: "kate".to_owned(),
            created: Some("2026-01-01T00:00:00Z".parse().unwrap()),
            expires: Some("2026-01-02T00:00:00Z".parse().unwrap()),
        }
    }

    #[test]
    fn a_token_is_kept_without_its_secret() {
        let secret = Secret::generate();
        let object = stored(encode(&info(), &secret.hash()));
        let (found, hash) = decode(&object).unwrap();
        assert_eq!(found, info());
        assert!(hash.matches(&secret));
        let all = serde_json::to_string(&object).unwrap();
        assert!(!all.contains(&secret.to_string()));
    }

    #[test]
    fn a_token_ends_at_its_time() {
        for (now, expect) in [
            ("2026-01-01T23:59:59Z", false),
            ("2026-01-02T00:00:00Z", true),
            ("2030-01-01T00:00:00Z", true),
        ] {
            assert_eq!(info().is_expired(now.parse().unwrap()), expect, "{now}");
        }
        let for_ever = TokenInfo {
            expires: None,
            ..info()
        };
        assert!(!for_ever.is_expired(Timestamp::MAX));
    }

    #[test]
    fn a_secret_that_holds_no_token_is_named() {
        let good = stored(encode(&info(), &Secret::generate().hash()));
        let check = |change: &dyn Fn(&mut SecretObject), expect: &str| {
            let mut object = good.clone();
            change(&mut object);
            let why = decode(&object).unwrap_err();
            assert!(why.contains(expect), "{why}");
        };
        let set = |key: &'static str, value: &'static [u8]| {
            move |object: &mut SecretObject| {
                let data = object.data.get_or_insert_default();
                data.insert(key.to_owned(), ByteString(value.to_vec()));
            }
        };
        check(&|o| o.type_ = None, "type");
        check(&|o| o.metadata.name = None, "not the id of a token");
        check(&|o| o.data = None, "has no role");
        check(&set("role", b"root"), "invalid role");
        check(&set("hash", b"abc"), "64 hexadecimal digits");
        check(&set("hash", b"\xff"), "not UTF-8");
        check(&set("expires", b"tomorrow"), "expires of the Secret");
    }
}
