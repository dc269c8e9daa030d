//! Binding: assigns a pod to a node. It is not stored. Creating one is the legacy form of
//! `pods/NAME/binding`.

use euston_api::field::ErrorList;
use euston_model::strategy::{Column, NAME, Strategy};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Binding;
use serde_json::Value;

use crate::common::cells;

/// The rules of Bindings.
pub struct BindingStrategy;

impl Strategy for BindingStrategy {
    type Object = Binding;

    fn validate(&self, _binding: &Binding) -> ErrorList {
        ErrorList::new()
    }

    fn columns(&self) -> &'static [Column] {
        &[NAME]
    }

    fn row(&self, binding: &Binding, _now: Timestamp) -> Vec<Value> {
        vec![cells::name(&binding.metadata)]
    }
}
