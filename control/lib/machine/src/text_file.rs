//! Reads the files that users give to the CLI. Each has a size limit, and text is decoded by [`decode`].

use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::path::Path;

pub use euston_types::text::{TextError as Problem, decode};

/// The usual limit. It keeps a wrong path, such as that of a device or an archive, from exhausting memory.
pub const BYTES_MAX: u64 = 1 << 20;

/// A file cannot be read. The message is complete.
#[derive(Debug, thiserror::Error)]
#[error("cannot read {name}: {cause}")]
pub struct Error {
    name: String,
    pub cause: Cause,
}

#[derive(Debug, thiserror::Error)]
pub enum Cause {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("it is larger than {}", limit(*.0))]
    TooLarge(u64),
    #[error(transparent)]
    NotText(#[from] Problem),
}

fn limit(bytes: u64) -> String {
    match bytes % (1 << 20) {
        0 => format!("{} MiB", bytes >> 20),
        _ => format!("{bytes} bytes"),
    }
}

fn error(name: impl ToString, cause: impl Into<Cause>) -> Error {
    Error {
        name: name.to_string(),
        cause: cause.into(),
    }
}

/// Reads text of up to [`BYTES_MAX`].
pub fn read(path: &Path) -> Result<String, Error> {
    read_up_to(path, BYTES_MAX)
}

pub fn read_up_to(path: &Path, bytes_max: u64) -> Result<String, Error> {
    decode(&bytes(path, bytes_max)?).map_err(|problem| error(path.display(), problem))
}

/// As [`read`]; `None` if the file does not exist.
pub fn read_optional(path: &Path) -> Result<Option<String>, Error> {
    match read(path) {
        Err(error) if matches!(&error.cause, Cause::Io(e) if e.kind() == ErrorKind::NotFound) => {
            Ok(None)
        }
        read => read.map(Some),
    }
}

/// Reads text from a stream. `name` is for messages.
pub fn read_from(reader: impl Read, name: &str, bytes_max: u64) -> Result<String, Error> {
    decode(&bytes_from(reader, name, bytes_max)?).map_err(|problem| error(name, problem))
}

/// Reads a file unchanged.
pub fn bytes(path: &Path, bytes_max: u64) -> Result<Vec<u8>, Error> {
    let name = path.display().to_string();
    let file = File::open(path).map_err(|cause| error(&name, cause))?;
    bytes_from(file, &name, bytes_max)
}

/// Reads a stream unchanged.
pub fn bytes_from(reader: impl Read, name: &str, bytes_max: u64) -> Result<Vec<u8>, Error> {
    let mut bytes = Vec::new();
    let read = reader.take(bytes_max + 1).read_to_end(&mut bytes);
    if read.map_err(|cause| error(name, cause))? as u64 > bytes_max {
        return Err(error(name, Cause::TooLarge(bytes_max)));
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_decoded_or_named_in_the_error() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        assert_eq!(read_optional(&path).unwrap(), None);
        std::fs::write(&path, b"\xff\xfea\0\r\0\n\0").unwrap();
        assert_eq!(read_optional(&path).unwrap().unwrap(), "a\n");
        assert_eq!(bytes(&path, 8).unwrap().len(), 8);
        let too_large = format!("cannot read {}: it is larger than 7 bytes", path.display());
        assert_eq!(read_up_to(&path, 7).unwrap_err().to_string(), too_large);
        assert!(read_optional(dir.path()).is_err());
    }

    #[test]
    fn an_endless_stream_ends_at_the_limit() {
        let error = read_from(io::repeat(b'a'), "standard input", BYTES_MAX).unwrap_err();
        let expect = "cannot read standard input: it is larger than 1 MiB";
        assert_eq!(error.to_string(), expect);
    }
}
