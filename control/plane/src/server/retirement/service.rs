//! The route for retired clusters. `GET` is public, because a retired server's certificate may no longer be valid.

use std::sync::Arc;

use axum::extract::State;
use axum::handler::Handler;
use axum::response::{IntoResponse, Response};
use euston_apiserver::routes::{Access, Caller, Flow, Route, Routes};
use euston_join::GroupId;
use euston_management::{api_error, failure, respond};
use euston_tls::{Authority, verify_statement};
use http::{Method, StatusCode};
use raft_store::Store;
use serde::{Deserialize, Serialize};

use super::record;

/// Followed by `/` and the ID of the retired cluster.
pub const PATH: &str = "/euston/v1/retired";

/// The CA's signature on the statement that `successor` replaces a cluster.
#[derive(Serialize, Deserialize)]
pub struct Proof {
    pub successor: GroupId,
    /// In hexadecimal.
    signature: String,
}

impl Proof {
    fn sign(authority: &Authority, old: GroupId, successor: GroupId) -> anyhow::Result<Self> {
        let signature = hex::encode(authority.sign_statement(&statement(old, successor))?);
        Ok(Self {
            successor,
            signature,
        })
    }

    /// Whether a CA of `ca_pem` has signed that the cluster `old` is retired.
    pub(super) fn retires(&self, old: GroupId, ca_pem: &str) -> bool {
        let statement = statement(old, self.successor);
        hex::decode(&self.signature)
            .is_ok_and(|signed| verify_statement(ca_pem, &statement, &signed))
    }
}

fn statement(old: GroupId, successor: GroupId) -> Vec<u8> {
    format!("retired cluster\0{old}\0{successor}").into_bytes()
}

type Shared = State<(Store, Arc<Authority>)>;

pub(crate) fn routes(store: Store, authority: Arc<Authority>) -> Routes {
    let (path, state) = (format!("{PATH}/{{name}}"), (store, authority));
    let proof = Route::new(Method::GET, &path, "cluster.retirement", Access::Public);
    let retirement = Route::new(
        Method::PUT,
        &path,
        "cluster.retire",
        Access::MasterCertificate,
    );
    Routes::default()
        .mount(
            proof.flow(Flow::Exempt).routine(),
            prove.with_state(state.clone()),
        )
        .mount(retirement, retire.with_state(state))
}

async fn prove(State((store, authority)): Shared, caller: Caller) -> Response {
    let old = match caller.name().parse::<GroupId>() {
        Ok(id) => id,
        Err(why) => return (StatusCode::BAD_REQUEST, why).into_response(),
    };
    let own = GroupId(store.status().cluster_id);
    match record::is_retired(&store, old).await {
        Ok(true) => respond(Proof::sign(&authority, old, own)),
        Ok(false) => failure(StatusCode::NOT_FOUND, "that cluster is not retired"),
        Err(error) => respond::<()>(Err(error.into())),
    }
}

async fn retire(State((store, authority)): Shared, caller: Caller) -> Response {
    let old = match caller.name().parse::<GroupId>() {
        Ok(id) => id,
        Err(why) => return (StatusCode::BAD_REQUEST, why).into_response(),
    };
    let own = GroupId(store.status().cluster_id);
    if old == own {
        let why =
            format!("{old} is the ID of this cluster; give that of the cluster which it replaces");
        return failure(StatusCode::CONFLICT, &why);
    }
    let retired = async {
        store
            .txn(record::txn(old.0, own.0))
            .await
            .map_err(api_error)?;
        tracing::warn!("the cluster {old} is retired; its servers exit when they reach this one");
        Proof::sign(&authority, old, own)
    };
    respond(retired.await)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proof_holds_for_one_cluster_and_one_ca() {
        let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let [ours, other] = dirs
            .each_ref()
            .map(|dir| Authority::load_or_create(dir.path()).unwrap());
        let proof = Proof::sign(&ours, GroupId(1), GroupId(2)).unwrap();
        assert!(proof.retires(GroupId(1), ours.ca_pem()));
        assert!(!proof.retires(GroupId(2), ours.ca_pem()));
        assert!(!proof.retires(GroupId(1), other.ca_pem()));
    }
}
