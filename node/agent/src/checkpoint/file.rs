//! The checkpoint file: a header, then one line per record. A later record replaces an earlier one with the same key.
//!
//! ```text
//! euston-checkpoint 1 LENGTH HASH     the body's length in 20 digits, and its BLAKE3 hash in hex
//! KIND \t NAMESPACE \t NAME \t JSON     without JSON, a deletion
//! ```
//!
//! An append syncs its records before it updates the header, which lies within one sector. So bytes beyond `LENGTH` are an
//! interrupted write and are ignored, and any difference within it is damage.

use ahash::AHashMap;
use euston_client::ObjectKey;
use euston_platform::replace::replace_file;
use std::fs::{self, File};
use std::io::{self, BufWriter, ErrorKind, Write};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;

const MAGIC: &str = "euston-checkpoint 1 ";
const HEADER_BYTES: usize = MAGIC.len() + 20 + 1 + 64 + 1;
/// The file is rewritten when it has doubled and grown by this much.
const GROWTH_BYTES_MIN: u64 = 256 << 10;

pub(super) struct Record {
    pub(super) kind: &'static str,
    pub(super) key: ObjectKey,
    /// Compact JSON; `None` for a deletion.
    pub(super) value: Option<Vec<u8>>,
}

/// A checkpoint that is open for appending.
pub(super) struct Log {
    file: File,
    hasher: blake3::Hasher,
    /// Of the body when it was created.
    initial_bytes: u64,
}

fn header(hasher: &blake3::Hasher) -> String {
    format!(
        "{MAGIC}{:020} {}\n",
        hasher.count(),
        hasher.finalize().to_hex()
    )
}

impl Log {
    /// Replaces the file atomically. Only its owner can read it, since it holds Secrets.
    pub(super) fn create(path: &Path, records: impl Iterator<Item = Record>) -> io::Result<Self> {
        replace_file(path, &path.with_extension("new"), 0o600, |file| {
            file.write_all(&[b' '; HEADER_BYTES])?;
            let empty = Self {
                file: file.try_clone()?,
                hasher: blake3::Hasher::new(),
                initial_bytes: 0,
            };
            let mut log = empty.append(records)?;
            log.initial_bytes = log.hasher.count();
            Ok(log)
        })
    }

    /// Adds records. After a failure the file is still valid, but cannot be appended to.
    pub(super) fn append(mut self, records: impl Iterator<Item = Record>) -> io::Result<Self> {
        let mut out = BufWriter::with_capacity(64 << 10, &self.file);
        for Record { kind, key, value } in records {
            let mut line = format!("{kind}\t{}\t{}\t", key.namespace, key.name).into_bytes();
            line.append(&mut value.unwrap_or_default());
            line.push(b'\n');
            self.hasher.update(&line);
            out.write_all(&line)?;
        }
        out.flush()?;
        drop(out);
        self.file.sync_data()?;
        self.file.write_all_at(header(&self.hasher).as_bytes(), 0)?;
        Ok(self)
    }

    /// Whether the file is mostly superseded records, or was deleted.
    pub(super) fn needs_rewrite(&self) -> bool {
        self.hasher.count() > 2 * self.initial_bytes + GROWTH_BYTES_MIN
            || !self.file.metadata().is_ok_and(|meta| meta.nlink() > 0)
    }
}

fn damaged(why: &str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, why)
}

/// The verified body; `None` if there is no file.
pub(super) fn read(path: &Path) -> io::Result<Option<Vec<u8>>> {
    match fs::read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        bytes => verify(bytes?).map(Some),
    }
}

fn verify(mut bytes: Vec<u8>) -> io::Result<Vec<u8>> {
    let digits = bytes
        .strip_prefix(MAGIC.as_bytes())
        .and_then(|rest| rest.get(..20));
    let length = digits.and_then(|digits| str::from_utf8(digits).ok()?.parse::<usize>().ok());
    let length = length.ok_or_else(|| damaged("it is damaged, or of an unknown format version"))?;
    let body = bytes
        .get(HEADER_BYTES..)
        .and_then(|rest| rest.get(..length));
    let body = body.ok_or_else(|| damaged("it is damaged: the file is truncated"))?;
    if !bytes.starts_with(header(blake3::Hasher::new().update(body)).as_bytes()) {
        return Err(damaged("it is damaged: the checksum does not match"));
    }
    bytes.truncate(HEADER_BYTES + length);
    bytes.drain(..HEADER_BYTES);
    Ok(bytes)
}

/// The latest JSON of each object, by kind and key.
pub(super) type Latest<'a> = AHashMap<&'a str, AHashMap<ObjectKey, &'a str>>;

pub(super) fn latest(body: &[u8]) -> io::Result<Latest<'_>> {
    let text = str::from_utf8(body).map_err(|_| damaged("a record is not text"))?;
    let mut all = Latest::new();
    for line in text.lines() {
        let fields: Vec<&str> = line.splitn(4, '\t').collect();
        let [kind, namespace, name, json] = fields[..] else {
            return Err(damaged("a record is incomplete"));
        };
        let (of_kind, key) = (
            all.entry(kind).or_default(),
            ObjectKey::new(namespace, name),
        );
        match json {
            "" => of_kind.remove(&key),
            json => of_kind.insert(key, json),
        };
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::rngs::StdRng;
    use rand::{Rng, SeedableRng};
    use std::collections::BTreeMap;

    fn record(name: usize, value: Option<&str>) -> Record {
        Record {
            kind: "Pod",
            key: ObjectKey::new("default", &name.to_string()),
            value: value.map(Vec::from),
        }
    }

    fn contents(body: &[u8]) -> BTreeMap<usize, String> {
        let pods = latest(body).unwrap().remove("Pod").unwrap_or_default();
        let pods = pods.into_iter();
        pods.map(|(key, json)| (key.name.parse().unwrap(), json.to_owned()))
            .collect()
    }

    #[test]
    fn any_history_reads_back_and_any_damage_is_detected() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("checkpoint");
        assert!(read(&path).unwrap().is_none());
        for seed in 0..4 {
            let mut random = StdRng::seed_from_u64(seed);
            let mut log = Log::create(&path, [record(0, Some("0"))].into_iter()).unwrap();
            let mut model = BTreeMap::from([(0, "0".to_owned())]);
            for step in 0..12 {
                let name = random.random_range(0..5);
                let value = random.random_ratio(2, 3).then(|| step.to_string());
                log = log
                    .append([record(name, value.as_deref())].into_iter())
                    .unwrap();
                model.remove(&name);
                model.extend(value.map(|value| (name, value)));
                assert_eq!(
                    contents(&read(&path).unwrap().unwrap()),
                    model,
                    "seed {seed}"
                );
            }
            assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, 0o600);
            let bytes = fs::read(&path).unwrap();
            let torn = [&bytes[..], b"Pod\tdefault\t9\t{\"meta"].concat();
            assert_eq!(contents(&verify(torn).unwrap()), model, "seed {seed}");
            for at in 0..bytes.len() {
                assert!(
                    verify(bytes[..at].to_vec()).is_err(),
                    "seed {seed}, cut at {at}"
                );
                let mut changed = bytes.clone();
                changed[at] ^= random.random_range(1..=u8::MAX);
                // Records with a valid checksum may be anything too.
                let _ = latest(changed.get(HEADER_BYTES..).unwrap());
                assert!(verify(changed).is_err(), "seed {seed}, byte {at}");
            }
        }
    }

    #[test]
    fn a_change_among_ten_thousand_pods_writes_one_record() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("checkpoint");
        let json = "1".repeat(100);
        let pods = || (0..10_000).map(|name| record(name, Some(&json)));
        let size = || fs::metadata(&path).unwrap().len();
        let mut log = Log::create(&path, pods()).unwrap();
        let before = size();
        log = log.append(pods().take(1)).unwrap();
        assert!(size() - before < 150 && !log.needs_rewrite());
        log = log.append(pods().chain(pods())).unwrap();
        assert!(log.needs_rewrite(), "the file grows without bound");
    }
}
