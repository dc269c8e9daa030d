//! ACME Renewal Information (RFC 9773): the time at which the CA wants a certificate to be renewed.

use std::collections::HashMap;
use std::time::{Duration, SystemTime};

use anyhow::{Context, ensure};
use euston_client::ObjectKey;
use euston_retry::Policy;
use http::header::USER_AGENT;
use instant_acme::{BodyWrapper, CertificateIdentifier, HttpClient};
use parking_lot::Mutex;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use serde_json::Value;
use sha2::{Digest, Sha256};
use tokio::time::{Instant, sleep, timeout};

use crate::Issuer;
use crate::session::Session;

// The intervals between requests are those of section 4.3.
const INTERVAL_MIN: Duration = Duration::from_secs(60);
const INTERVAL_DEFAULT: Duration = Duration::from_secs(6 * 3600);
const INTERVAL_MAX: Duration = Duration::from_secs(24 * 3600);
/// Short, because the request occupies a worker and is not essential.
const TIMEOUT: Duration = Duration::from_secs(10);
const RETRIES: Policy = Policy {
    attempts: 3,
    max_retry_after: Duration::from_secs(2),
    ..Policy::DEFAULT
};

/// What the CA last suggested for a certificate.
#[derive(Clone)]
pub(crate) struct Suggestion {
    pub(crate) id: CertificateIdentifier<'static>,
    pub(crate) renew_at: Option<SystemTime>,
    pub(crate) next_check: Instant,
}

/// The suggestion for each Secret.
#[derive(Default)]
pub(crate) struct Suggestions(Mutex<HashMap<ObjectKey, Suggestion>>);

impl Suggestions {
    /// Asks the CA about an unexpired `chain` if that is due. After a failure, the previous suggestion remains.
    pub(crate) async fn get(
        &self,
        issuer: &Issuer,
        key: &ObjectKey,
        chain: &str,
    ) -> Option<Suggestion> {
        let id = identifier(chain)?;
        let known = self.0.lock().get(key).filter(|one| one.id == id).cloned();
        if known
            .as_ref()
            .is_some_and(|one| one.next_check > Instant::now())
        {
            return known;
        }
        let session = Session::new(issuer);
        let fetched = timeout(TIMEOUT, Box::pin(fetch(&session, key, &id.to_string()))).await;
        let retry_after = session.last().retry_after;
        let (renew_at, interval) = match fetched.unwrap_or_else(|late| Err(late.into())) {
            Ok(renew_at) => (renew_at, retry_after.unwrap_or(INTERVAL_DEFAULT)),
            Err(error) => {
                let error = format!("{error:#}");
                tracing::warn!(secret = %key, error, "cannot get renewal information");
                let interval = INTERVAL_DEFAULT.max(retry_after.unwrap_or_default());
                (known.and_then(|one| one.renew_at), interval)
            }
        };
        let suggestion = Suggestion {
            id,
            renew_at,
            next_check: Instant::now() + interval.clamp(INTERVAL_MIN, INTERVAL_MAX),
        };
        self.0.lock().insert(key.clone(), suggestion.clone());
        Some(suggestion)
    }

    pub(crate) fn forget(&self, key: &ObjectKey) {
        self.0.lock().remove(key);
    }
}

fn identifier(chain: &str) -> Option<CertificateIdentifier<'static>> {
    let der = CertificateDer::from_pem_slice(chain.as_bytes()).ok()?;
    Some(CertificateIdentifier::try_from(&der).ok()?.into_owned())
}

/// `None` if the CA does not offer renewal information.
async fn fetch(session: &Session, key: &ObjectKey, id: &str) -> anyhow::Result<Option<SystemTime>> {
    let directory = get(session, &session.issuer.directory).await?;
    let Some(base) = directory["renewalInfo"].as_str() else {
        return Ok(None);
    };
    let info = get(session, &format!("{}/{id}", base.trim_end_matches('/'))).await?;
    if let Some(url) = info["explanationURL"].as_str() {
        tracing::info!(secret = %key, url, "the CA explains its suggested time of renewal");
    }
    let renew_at = time_in_window(&info["suggestedWindow"], id);
    renew_at
        .map(Some)
        .context("the suggested window is invalid")
}

async fn get(session: &Session, url: &str) -> anyhow::Result<Value> {
    let mut attempts = RETRIES.start();
    let mut response = loop {
        let request = http::Request::get(url).header(USER_AGENT, "euston");
        let response = session.request(request.body(BodyWrapper::default())?).await;
        let last = session.last();
        match attempts.next_delay(last.retry_after) {
            Some(delay) if last.is_transient => sleep(delay).await,
            _ => break response?,
        }
    };
    let status = response.parts.status;
    ensure!(status.is_success(), "{url} responded with {status}");
    let body = response.body.into_bytes().await;
    Ok(serde_json::from_slice(
        &body.map_err(instant_acme::Error::Other)?,
    )?)
}

/// Uniform over certificates, and the same on every server. `None` if the window is malformed or empty.
fn time_in_window(window: &Value, id: &str) -> Option<SystemTime> {
    let time = |name: &str| {
        let time: jiff::Timestamp = window[name].as_str()?.parse().ok()?;
        Some(SystemTime::from(time))
    };
    let start = time("start")?;
    let length = time("end")?.duration_since(start).ok()?;
    let digest = Sha256::digest(id);
    let share = u32::from(u16::from_be_bytes([digest[0], digest[1]]));
    (!length.is_zero()).then(|| start + length / (1 << 16) * share)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// The figures are those of section 4.1.
    #[test]
    fn the_identifier_keeps_the_leading_zero_of_a_serial_number() {
        let key = rcgen::KeyPair::generate().unwrap();
        let mut params = rcgen::CertificateParams::default();
        let authority = hex::decode("69885B6B87464041E1B37B847BA0AE2CDE01C8D4").unwrap();
        params.key_identifier_method = rcgen::KeyIdMethod::PreSpecified(authority);
        params.use_authority_key_identifier_extension = true;
        params.serial_number = Some(0x8765_4321_u64.into());
        let id = identifier(&params.self_signed(&key).unwrap().pem()).unwrap();
        assert_eq!(id.to_string(), "aYhba4dGQEHhs3uEe6CuLN4ByNQ.AIdlQyE");
    }

    #[test]
    fn times_spread_over_the_window() {
        let window = json!({"start": "1970-01-01T01:00:00+01:00", "end": "1970-01-01T10:00:00.0Z"});
        let mut per_hour = [0; 10];
        for id in 0..1000 {
            let time = time_in_window(&window, &id.to_string()).unwrap();
            let offset = time.duration_since(SystemTime::UNIX_EPOCH).unwrap();
            per_hour[offset.as_secs() as usize / 3600] += 1;
        }
        assert!(per_hour.iter().all(|count| *count > 60), "{per_hour:?}");
    }

    #[test]
    fn only_a_window_that_ends_after_its_start_is_valid() {
        let ascending = [
            "0001-01-01T00:00:00Z",
            "2025-01-02T04:00:00Z",
            "9999-01-01T00:00:00Z",
        ];
        for (first, start) in ascending.iter().enumerate() {
            for (second, end) in ascending.iter().enumerate() {
                let time = time_in_window(&json!({"start": start, "end": end}), "id");
                assert_eq!(time.is_some(), first < second, "{start} {end}");
            }
        }
        for window in [json!(null), json!([]), json!({"start": 1, "end": "soon"})] {
            assert_eq!(time_in_window(&window, "id"), None);
        }
    }
}
