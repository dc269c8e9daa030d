//! Continue tokens of paginated lists. They are opaque to clients, and have Kubernetes' format.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::{Deserialize, Serialize};

const VERSION: &str = "meta.k8s.io/v1";

/// The revision of a token whose client accepts a page that is inconsistent with earlier ones.
const WHATEVER_IS_NOW: i64 = -1;

/// The position at which a list continues.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Continue {
    v: String,
    rv: i64,
    /// The key of the first object that is still to come.
    pub start: String,
}

impl Continue {
    /// A token that continues at `start` and `revision`; `None` means the latest revision.
    pub fn encode(revision: Option<u64>, start: &str) -> String {
        let token = Continue {
            v: VERSION.to_owned(),
            rv: revision.map_or(WHATEVER_IS_NOW, u64::cast_signed),
            start: start.to_owned(),
        };
        URL_SAFE_NO_PAD.encode(serde_json::to_vec(&token).unwrap_or_default())
    }

    /// Reads a token for a list of the keys that begin with `within`. `None` for one that no server made, or that was
    /// made for another namespace.
    pub fn decode(text: &str, within: &str) -> Option<Self> {
        let bytes = URL_SAFE_NO_PAD.decode(text.trim_end_matches('=')).ok()?;
        let token: Continue = serde_json::from_slice(&bytes).ok()?;
        let sound = token.v == VERSION
            && (token.rv > 0 || token.rv == WHATEVER_IS_NOW)
            && token.start.starts_with(within);
        sound.then_some(token)
    }

    /// The revision of the earlier pages; `None` for the latest revision.
    pub fn revision(&self) -> Option<u64> {
        u64::try_from(self.rv).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn continue_tokens_round_trip_and_stay_in_their_namespace() {
        for revision in [Some(7), None] {
            let token = Continue::encode(revision, "a/b");
            let back = Continue::decode(&token, "a/").unwrap();
            assert_eq!((back.revision(), back.start.as_str()), (revision, "a/b"));
            assert!(Continue::decode(&token, "c/").is_none());
            let padded = format!("{token}==");
            assert!(Continue::decode(&padded, "a/").is_some());
        }
        for bad in [
            "",
            "%%%",
            "e30",
            &Continue::encode(Some(0), "a/b"),
            // -2
            &Continue::encode(Some(u64::MAX - 1), "a/b"),
            &URL_SAFE_NO_PAD.encode(r#"{"v":"v2","rv":7,"start":"a/b"}"#),
        ] {
            assert!(Continue::decode(bad, "a/").is_none(), "{bad}");
        }
    }
}
