//! The cluster's account at a CA. Its key is kept in a Secret, one for each directory.

use anyhow::Context;
use euston_client::Api;
use instant_acme::{Account, NewAccount};
use k8s_openapi::api::core::v1::Secret;
use kube::Client;
use kube::api::{ObjectMeta, PostParams};
use sha2::{Digest, Sha256};

use crate::session::Session;
use crate::store::NAMESPACE;

const KEY: &str = "account.json";

/// Loads the account, or registers one. Callers must not overlap.
pub(crate) async fn open(client: &Client, session: &Session) -> anyhow::Result<Account> {
    let issuer = &session.issuer;
    let name = format!(
        "acme-account-{}",
        hex::encode(&Sha256::digest(&issuer.directory)[..5])
    );
    let secrets: Api<Secret> = Api::namespaced(client.clone(), NAMESPACE);
    let builder = Account::builder_with_http(Box::new(session.clone()));
    let contact: Vec<&str> = issuer.contact.as_deref().into_iter().collect();
    if let Some(secret) = secrets.get_opt(&name).await? {
        let load = async {
            let text = secret.data.as_ref().and_then(|data| data.get(KEY));
            let credentials = serde_json::from_slice(&text.context("it has no account")?.0)?;
            let account = builder.from_credentials(credentials).await?;
            if !contact.is_empty() {
                account.update_contacts(&contact).await?;
            }
            anyhow::Ok(account)
        };
        let account = load.await;
        return account
            .with_context(|| format!("cannot use the account in the Secret {NAMESPACE}/{name}"));
    }
    let new = NewAccount {
        contact: &contact,
        terms_of_service_agreed: true,
        only_return_existing: false,
    };
    let created = builder.create(&new, issuer.directory.clone(), None).await;
    let (account, credentials) = created.context("cannot register an account")?;
    let secret = Secret {
        metadata: ObjectMeta {
            name: Some(name),
            ..ObjectMeta::default()
        },
        string_data: Some([(KEY.to_owned(), serde_json::to_string(&credentials)?)].into()),
        ..Secret::default()
    };
    let saved = secrets.create(&PostParams::default(), &secret).await;
    saved.context("cannot save the account")?;
    Ok(account)
}
