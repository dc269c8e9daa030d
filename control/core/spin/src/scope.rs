//! Whether an application's key-value buckets are its own or those of its namespace.

use std::str::FromStr;

/// The annotation with a workload's [`BucketScope`].
pub const SCOPE_ANNOTATION: &str = "euston.dev/keyvalue-scope";
/// The pod annotation with the application for [`own_bucket`]. A guest gets that bucket if its pod declares it.
pub const PREFIX_ANNOTATION: &str = "euston.dev/keyvalue-prefix";

/// The applications that share a bucket by opening the same name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BucketScope {
    /// None but this one.
    Application,
    /// All in the namespace that have this scope, which is the default.
    Namespace,
}

impl BucketScope {
    /// The value of the annotation.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Application => "application",
            Self::Namespace => "namespace",
        }
    }
}

impl FromStr for BucketScope {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut all = [Self::Application, Self::Namespace].into_iter();
        let found = all.find(|scope| scope.as_str() == text);
        found.ok_or("expected application or namespace")
    }
}

/// The bucket that an application with its own buckets gets for a name. Stored data depends on this mapping.
pub fn own_bucket(application: &str, bucket: &str) -> String {
    format!("{application}.{bucket}")
}
