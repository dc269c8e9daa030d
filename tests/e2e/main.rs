//! End-to-end tests: the real binary, real guests, clients that others wrote.

#![allow(clippy::unwrap_used)] // here a failed unwrap is a failed test

mod acme;
mod browser;
mod canary;
mod clients;
mod cloud;
mod cluster;
mod dashboard;
mod docs;
mod events;
mod guests;
mod hollow;
mod images;
mod kubectl;
mod layouts;
mod life;
mod monitoring;
mod network;
mod outbound;
mod pods;
mod reasons;
mod security;
mod servers;
mod spin;
mod standby;
mod telemetry;
mod templates;
mod web;
mod wire;
