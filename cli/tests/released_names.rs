//! The public names of earlier releases still compile, and name the renamed items.

#![allow(deprecated)]

use std::any::TypeId;

use euston_access as access;
use euston_heartbeat as heartbeat;
use euston_images as images;
use euston_sandbox::{llm, messaging};
use euston_scheduler as scheduler;

macro_rules! assert_same {
    ($($old:ty => $new:ty,)*) => {
        $(assert_eq!(TypeId::of::<$old>(), TypeId::of::<$new>(), stringify!($old));)*
    };
}

#[test]
fn released_types_are_the_renamed_ones() {
    assert_same! {
        access::Asked<'static> => access::RequestAttributes<'static>,
        access::action::Asked<'static> => access::RequestAttributes<'static>,
        euston_agent::PortWish => euston_agent::ListenPort,
        euston_api::keyvalue::Answer => euston_api::keyvalue::CallResponse,
        euston_fields::Beginnings => euston_fields::InitialFieldSetCache,
        euston_fields::Misfit => euston_fields::SchemaMismatch,
        euston_fields::Place => euston_fields::SchemaNode,
        euston_network::OutsideClient => euston_network::EgressClient,
        euston_network::Place => euston_network::Location,
        euston_network::sockets::Place => euston_network::sockets::SocketPermit,
        euston_sandbox::sockets::Place => euston_sandbox::sockets::SocketPermit,
        euston_network::PortWish => euston_network::ListenPort,
        euston_network::StandIn => euston_network::WarmStandby,
        euston_network::StandIns => euston_network::WarmStandbys,
        dyn euston_sandbox::Filler => dyn euston_sandbox::LazyPopulator,
        euston_streams::Agreed => euston_streams::NegotiatedProtocol,
        euston_streams::Asked => euston_streams::StreamOptions,
        euston_tls::Outward<String> => euston_tls::ResponseBody<String>,
        heartbeat::Desk => heartbeat::HeartbeatService,
        heartbeat::desk::Desk => heartbeat::HeartbeatService,
        heartbeat::desk::Fence => heartbeat::service::Fence,
        heartbeat::Granted => heartbeat::HeartbeatResponse,
        heartbeat::Judged => heartbeat::SweepResult,
        heartbeat::Knock => heartbeat::ProbeResult,
        heartbeat::Ledger => heartbeat::FailureDetector,
        heartbeat::Line => heartbeat::HeartbeatStream,
        heartbeat::Moment => heartbeat::BootInstant,
        heartbeat::Pass => heartbeat::RunPermit,
        heartbeat::Tenure => heartbeat::FencingLease,
        heartbeat::Terms => heartbeat::HeartbeatConfig,
        images::Alone => images::NoPeers,
        images::Needs => images::ImageRequirements,
        images::HttpSiblings<(), ()> => images::HttpPeers<(), ()>,
        images::SiblingBody => images::PeerBody,
        images::SiblingError => images::PeerError,
        dyn images::Siblings => dyn images::RegistryPeers,
        scheduler::company::Company => scheduler::inter_pod::InterPodConstraints,
        scheduler::company::Term => scheduler::inter_pod::Term,
        scheduler::company::Who => scheduler::inter_pod::PodSelector,
        dyn scheduler::framework::Survey => dyn scheduler::framework::PreFilter,
    }
}

#[test]
fn released_functions_are_the_renamed_ones() {
    fn same<F>(_: F, _: F) {}
    same(euston_client::lean, euston_client::without_managed_fields);
    same(euston_fields::Place, euston_fields::SchemaNode);
    same(heartbeat::knock, heartbeat::probe_agent);
    same(heartbeat::runs_once, heartbeat::requires_fencing);
    same(images::Alone, images::NoPeers);
    let _ = (heartbeat::Desk::knocked, heartbeat::Ledger::knocked);
    let _ = |registry: &images::Registry| registry.sibling_router(|_| true);
    assert!(euston_tls::throwaway("example.com").is_ok());
}

/// Compiles only if a struct has exactly these fields.
macro_rules! assert_fields {
    ($($module:ident::$name:ident { $($field:ident: $type:ty),* })*) => {
        $(const _: fn($($type),*) -> $module::$name = |$($field),*| $module::$name { $($field),* };)*
    };
}

// These types are generated from WIT, so the check in `tests/checks` cannot see them.
assert_fields! {
    messaging::BrokerMessage { subject: String, body: Vec<u8>, reply_to: Option<String> }
    llm::EmbeddingsResult { embeddings: Vec<Vec<f32>>, usage: llm::EmbeddingsUsage }
    llm::EmbeddingsUsage { prompt_token_count: u32 }
    llm::InferencingParams {
        max_tokens: u32, repeat_penalty: f32, repeat_penalty_last_n_token_count: u32, temperature: f32, top_k: u32, top_p: f32
    }
    llm::InferencingResult { text: String, usage: llm::InferencingUsage }
    llm::InferencingUsage { prompt_token_count: u32, generated_token_count: u32 }
}

const _: fn(llm::Error) -> Option<String> = |error| match error {
    llm::Error::ModelNotSupported => None,
    llm::Error::RuntimeError(text) | llm::Error::InvalidInput(text) => Some(text),
};
