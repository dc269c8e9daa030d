//! The control plane's side of monitoring: the traffic API, autoscaling on it, Prometheus, and the log.

mod failover;
mod prometheus;
mod site;
mod status;
mod traffic;
