//! Binding: the node that a pod is to run on. It is not kept: creating one is `pods/NAME/binding`, which
//! schedulers of old call so.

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
