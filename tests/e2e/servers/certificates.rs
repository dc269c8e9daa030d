//! Certificate renewal and rotation.
