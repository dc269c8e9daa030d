//! `/.euston/image.json`: which directories of an image all containers share, and which one the node serves.
//!
//! It is a file and not a label, so that it also applies to an image that an earlier release has unpacked.

use std::io::{self, Read};
use std::path::{Component, Path, PathBuf};

use serde::{Deserialize, Serialize};

/// In the image's root. Guests do not see it.
pub const RESERVED_DIRECTORY: &str = ".euston";
/// The files that the node serves.
pub const SITE_DIRECTORY: &str = ".euston/static";
pub(crate) const FILE: &str = ".euston/image.json";
/// Each is opened for every new sandbox.
pub const READ_ONLY_MAX: usize = 32;
const FILE_BYTES_MAX: u64 = 128 << 10;

/// The content of the file. [`FileRoles`] cannot grow.
#[derive(Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct RolesFile {
    #[serde(flatten)]
    pub(crate) roles: FileRoles,
    /// The path by which command lines name the Wasm layer. It is not a file, because each container would get a copy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) program: Option<String>,
}

/// The roles of the directories.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct FileRoles {
    /// Absolute paths of directories that are mounted read-only instead of being copied.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub read_only: Vec<String>,
    /// Set if the node serves [`SITE_DIRECTORY`].
    #[serde(rename = "static", skip_serializing_if = "Option::is_none")]
    pub site: Option<SiteSettings>,
}

/// How the node serves a static site.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SiteSettings {
    /// The file for pages that do not exist, relative to the site.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fallback: Option<String>,
}

impl RolesFile {
    pub(crate) fn parse(json: &[u8]) -> Result<Self, String> {
        // `flatten` would accept unknown fields.
        let decode = || -> serde_json::Result<(FileRoles, Option<String>)> {
            let mut fields: serde_json::Map<_, _> = serde_json::from_slice(json)?;
            let program = serde_json::from_value(fields.remove("program").unwrap_or_default())?;
            Ok((serde_json::from_value(fields.into())?, program))
        };
        let (roles, program) = decode().map_err(|error| error.to_string())?;
        if roles.read_only.len() > READ_ONLY_MAX {
            return Err(format!("readOnly has more than {READ_ONLY_MAX} entries"));
        }
        match roles.read_only.iter().find(|path| inner(path).is_none()) {
            Some(path) => Err(format!("readOnly: {path:?} is not a directory below /")),
            None => Ok(Self { roles, program }),
        }
    }

    /// Reads the file of an unpacked file system, if it has one. `root` must be canonical.
    pub(crate) fn read(root: &Path) -> io::Result<Self> {
        // A link could lead anywhere in the image.
        let direct = |inner: &Path| {
            let path = root.join(inner);
            path.canonicalize().ok().filter(|real| *real == path)
        };
        let Some(file) = direct(Path::new(FILE)) else {
            return Ok(Self::default());
        };
        let invalid = |why| io::Error::new(io::ErrorKind::InvalidData, format!("/{FILE}: {why}"));
        let mut json = Vec::new();
        (std::fs::File::open(file)?.take(FILE_BYTES_MAX)).read_to_end(&mut json)?;
        let Self { roles, program } = Self::parse(&json).map_err(invalid)?;
        let shared = roles.read_only.iter().filter_map(|path| inner(path));
        let site = roles.site.as_ref().map(|_| SITE_DIRECTORY.into());
        let is_missing = |dir: &PathBuf| !direct(dir).is_some_and(|dir| dir.is_dir());
        match shared.chain(site).find(is_missing) {
            Some(dir) => Err(invalid(format!("/{} is not a directory", dir.display()))),
            None => Ok(Self { roles, program }),
        }
    }
}

/// The path relative to the root; `None` unless it is absolute, in its shortest form, and visible to guests.
fn inner(path: &str) -> Option<PathBuf> {
    let names = path.strip_prefix('/')?;
    let is_plain = |name| {
        matches!(
            Path::new(name).components().next(),
            Some(Component::Normal(_))
        )
    };
    let inner = Path::new(names);
    (names.split('/').all(is_plain) && !inner.starts_with(RESERVED_DIRECTORY)).then(|| inner.into())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn only_real_directories_of_the_image_can_be_shared() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().canonicalize().unwrap();
        assert_eq!(RolesFile::read(&root).unwrap(), RolesFile::default());
        fs::create_dir_all(root.join("usr/lib")).unwrap();
        fs::create_dir(root.join(RESERVED_DIRECTORY)).unwrap();
        std::os::unix::fs::symlink("..", root.join("up")).unwrap();
        let read = |json: &str| {
            fs::write(root.join(FILE), json).unwrap();
            RolesFile::read(&root)
                .map(|file| file.roles)
                .map_err(|error| error.to_string())
        };
        let roles = read(r#"{"readOnly": ["/usr/lib"]}"#).unwrap();
        assert_eq!(roles.read_only, ["/usr/lib"]);
        for path in [
            "usr",
            "/",
            "/..",
            "/usr/../..",
            "/usr/",
            "/up",
            "/none",
            "/.euston",
        ] {
            let error = read(&format!(r#"{{"readOnly": ["{path}"]}}"#)).unwrap_err();
            assert!(error.contains("is not a directory"), "{path}: {error}");
        }
        assert!(
            read(r#"{"static": {}}"#)
                .unwrap_err()
                .contains(SITE_DIRECTORY)
        );
        assert!(
            read(r#"{"readonly": []}"#)
                .unwrap_err()
                .contains("unknown field")
        );
    }
}
