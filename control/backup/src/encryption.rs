//! Archives in the age format, <https://age-encryption.org/v1>.

use std::io::{self, Read, Write};
use std::path::Path;
use std::str::FromStr;
use std::sync::{Arc, mpsc};

use age::armor::ArmoredReader;
use age::stream::StreamWriter;
use age::{DecryptError, Decryptor, IdentityFile};
use anyhow::{Context, bail, ensure};
use euston_machine::text_file;

const MAGIC: &[u8] = b"age-encryption.org/";
/// The start of the output of `age --armor`.
const ARMOR: &[u8] = b"-----BEGIN AGE ENCRYPTED FILE-----";
/// The end of an encrypted archive's generated name.
pub(crate) const SUFFIX: &str = ".age";

/// Whether a file that starts with these bytes is in the age format.
pub(crate) fn is_encrypted(start: &[u8]) -> bool {
    start.starts_with(MAGIC) || start.starts_with(ARMOR)
}

/// A public key.
#[derive(Clone)]
pub struct Recipient(Arc<dyn age::Recipient + Send + Sync>);

impl std::fmt::Debug for Recipient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Recipient")
    }
}

impl FromStr for Recipient {
    type Err = &'static str;

    #[allow(deprecated)] // X25519 is what `age-keygen` generates by default
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let text = text.trim();
        let classic = age::x25519::Recipient::from_str(text).map(|key| Self(Arc::new(key)));
        let parsed =
            classic.or_else(|_| age::pq::Recipient::from_str(text).map(|key| Self(Arc::new(key))));
        parsed.map_err(|_| "expected a public key from `age-keygen`, which starts with age1")
    }
}

/// Encrypts a stream one chunk at a time.
pub(crate) struct Encryptor {
    writer: StreamWriter<Output>,
    /// Emptied by every call.
    output: mpsc::Receiver<Vec<u8>>,
}

struct Output(mpsc::Sender<Vec<u8>>);

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.send(bytes.to_vec()).map_err(io::Error::other)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Encryptor {
    /// `None` without recipients.
    pub(crate) fn new(recipients: &[Recipient]) -> anyhow::Result<Option<Self>> {
        if recipients.is_empty() {
            return Ok(None);
        }
        let keys = recipients.iter().map(|one| &*one.0 as &dyn age::Recipient);
        let header = age::Encryptor::with_recipients(keys)
            .context("cannot use these age recipients together")?;
        let (sender, output) = mpsc::channel();
        let writer = header.wrap_output(Output(sender))?;
        Ok(Some(Self { writer, output }))
    }

    pub(crate) fn update(&mut self, plain: &[u8]) -> io::Result<Vec<u8>> {
        self.writer.write_all(plain)?;
        Ok(Vec::from_iter(self.output.try_iter()).concat())
    }

    pub(crate) fn finish(self) -> io::Result<Vec<u8>> {
        self.writer.finish()?;
        Ok(Vec::from_iter(self.output.try_iter()).concat())
    }
}

/// The private keys with which archives are read. There may be none.
#[derive(Clone, Default)]
pub struct Identities(Arc<Vec<Box<dyn age::Identity + Send + Sync>>>);

impl Identities {
    /// Reads a file that `age-keygen` wrote.
    pub fn read(path: Option<&Path>) -> anyhow::Result<Self> {
        let Some(path) = path else {
            return Ok(Self::default());
        };
        Self::parse(&text_file::read(path)?).with_context(|| {
            format!(
                "{} is not an unencrypted key file from `age-keygen`",
                path.display()
            )
        })
    }

    fn parse(text: &str) -> anyhow::Result<Self> {
        let text = Vec::from_iter(text.lines().map(str::trim)).join("\n");
        let keys = IdentityFile::from_buffer(text.as_bytes())?.into_identities()?;
        ensure!(!keys.is_empty(), "it has no key");
        Ok(Self(Arc::new(keys)))
    }

    /// The plain text of an archive, and whether it is encrypted.
    pub(crate) fn open<'a>(
        &self,
        mut input: impl Read + 'a,
    ) -> anyhow::Result<(Box<dyn Read + 'a>, bool)> {
        let mut start = Vec::new();
        input
            .by_ref()
            .take(ARMOR.len() as u64)
            .read_to_end(&mut start)?;
        let is_encrypted = is_encrypted(&start);
        let input: Box<dyn Read> = Box::new(io::Cursor::new(start).chain(input));
        if !is_encrypted {
            return Ok((input, false));
        }
        ensure!(
            !self.0.is_empty(),
            "it is encrypted; give the file with its private key as --age-identity"
        );
        let keys = self.0.iter().map(|key| &**key as &dyn age::Identity);
        match Decryptor::new_buffered(ArmoredReader::new(input))
            .and_then(|header| header.decrypt(keys))
        {
            Ok(plain) => Ok((Box::new(plain), true)),
            Err(DecryptError::NoMatchingKeys) => {
                bail!("it is encrypted to another key than that of --age-identity")
            }
            Err(error) => bail!("its age header is damaged: {error}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use age::secrecy::ExposeSecret;

    use super::*;

    fn pair() -> (Recipient, Identities) {
        let key = age::pq::Identity::generate();
        let file = format!("# a comment\r\n{} \r\n", key.to_string().expose_secret());
        (
            key.to_public().to_string().parse().unwrap(),
            Identities::parse(&file).unwrap(),
        )
    }

    fn decrypt(keys: &Identities, input: &[u8]) -> anyhow::Result<Vec<u8>> {
        let mut plain = Vec::new();
        keys.open(input)?.0.read_to_end(&mut plain)?;
        Ok(plain)
    }

    #[test]
    fn only_a_recipient_reads_an_archive_and_only_a_whole_one() {
        let [first, second, other] = [(); 3].map(|()| pair());
        let plain = b"a row".repeat(14_000);
        let mut encryptor = Encryptor::new(&[first.0, second.0]).unwrap().unwrap();
        let mut file = Vec::from_iter(
            plain
                .chunks(9_999)
                .flat_map(|chunk| encryptor.update(chunk).unwrap()),
        );
        assert!(decrypt(&first.1, &file).is_err());
        file.extend(encryptor.finish().unwrap());
        assert!(!file.windows(5).any(|part| part == b"a row"));
        for (keys, input) in [(&first.1, &file), (&second.1, &file), (&other.1, &plain)] {
            assert!(decrypt(keys, input).unwrap() == plain);
        }
        for (keys, why) in [
            (other.1, "another key"),
            (Identities::default(), "it is encrypted;"),
        ] {
            let error = decrypt(&keys, &file).unwrap_err().to_string();
            assert!(error.contains(why), "{error}");
        }
    }
}
