//! The `Database` kind, and which databases a pod's annotations name.

use std::collections::BTreeMap;
use std::fmt::{self, Write as _};

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

/// The API group of `Database`.
pub const GROUP: &str = "data.euston.dev";
/// Its version.
pub const VERSION: &str = "v1";
/// Its resource.
pub const DATABASES: &str = "databases";
/// The subresource that authorizes access to a database's content.
pub const DATA: &str = "data";
/// The ResourceQuota entry for the bytes of a namespace's databases and blobs.
pub const QUOTA_BYTES: &str = "data.euston.dev/bytes";

/// On a pod: the application to which its replicated databases belong. Without it, they are files of the pod.
pub const APPLICATION_ANNOTATION: &str = "euston.dev/replicated-data";
/// On a pod: `LABEL=DATABASE,...`, for labels that use another database than the application's own.
pub const SHARED_ANNOTATION: &str = "euston.dev/databases";
/// On a pod or SpinApp: `true` keeps databases and blobs in files of each pod.
pub const LOCAL_ANNOTATION: &str = "euston.dev/local-data";
/// The label of `wasi:blobstore` in [`SHARED_ANNOTATION`].
pub const BLOBSTORE_LABEL: &str = "wasi:blobstore";

/// What follows the application in the name of its blob store. Names of SQLite databases have one dot, so none collides.
const BLOBSTORE_SUFFIX: &str = "wasi.blobstore";
const LABEL_BYTES_MAX: usize = 63;
const NAME_BYTES_MAX: usize = 253;
const HASH_BYTES: usize = 5;

/// What a database holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kind {
    /// A SQLite database.
    #[default]
    SQLite,
    /// Containers and objects of `wasi:blobstore`.
    Blobs,
}

/// A database's namespace and name, both valid.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Name {
    namespace: String,
    name: String,
}

/// A name or annotation that is not valid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidName(String);

impl Name {
    /// # Errors
    /// If the namespace is no DNS label, or the name no DNS subdomain.
    pub fn new(namespace: &str, name: &str) -> Result<Self, InvalidName> {
        if !is_dns_label(namespace) {
            return Err(InvalidName(format!("invalid namespace {namespace:?}")));
        }
        check_name(name)?;
        Ok(Self {
            namespace: namespace.to_owned(),
            name: name.to_owned(),
        })
    }

    /// The namespace.
    pub fn namespace(&self) -> &str {
        &self.namespace
    }

    /// The name within the namespace.
    pub fn name(&self) -> &str {
        &self.name
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name)
    }
}

/// The replicated databases that a pod may use, all in its namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bindings {
    application: String,
    shared: BTreeMap<String, String>,
}

impl Bindings {
    /// Reads a pod's annotations. `None` if its data is not replicated.
    ///
    /// # Errors
    /// If an annotation is invalid, or would have no effect.
    pub fn of(annotations: &BTreeMap<String, String>) -> Result<Option<Self>, InvalidName> {
        let invalid = |key: &str, why: &str| Err(InvalidName(format!("annotation {key}: {why}")));
        let get = |key| annotations.get(key).map(String::as_str);
        let is_local = match get(LOCAL_ANNOTATION) {
            None | Some("false") => false,
            Some("true") => true,
            Some(_) => return invalid(LOCAL_ANNOTATION, "must be \"true\" or \"false\""),
        };
        let Some(application) = get(APPLICATION_ANNOTATION).filter(|_| !is_local) else {
            if get(SHARED_ANNOTATION).is_none() {
                return Ok(None);
            }
            let why = format!("needs {APPLICATION_ANNOTATION}, and excludes {LOCAL_ANNOTATION}");
            return invalid(SHARED_ANNOTATION, &why);
        };
        if let Err(error) = check_name(application) {
            return invalid(APPLICATION_ANNOTATION, &error.0);
        }
        let mut shared = BTreeMap::new();
        for pair in get(SHARED_ANNOTATION).iter().flat_map(|all| all.split(',')) {
            let parts = pair.split_once('=');
            let parts = parts.map(|(label, name)| (label.trim(), name.trim()));
            let Some((label, name)) = parts.filter(|(label, _)| !label.is_empty()) else {
                let why = format!("{pair:?} is not LABEL=DATABASE");
                return invalid(SHARED_ANNOTATION, &why);
            };
            if let Err(error) = check_name(name) {
                return invalid(SHARED_ANNOTATION, &error.0);
            }
            if shared.insert(label.to_owned(), name.to_owned()).is_some() {
                return invalid(SHARED_ANNOTATION, &format!("{label:?} is listed twice"));
            }
        }
        Ok(Some(Self {
            application: dns_label(application),
            shared,
        }))
    }

    /// The name of the SQLite database with this label: `APPLICATION.LABEL` unless it is shared.
    pub fn sqlite(&self, label: &str) -> String {
        let own = || format!("{}.{}", self.application, dns_label(label));
        self.shared.get(label).cloned().unwrap_or_else(own)
    }

    /// The name of the blob store.
    pub fn blobstore(&self) -> String {
        let own = || format!("{}.{BLOBSTORE_SUFFIX}", self.application);
        let shared = self.shared.get(BLOBSTORE_LABEL);
        shared.cloned().unwrap_or_else(own)
    }

    /// The first part of the names of the application's own databases.
    pub fn application(&self) -> &str {
        &self.application
    }

    /// The names in [`SHARED_ANNOTATION`].
    pub fn shared(&self) -> impl Iterator<Item = &str> {
        self.shared.values().map(String::as_str)
    }

    /// The labels of the SQLite databases in [`SHARED_ANNOTATION`].
    pub fn sqlite_labels(&self) -> impl Iterator<Item = &str> {
        self.shared
            .keys()
            .map(String::as_str)
            .filter(|label| *label != BLOBSTORE_LABEL)
    }

    /// Whether the pod may use the database `name` of its namespace.
    pub fn allows(&self, name: &str) -> bool {
        application_of(name) == Some(&self.application) || self.shared().any(|known| known == name)
    }
}

/// The application to which a database belongs by its name.
pub fn application_of(name: &str) -> Option<&str> {
    name.split_once('.').map(|(application, _)| application)
}

/// Whether a Node with this `kubeletVersion` runs a release of Euston without replicated data.
pub fn is_outdated_node(kubelet_version: &str) -> bool {
    let version = kubelet_version.split_once("+euston-");
    version.is_some_and(|(_, version)| version.starts_with("0.1."))
}

fn check_name(name: &str) -> Result<(), InvalidName> {
    if name.len() <= NAME_BYTES_MAX && name.split('.').all(is_name_part) {
        return Ok(());
    }
    Err(InvalidName(format!(
        "invalid name {name:?}: use up to {NAME_BYTES_MAX} lower-case letters, digits, '-' and '.'"
    )))
}

fn is_dns_label(text: &str) -> bool {
    text.len() <= LABEL_BYTES_MAX && is_name_part(text)
}

fn is_name_part(text: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    !text.is_empty() && text.chars().all(is_allowed) && text.trim_matches('-') == text
}

/// `text` if it is a DNS label, else a readable form with a hash. Stored names depend on this function.
fn dns_label(text: &str) -> String {
    if is_dns_label(text) {
        return text.to_owned();
    }
    let readable = text.chars().map(|c| match c.is_ascii_alphanumeric() {
        true => c.to_ascii_lowercase(),
        false => '-',
    });
    let readable: String = readable
        .take(LABEL_BYTES_MAX - 2 * HASH_BYTES - 1)
        .collect();
    let mut label = format!("{readable}-").trim_start_matches('-').to_owned();
    for byte in &Sha256::digest(text)[..HASH_BYTES] {
        // Writing to a string cannot fail.
        let _ = write!(label, "{byte:02x}");
    }
    label
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bindings(pairs: &[(&str, &str)]) -> Result<Option<Bindings>, InvalidName> {
        let pairs = pairs.iter().map(|(k, v)| (k.to_string(), v.to_string()));
        Bindings::of(&pairs.collect())
    }

    #[test]
    fn labels_map_to_distinct_valid_names_of_the_application() {
        let shop = bindings(&[(APPLICATION_ANNOTATION, "shop")]);
        let shop = shop.unwrap().unwrap();
        assert_eq!(shop.sqlite("default"), "shop.default");
        let long = "x".repeat(300);
        let labels = ["a-b", "a_b", "A-b", "a.b", "_", "", "wasi.blobstore", &long];
        let mut names: Vec<_> = labels.iter().map(|label| shop.sqlite(label)).collect();
        names.push(shop.blobstore());
        for name in &names {
            assert!(Name::new("team", name).is_ok(), "{name}");
            assert!(shop.allows(name), "{name}");
            assert_eq!(names.iter().filter(|other| *other == name).count(), 1);
        }
        assert!(!shop.allows("shop") && !shop.allows("shopping.default"));
    }

    #[test]
    fn a_shared_database_is_named_by_its_label() {
        let shared = (
            SHARED_ANNOTATION,
            "orders=shop.default, wasi:blobstore=media",
        );
        let report = bindings(&[(APPLICATION_ANNOTATION, "report"), shared]);
        let report = report.unwrap().unwrap();
        assert_eq!(report.sqlite("orders"), "shop.default");
        assert_eq!(report.blobstore(), "media");
        assert!(report.allows("shop.default") && !report.allows("shop.other"));
    }

    #[test]
    fn invalid_and_ineffective_annotations_are_errors() {
        let (on, local) = ((APPLICATION_ANNOTATION, "a"), (LOCAL_ANNOTATION, "true"));
        assert_eq!(bindings(&[]), Ok(None));
        assert_eq!(bindings(&[on, local]), Ok(None));
        for pairs in [
            &[(APPLICATION_ANNOTATION, "")][..],
            &[(LOCAL_ANNOTATION, "yes")],
            &[(SHARED_ANNOTATION, "a=b")],
            &[on, local, (SHARED_ANNOTATION, "a=b")],
            &[on, (SHARED_ANNOTATION, "a")],
            &[on, (SHARED_ANNOTATION, "a=other/b")],
            &[on, (SHARED_ANNOTATION, "a=b,a=c")],
        ] {
            assert!(bindings(pairs).is_err(), "{pairs:?}");
        }
    }
}
