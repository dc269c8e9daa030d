//! Conversion between the versions of a custom kind that has a conversion webhook.

use std::pin::Pin;

use bytes::Bytes;

use crate::error::{ApiError, Result};
use crate::kind::Kind;
use crate::object::AnyObject;

/// The result of a conversion in progress.
pub type Converting<'a, T> = Pin<Box<dyn Future<Output = Result<T>> + Send + 'a>>;

/// Converts objects between the stored version and one served version.
pub trait Convert: Send + Sync {
    /// True if `stored` is not in the served version.
    fn is_foreign(&self, stored: &[u8]) -> bool;

    /// Converts objects without managed fields to the served version, keeping their order.
    fn to_served(&self, stored: Vec<Bytes>) -> Converting<'_, Vec<Vec<u8>>>;

    /// Converts one object to the stored version.
    fn to_stored(&self, served: Vec<u8>) -> Converting<'_, Vec<u8>>;
}

impl Kind {
    /// True if the webhook must convert `stored` before it is served.
    pub fn is_foreign(&self, stored: &[u8]) -> bool {
        let conversion = self.conversion.as_ref();
        conversion.is_some_and(|conversion| conversion.is_foreign(stored))
    }

    /// Converts an object of this version to `other`, a version of the same kind.
    ///
    /// # Errors
    /// 500 if the conversion fails.
    pub async fn seen_as(&self, object: &dyn AnyObject, other: &Kind) -> Result<Bytes> {
        let encoded = self.rules.encode(object).map_err(ApiError::internal)?;
        let mut stored = Bytes::from(self.to_stored(encoded).await?);
        if let Some(conversion) = &other.conversion
            && other.is_foreign(&stored)
        {
            let served = conversion.to_served(vec![stored.clone()]).await?;
            stored = served.into_iter().next().map_or(stored, Bytes::from);
        }
        Ok(other.rules.present(&stored).unwrap_or(stored))
    }

    /// Converts an encoded object to the stored version.
    ///
    /// # Errors
    /// 500 if the conversion fails.
    pub async fn to_stored(&self, encoded: Vec<u8>) -> Result<Vec<u8>> {
        match &self.conversion {
            Some(conversion) => conversion.to_stored(encoded).await,
            None => Ok(encoded),
        }
    }
}
