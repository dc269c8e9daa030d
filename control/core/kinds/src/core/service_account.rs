//! ServiceAccount: a pod's identity in the API.

use euston_api::field::ErrorList;
use euston_model::strategy::{AGE, Column, NAME, Strategy};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{ObjectReference, ServiceAccount};
use serde_json::Value;

use crate::common::cells;

/// The rules of ServiceAccounts.
pub struct ServiceAccountStrategy;

impl Strategy for ServiceAccountStrategy {
    type Object = ServiceAccount;

    fn prepare_for_create(&self, account: &mut ServiceAccount) {
        keep_names_only(account);
    }

    fn prepare_for_update(&self, new: &mut ServiceAccount, _old: &ServiceAccount) {
        keep_names_only(new);
    }

    fn validate(&self, _account: &ServiceAccount) -> ErrorList {
        ErrorList::new()
    }

    fn columns(&self) -> &'static [Column] {
        // No `Secrets` column: nothing fills that field any more, and Kubernetes 1.35 dropped it.
        const COLUMNS: &[Column] = &[NAME, AGE];
        COLUMNS
    }

    fn row(&self, account: &ServiceAccount, now: Timestamp) -> Vec<Value> {
        vec![
            cells::name(&account.metadata),
            cells::age(&account.metadata, now),
        ]
    }
}

/// Keeps only the name in each Secret reference. The other fields would be ignored.
fn keep_names_only(account: &mut ServiceAccount) {
    for secret in account.secrets.iter_mut().flatten() {
        *secret = ObjectReference {
            name: secret.name.take(),
            ..ObjectReference::default()
        };
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::{check_create, check_row, created};

    #[test]
    fn secrets_are_names() {
        let value = json!({"metadata": {"name": "a"}, "secrets": [{"name": "s", "namespace": "x", "kind": "Secret"}]});
        check_create(&ServiceAccountStrategy, &value, &[]);
        let account = serde_json::to_value(created(&ServiceAccountStrategy, &value)).unwrap();
        assert_eq!(account["secrets"], json!([{"name": "s"}]));
        check_row(&ServiceAccountStrategy, &value, 0, &[("Name", "a")]);
    }
}
