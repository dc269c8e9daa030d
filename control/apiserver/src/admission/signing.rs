//! Certificate admission. Sets the requester of a CertificateSigningRequest from the authenticated
//! user, and requires per-signer permission to approve, to sign, and to attest a trust bundle.
//! Follows `k8s.io/kubernetes/plugin/pkg/admission/certificates`.

use std::sync::Arc;

use euston_access::user::MASTERS;
use euston_access::{Action, RequestAttributes, User, csr};
use euston_model::error::Result;
use euston_model::kind::{Part, Subresource};
use euston_model::object::AnyObject;
use k8s_openapi::api::certificates::v1::{CertificateSigningRequest, ClusterTrustBundle};

use super::plugin::{Plugin, Request};
use crate::access::Access;

/// The certificate admission plugin.
pub struct Signing {
    /// The authorizer.
    pub access: Arc<Access>,
}

impl Plugin for Signing {
    fn mutate(&self, request: &Request<'_>, object: &mut dyn AnyObject) -> Result<()> {
        let asked = object
            .as_any_mut()
            .downcast_mut::<CertificateSigningRequest>();
        if let Some(asked) = asked
            && request.creates()
        {
            // Overwrite any requester that the client supplied.
            let by = request.resource.by.cloned().unwrap_or_default();
            let spec = &mut asked.spec;
            spec.username = Some(by.name);
            spec.uid = Some(by.uid).filter(|uid| !uid.is_empty());
            spec.groups = Some(by.groups);
            spec.extra = Some(by.extra).filter(|extra| !extra.is_empty());
        }
        Ok(())
    }

    fn permit(&self, request: &Request<'_>, by: &User, object: &dyn AnyObject) -> Result<()> {
        check(&self.access, by, request, object)
    }
}

fn check(access: &Access, by: &User, request: &Request<'_>, new: &dyn AnyObject) -> Result<()> {
    let asked = new.as_any().downcast_ref::<CertificateSigningRequest>();
    let (verb, signer) = match (asked, request.part) {
        (Some(asked), _) if request.creates() => return subject(by, request, new, asked),
        (Some(asked), Part::Of(Subresource::Approval)) => {
            ("approve", asked.spec.signer_name.as_str())
        }
        (Some(asked), Part::Status) => ("sign", asked.spec.signer_name.as_str()),
        _ => match attested(new) {
            Some(signer) => ("attest", signer),
            None => return Ok(()),
        },
    };
    let all = signer
        .split_once('/')
        .map(|(domain, _)| format!("{domain}/*"));
    let may = |name: &str| {
        let action = Action {
            verb,
            group: "certificates.k8s.io",
            resource: "signers",
            name,
            ..Action::default()
        };
        access.may(by, &RequestAttributes::Resource(action))
    };
    if may(signer) || all.is_some_and(|all| may(&all)) {
        return Ok(());
    }
    let why = if verb == "attest" {
        format!("user not permitted to attest for signerName {signer:?}")
    } else {
        format!("user not permitted to {verb} requests with signerName {signer:?}")
    };
    Err(request.forbidden(new, &why))
}

/// The signer of a trust bundle that has one.
fn attested(object: &dyn AnyObject) -> Option<&str> {
    let bundle = object.as_any().downcast_ref::<ClusterTrustBundle>()?;
    bundle.spec.signer_name.as_deref().filter(|s| !s.is_empty())
}

fn subject(
    by: &User,
    request: &Request<'_>,
    object: &dyn AnyObject,
    asked: &CertificateSigningRequest,
) -> Result<()> {
    let signer = asked.spec.signer_name.as_str();
    let is_nodes = matches!(signer, csr::NODE_CLIENT | csr::NODE_SERVING);
    if signer != csr::CLIENT && !(is_nodes && by.node().is_some()) {
        return Ok(());
    }
    // Validation reports a request that cannot be parsed.
    let text = std::str::from_utf8(&asked.spec.request.0).unwrap_or_default();
    let subject = euston_tls::read_request(text).unwrap_or_default();
    if is_nodes && subject.common_name != by.name {
        let why = format!("can only create a node CSR with CN={}", by.name);
        return Err(request.forbidden(object, &why));
    }
    if subject.organizations.iter().any(|o| o == MASTERS) {
        let why = format!("use of {signer} signer with {MASTERS} group is not allowed");
        return Err(request.forbidden(object, &why));
    }
    Ok(())
}
