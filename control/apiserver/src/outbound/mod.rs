//! Outbound connections: to node agents, the endpoints of Services, and webhooks.

pub mod agent;
mod pods;
pub mod service;
pub mod webhook;
