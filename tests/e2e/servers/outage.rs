//! Restarts, and applications without a control plane.
