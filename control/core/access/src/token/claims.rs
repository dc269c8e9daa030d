//! The claims of a service account token, and their validation. Follows
//! `k8s.io/kubernetes/pkg/serviceaccount/claims.go`.

use serde::{Deserialize, Serialize};

use crate::user::service_account_name;

/// How far the clocks of servers may differ, in seconds.
const LEEWAY: i64 = 60;

/// A reference to an object in a token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Named {
    /// Its name.
    pub name: String,
    /// Its UID, which distinguishes it from other objects of the same name.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub uid: String,
}

/// What Kubernetes adds to the registered claims.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Kubernetes {
    /// The service account's namespace, and that of pod and secret.
    pub namespace: String,
    /// The node that the pod is on, or that the token is for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<Named>,
    /// The pod that the token is bound to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod: Option<Named>,
    /// The Secret that the token is bound to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<Named>,
    /// The token's service account.
    #[serde(rename = "serviceaccount")]
    pub service_account: Named,
    /// The time by which the token should have been renewed, although it stays valid.
    #[serde(rename = "warnafter", default, skip_serializing_if = "Option::is_none")]
    pub warn_after: Option<i64>,
}

/// A token's claims (RFC 7519). Times are Unix seconds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claims {
    /// The audiences.
    #[serde(rename = "aud")]
    pub audiences: Vec<String>,
    /// The expiry time.
    #[serde(rename = "exp")]
    pub expires: i64,
    /// The time of issue.
    #[serde(rename = "iat")]
    pub issued: i64,
    /// The issuer.
    #[serde(rename = "iss")]
    pub issuer: String,
    /// The token's unique ID.
    #[serde(rename = "jti", default)]
    pub id: String,
    /// The service account and the bound objects.
    #[serde(rename = "kubernetes.io")]
    pub kubernetes: Kubernetes,
    /// The start of the validity period.
    #[serde(rename = "nbf")]
    pub not_before: i64,
    /// The user.
    #[serde(rename = "sub")]
    pub subject: String,
}

/// Why a token with a valid signature is rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Rejected {
    /// The payload cannot be decoded.
    #[error("token claims are not valid: {0}")]
    Unreadable(String),
    /// The issuer differs.
    #[error("token is issued by {0:?}")]
    Issuer(String),
    /// No audience matches.
    #[error("token audiences {0:?} is invalid for the target audiences {1:?}")]
    Audience(Vec<String>, Vec<String>),
    /// The token has expired.
    #[error("service account token has expired")]
    Expired,
    /// The token is not valid yet.
    #[error("service account token is not valid yet")]
    NotYet,
    /// The subject does not match the service account.
    #[error("token subject {0:?} is not its service account")]
    Subject(String),
}

impl Claims {
    /// Decodes the payload of a token whose signature was verified.
    ///
    /// # Errors
    /// If it is malformed or its subject is wrong.
    pub fn read(payload: &[u8]) -> Result<Self, Rejected> {
        let claims: Claims = serde_json::from_slice(payload)
            .map_err(|error| Rejected::Unreadable(error.to_string()))?;
        let account = &claims.kubernetes.service_account.name;
        if claims.subject != service_account_name(&claims.kubernetes.namespace, account) {
            return Err(Rejected::Subject(claims.subject));
        }
        Ok(claims)
    }

    /// Checks the issuer and the validity period. `now` is in Unix seconds.
    ///
    /// # Errors
    /// The first failed check.
    pub fn check(&self, issuer: &str, now: i64) -> Result<(), Rejected> {
        if self.issuer != issuer {
            return Err(Rejected::Issuer(self.issuer.clone()));
        }
        if now >= self.expires {
            return Err(Rejected::Expired);
        }
        if now + LEEWAY < self.not_before || now + LEEWAY < self.issued {
            return Err(Rejected::NotYet);
        }
        Ok(())
    }

    /// The audiences in `wanted` that the token has.
    ///
    /// # Errors
    /// If there are none.
    pub fn audiences_of(&self, wanted: &[String]) -> Result<Vec<String>, Rejected> {
        let shared: Vec<String> = wanted
            .iter()
            .filter(|w| self.audiences.contains(w))
            .cloned()
            .collect();
        if shared.is_empty() {
            return Err(Rejected::Audience(self.audiences.clone(), wanted.to_vec()));
        }
        Ok(shared)
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::token::ISSUER;
    use serde_json::{Value, json};

    pub(crate) fn claims() -> Value {
        json!({
            "aud": [ISSUER],
            "exp": 2000, "iat": 1000, "nbf": 1000,
            "iss": ISSUER,
            "jti": "j",
            "kubernetes.io": {
                "namespace": "ns",
                "node": { "name": "n", "uid": "nu" },
                "pod": { "name": "p", "uid": "pu" },
                "serviceaccount": { "name": "sa", "uid": "su" },
                "warnafter": 1500,
            },
            "sub": "system:serviceaccount:ns:sa",
        })
    }

    fn changed(pointer: &str, value: Value) -> Value {
        let mut claims = claims();
        let (parent, name) = pointer.rsplit_once('/').unwrap();
        let parent = claims.pointer_mut(parent).unwrap();
        match value {
            Value::Null => drop(parent.as_object_mut().unwrap().remove(name)),
            value => parent[name] = value,
        }
        claims
    }

    #[test]
    fn claims_are_written_as_they_are_read() {
        let read = Claims::read(claims().to_string().as_bytes()).unwrap();
        assert_eq!(serde_json::to_value(read).unwrap(), claims());
    }

    #[test]
    fn claims_are_good_for_whom_and_when_they_say() {
        let check = |claims: Value, now: i64, expect: Result<(), &str>| {
            let got = Claims::read(claims.to_string().as_bytes()).and_then(|claims| {
                claims.check(ISSUER, now)?;
                claims.audiences_of(&[ISSUER.to_owned()]).map(drop)
            });
            match (got, expect) {
                (Ok(()), Ok(())) => {}
                (Err(error), Err(expect)) => {
                    assert!(
                        error.to_string().contains(expect),
                        "{claims} at {now}: {error}"
                    );
                }
                (got, _) => panic!("{claims} at {now}: {got:?}"),
            }
        };
        let at = |now: i64, expect: Result<(), &str>| check(claims(), now, expect);
        at(1000, Ok(()));
        at(1999, Ok(()));
        at(2000, Err("has expired"));
        at(2001, Err("has expired"));
        at(940, Ok(()));
        at(939, Err("not valid yet"));
        let with = |pointer: &str, value: Value, expect: Result<(), &str>| {
            check(changed(pointer, value), 1500, expect);
        };
        with("/nbf", json!(1561), Err("not valid yet"));
        with("/iat", json!(1561), Err("not valid yet"));
        with(
            "/aud",
            json!(["other"]),
            Err("is invalid for the target audiences"),
        );
        with("/aud", json!(["other", ISSUER]), Ok(()));
        with(
            "/aud",
            json!([]),
            Err("is invalid for the target audiences"),
        );
        with("/aud", json!(ISSUER), Err("not valid"));
        with("/iss", json!("somebody"), Err("issued by \"somebody\""));
        with(
            "/sub",
            json!("system:serviceaccount:ns:other"),
            Err("is not its service account"),
        );
        with("/sub", json!("root"), Err("is not its service account"));
        with(
            "/kubernetes.io/namespace",
            json!("other"),
            Err("is not its service account"),
        );
        with("/kubernetes.io/pod", Value::Null, Ok(()));
        with("/kubernetes.io/warnafter", Value::Null, Ok(()));
        for lacking in [
            "/exp",
            "/iat",
            "/nbf",
            "/iss",
            "/sub",
            "/aud",
            "/kubernetes.io",
            "/kubernetes.io/serviceaccount",
        ] {
            with(
                lacking,
                Value::Null,
                Err("token claims are not valid: missing field"),
            );
        }
        with("/exp", json!("2000"), Err("not valid"));
    }
}
