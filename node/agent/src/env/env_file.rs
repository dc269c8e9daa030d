//! Variables from files that an init container has written into an `emptyDir` volume (KEP-3721,
//! <https://kubernetes.io/docs/tasks/inject-data-application/define-environment-variable-via-file/>).

use crate::layout::volume_dir;
use cap_std::ambient_authority;
use cap_std::fs::Dir;
use euston_runtime::disk::on_disk;
use k8s_openapi::api::core::v1::{Container, FileKeySelector};
use std::collections::HashMap;
use std::io::{self, ErrorKind, Read};
use std::path::Path;

/// Bytes of one file, as in Kubernetes.
const BYTES_MAX: u64 = 64 << 10;

/// The variables of one file.
type Variables = HashMap<String, String>;

/// A container's environment files, by volume and path. Missing files have no entry.
#[derive(Default)]
pub(crate) struct EnvFiles(HashMap<(String, String), Variables>);

impl EnvFiles {
    pub(crate) fn get(&self, wanted: &FileKeySelector) -> Option<&str> {
        let place = (wanted.volume_name.clone(), wanted.path.clone());
        self.0.get(&place)?.get(&wanted.key).map(String::as_str)
    }
}

/// Reads a container's environment files; most containers have none.
///
/// # Errors
/// A message about the first unreadable file. It never includes the file's contents.
pub(crate) async fn read(pod_dir: &Path, container: &Container) -> Result<EnvFiles, String> {
    let sources = container.env.iter().flatten();
    let wanted: Vec<(String, String)> = sources
        .filter_map(|variable| variable.value_from.as_ref()?.file_key_ref.as_ref())
        .map(|file| (file.volume_name.clone(), file.path.clone()))
        .collect();
    if wanted.is_empty() {
        return Ok(EnvFiles::default());
    }
    let pod_dir = pod_dir.to_owned();
    on_disk(move || read_all(&pod_dir, wanted))
        .await
        .map_err(|error| error.to_string())?
}

fn read_all(pod_dir: &Path, wanted: Vec<(String, String)>) -> Result<EnvFiles, String> {
    let mut files = EnvFiles::default();
    for place in wanted {
        let (volume, path) = &place;
        let fail = |why: String| {
            format!("cannot read variables from the file {path:?} of the volume {volume:?}: {why}")
        };
        if files.0.contains_key(&place) {
            continue;
        }
        let text = read_text(&volume_dir(pod_dir, volume), path);
        if let Some(text) = text.map_err(|error| fail(error.to_string()))? {
            let variables = parse(&text).map_err(fail)?;
            files.0.insert(place, variables);
        }
    }
    Ok(files)
}

/// The file's text, if it is there.
fn read_text(volume: &Path, path: &str) -> io::Result<Option<String>> {
    let mut bytes = Vec::new();
    // Guests may have created symlinks, so paths that leave the volume are rejected.
    let file = Dir::open_ambient_dir(volume, ambient_authority()).and_then(|dir| dir.open(path));
    match file {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        file => file?.take(BYTES_MAX + 1).read_to_end(&mut bytes)?,
    };
    if bytes.len() as u64 > BYTES_MAX {
        let why = format!("it has more than {BYTES_MAX} bytes");
        return Err(io::Error::new(ErrorKind::FileTooLarge, why));
    }
    String::from_utf8(bytes)
        .map(Some)
        .map_err(|_| io::Error::new(ErrorKind::InvalidData, "it is not UTF-8 text"))
}

/// Parses `NAME='value'` lines, a subset of shell syntax. A value is taken literally and may span
/// lines. The last assignment of a name wins.
fn parse(text: &str) -> Result<Variables, String> {
    let mut variables = Variables::new();
    let mut rest = text;
    loop {
        rest = rest.trim_start();
        let at = text.len() - rest.len();
        let wrong = |why: &str| {
            let line = text[..at].matches('\n').count() + 1;
            Err(format!("line {line}: {why}"))
        };
        let (line, next) = rest.split_once('\n').unwrap_or((rest, ""));
        if line.is_empty() {
            return Ok(variables);
        }
        if line.starts_with('#') {
            rest = next;
            continue;
        }
        let Some((name, _)) = line.split_once('=') else {
            return wrong("'=' is missing");
        };
        if name.is_empty() || name.contains(char::is_whitespace) {
            return wrong("a name must directly precede the '='");
        }
        let Some(value) = rest[name.len() + 1..].strip_prefix('\'') else {
            return wrong("the value must directly follow the '=', in single quotes");
        };
        let Some((value, after)) = value.split_once('\'') else {
            return wrong("the value's closing quote is missing");
        };
        let (left, next) = after.split_once('\n').unwrap_or((after, ""));
        let left = left.trim_start();
        if !left.trim_end().is_empty() && !left.starts_with('#') {
            return wrong("nothing but a comment may follow the value");
        }
        variables.insert(name.to_owned(), value.to_owned());
        rest = next;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn lines_are_variables_if_a_shell_takes_them_as_such() {
        for (text, expect) in [
            ("", Ok("")),
            ("A='1'", Ok("A=1")),
            ("\n  # none\n A='b c'  # one\n\tB=''\r\n\n", Ok("A=b c;B=")),
            ("A='1\n#2\n3'\nB='$A \\n'\n", Ok("A=1\n#2\n3;B=$A \\n")),
            ("A='1'\nA='2'", Ok("A=2")),
            ("A='ä=b'", Ok("A=ä=b")),
            ("A='1'\nB", Err("line 2: '=' is missing")),
            ("='1'", Err("line 1: a name must directly precede the '='")),
            (
                "A ='1'",
                Err("line 1: a name must directly precede the '='"),
            ),
            (
                "\n\nA=1",
                Err("line 3: the value must directly follow the '=', in single quotes"),
            ),
            (
                "A= '1'",
                Err("line 1: the value must directly follow the '=', in single quotes"),
            ),
            (
                "A=\"1\"",
                Err("line 1: the value must directly follow the '=', in single quotes"),
            ),
            (
                "A='1\n",
                Err("line 1: the value's closing quote is missing"),
            ),
            (
                "A='1''2'",
                Err("line 1: nothing but a comment may follow the value"),
            ),
        ] {
            let got = parse(text).map(|variables| {
                let mut all: Vec<_> = variables.iter().map(|(k, v)| format!("{k}={v}")).collect();
                all.sort();
                all.join(";")
            });
            assert_eq!(got.as_deref().map_err(String::as_str), expect, "{text:?}");
        }
    }

    #[tokio::test]
    async fn files_are_read_where_they_are_and_nowhere_else() {
        let pod = tempfile::tempdir().unwrap();
        let volume = volume_dir(pod.path(), "v");
        std::fs::create_dir_all(&volume).unwrap();
        std::fs::write(pod.path().join("secret"), "K='no'").unwrap();
        std::fs::write(volume.join("good"), "K='yes'").unwrap();
        std::fs::write(volume.join("large"), vec![b'\n'; 65_537]).unwrap();
        std::os::unix::fs::symlink(pod.path().join("secret"), volume.join("out")).unwrap();
        for (volume, path, key, expect) in [
            ("v", "good", "K", Ok(Some("yes"))),
            ("v", "good", "L", Ok(None)),
            ("v", "none", "K", Ok(None)),
            ("w", "good", "K", Ok(None)),
            ("v", "large", "K", Err("it has more than 65536 bytes")),
            ("v", "out", "K", Err("volume \"v\": ")),
        ] {
            let from = json!({"fileKeyRef": {"volumeName": volume, "path": path, "key": key}});
            let container = json!({"name": "c", "env": [{"name": "A", "valueFrom": from}]});
            let container: Container = serde_json::from_value(container).unwrap();
            let source = container.env.as_ref().unwrap()[0].value_from.as_ref();
            let wanted = source.unwrap().file_key_ref.as_ref().unwrap();
            match (read(pod.path(), &container).await, expect) {
                (Ok(files), Ok(expect)) => assert_eq!(files.get(wanted), expect, "{path}"),
                (Err(why), Err(expect)) => assert!(why.contains(expect), "{path}: {why}"),
                (got, _) => panic!("{path}: {:?}", got.map(|files| files.0)),
            }
        }
    }
}
