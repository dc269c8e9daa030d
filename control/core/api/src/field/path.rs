//! Field paths.
//!
//! Validation builds a path for every field, but they are read only on errors. A path is therefore
//! stored inline without allocation, unless it is unusually long.

use std::fmt::{self, Write};

/// The inline capacity in bytes, enough for the deepest fields of a Deployment with short names.
const SHORT_MAX: usize = 103;

/// A path to a field, such as `spec.containers[0].name` or `metadata.labels[app]`.
#[derive(Clone)]
pub struct Path(Text);

#[derive(Clone)]
enum Text {
    Short { length: u8, bytes: [u8; SHORT_MAX] },
    Long(String),
}

impl Path {
    /// A path that starts at `name`.
    pub fn new(name: &str) -> Self {
        let mut path = Self::default();
        path.push(name);
        path
    }

    /// The field `name` of the struct at this path.
    #[must_use]
    pub fn child(&self, name: &str) -> Self {
        let mut path = self.clone();
        if !path.as_bytes().is_empty() {
            path.push(".");
        }
        path.push(name);
        path
    }

    /// The element `index` of the list at this path.
    #[must_use]
    pub fn index(&self, index: usize) -> Self {
        let mut path = self.clone();
        // Writing to memory cannot fail.
        let _ = write!(path, "[{index}]");
        path
    }

    /// The entry `key` of the map at this path.
    #[must_use]
    pub fn key(&self, key: &str) -> Self {
        let mut path = self.clone();
        path.push("[");
        path.push(key);
        path.push("]");
        path
    }

    fn push(&mut self, more: &str) {
        match &mut self.0 {
            Text::Short { length, bytes } => {
                let begin = usize::from(*length);
                let end = begin + more.len();
                if let (Some(place), Ok(end)) = (bytes.get_mut(begin..end), u8::try_from(end)) {
                    place.copy_from_slice(more.as_bytes());
                    *length = end;
                } else {
                    self.0 = Text::Long(format!("{}{more}", self.as_str()));
                }
            }
            Text::Long(text) => text.push_str(more),
        }
    }

    fn as_bytes(&self) -> &[u8] {
        match &self.0 {
            Text::Short { length, bytes } => &bytes[..usize::from(*length)],
            Text::Long(text) => text.as_bytes(),
        }
    }

    fn as_str(&self) -> &str {
        // The bytes are a concatenation of strings, so they are valid UTF-8.
        std::str::from_utf8(self.as_bytes()).unwrap_or_default()
    }
}

impl Default for Path {
    fn default() -> Self {
        Path(Text::Short {
            length: 0,
            bytes: [0; SHORT_MAX],
        })
    }
}

impl PartialEq for Path {
    fn eq(&self, other: &Self) -> bool {
        self.as_bytes() == other.as_bytes()
    }
}

impl Eq for Path {}

impl Write for Path {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        self.push(text);
        Ok(())
    }
}

impl fmt::Debug for Path {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Path").field(&self.as_str()).finish()
    }
}

impl fmt::Display for Path {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = self.as_str();
        f.write_str(if text.is_empty() { "<nil>" } else { text })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_read_as_kubernetes_writes_them() {
        let check = |path: Path, expect: &str| assert_eq!(path.to_string(), expect);
        check(Path::default(), "<nil>");
        check(Path::default().child("spec"), "spec");
        let containers = Path::new("spec").child("containers");
        check(
            containers.index(12).child("name"),
            "spec.containers[12].name",
        );
        check(
            Path::new("metadata").child("labels").key("é"),
            "metadata.labels[é]",
        );
        assert_eq!(format!("{containers:?}"), r#"Path("spec.containers")"#);
    }

    #[test]
    fn a_long_path_is_like_a_short_one() {
        for length in [SHORT_MAX - 3, SHORT_MAX - 2, SHORT_MAX - 1, SHORT_MAX, 300] {
            let name = "é".repeat(length / 2) + &"x".repeat(length % 2);
            let path = Path::new(&name);
            assert_eq!(path.to_string(), name);
            assert_eq!(path.child("y").to_string(), format!("{name}.y"));
            assert_eq!(path.index(7).child("z").to_string(), format!("{name}[7].z"));
            assert_eq!(path.child("y"), Path::new(&format!("{name}.y")));
        }
    }
}
