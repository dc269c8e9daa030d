//! One message for a cluster that accepts no connection.

use std::error::Error;
use std::io::{self, ErrorKind};

use tower::BoxError;

const REMEDY: &str = "check that the server runs and that its port is open, or select another with --context or --kubeconfig";
pub(crate) const CERTIFICATE_REMEDY: &str = "check the clocks of both machines, and that the kubeconfig is a current copy of the one in a server's data directory";

#[derive(Debug, thiserror::Error)]
#[error("cannot reach {server}: {cause}; {remedy}")]
pub(super) struct Unreachable {
    server: String,
    cause: String,
    remedy: &'static str,
}

/// Replaces a failure to connect. In TLS 1.3, a server rejects a certificate only after the client's handshake.
pub(super) fn explain(server: &str, error: kube::Error) -> BoxError {
    let causes = Vec::from_iter(std::iter::successors(Some::<&dyn Error>(&error), |one| {
        (*one).source()
    }));
    let is_connect = |one: &&(dyn Error + 'static)| {
        one.downcast_ref()
            .is_some_and(hyper_util::client::legacy::Error::is_connect)
    };
    let Some(root) = causes
        .last()
        .filter(|root| causes.iter().any(is_connect) || root.to_string().contains("fatal alert"))
    else {
        return error.into();
    };
    let cause = match root.downcast_ref().map(io::Error::kind) {
        Some(
            kind @ (ErrorKind::ConnectionRefused
            | ErrorKind::TimedOut
            | ErrorKind::HostUnreachable
            | ErrorKind::NetworkUnreachable),
        ) => kind.to_string(),
        _ => root.to_string(),
    };
    // The TLS connector hides the type of its errors.
    let remedy = match cause.contains("certificate") || cause.contains("fatal alert") {
        true => CERTIFICATE_REMEDY,
        false => REMEDY,
    };
    Box::new(Unreachable {
        server: server.to_owned(),
        cause,
        remedy,
    })
}

/// Joins an error and its causes into one sentence.
pub(crate) fn sentence(error: &anyhow::Error) -> String {
    let text = euston_machine::describe::sentence(error)
        .replace("ServiceError: cannot reach", "cannot reach");
    match error
        .chain()
        .find_map(|cause| cause.downcast_ref::<Unreachable>())
    {
        // Such a context adds nothing. Another may say which step has failed.
        Some(found) if text.matches(&found.server).count() > 1 => found.to_string(),
        _ => text,
    }
}

/// For a caller that prints its own remedy.
pub(crate) fn without_remedy(sentence: &str) -> &str {
    let rest = [REMEDY, CERTIFICATE_REMEDY]
        .into_iter()
        .find_map(|remedy| sentence.strip_suffix(remedy)?.strip_suffix("; "));
    rest.unwrap_or(sentence)
}
