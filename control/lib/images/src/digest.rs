//! Content digests, with the two algorithms that the OCI image specification registers.

use std::fmt;
use std::io;
use std::str::FromStr;

use ring::digest::{Context, SHA256, SHA512};

/// The hash function of a [`Digest`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Algorithm {
    /// The default.
    Sha256,
    /// Used only where a client asks for it. Version 0.1.0 cannot read it.
    Sha512,
}

impl Algorithm {
    /// Every algorithm.
    pub const ALL: [Self; 2] = [Self::Sha256, Self::Sha512];

    /// The part of a digest before the colon.
    pub fn name(self) -> &'static str {
        match self {
            Self::Sha256 => "sha256",
            Self::Sha512 => "sha512",
        }
    }

    /// The number of digits after the colon.
    pub fn hex_digits(self) -> usize {
        match self {
            Self::Sha256 => 64,
            Self::Sha512 => 128,
        }
    }

    /// The digest of `bytes`.
    pub fn digest(self, bytes: &[u8]) -> Digest {
        let mut hasher = Hasher::new(self);
        hasher.update(bytes);
        hasher.finish()
    }
}

/// Computes a [`Digest`] incrementally.
// On processors without SHA instructions, ring is twice as fast as the crate sha2.
#[derive(Clone)]
pub struct Hasher(Algorithm, Context);

impl Hasher {
    /// A hasher that has seen no bytes.
    pub fn new(algorithm: Algorithm) -> Self {
        let function = match algorithm {
            Algorithm::Sha256 => &SHA256,
            Algorithm::Sha512 => &SHA512,
        };
        Self(algorithm, Context::new(function))
    }

    /// Adds bytes.
    pub fn update(&mut self, bytes: &[u8]) {
        self.1.update(bytes);
    }

    /// The digest of all bytes that were added.
    pub fn finish(self) -> Digest {
        let hash = self.1.finish();
        let byte = |index: usize| hash.as_ref()[index];
        Digest(match self.0 {
            Algorithm::Sha256 => Value::Sha256(std::array::from_fn(byte)),
            Algorithm::Sha512 => Value::Sha512(std::array::from_fn(byte)),
        })
    }
}

impl fmt::Debug for Hasher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Hasher").field(&self.0).finish()
    }
}

impl io::Write for Hasher {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.update(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A digest as OCI writes it: `sha256:` and 64 lower-case hexadecimal digits, or `sha512:` and 128.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Digest(Value);

#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
enum Value {
    Sha256([u8; 32]),
    Sha512([u8; 64]),
}

impl Digest {
    /// The SHA-256 digest of `bytes`.
    pub fn of(bytes: &[u8]) -> Self {
        Algorithm::Sha256.digest(bytes)
    }

    /// The digest whose hexadecimal part is `hex`. Its length selects the algorithm.
    pub(crate) fn from_hex(hex: &str) -> Option<Self> {
        fn decode<const N: usize>(hex: &str) -> Option<[u8; N]> {
            let mut bytes = [0; N];
            hex::decode_to_slice(hex, &mut bytes).ok().map(|()| bytes)
        }
        let value = (decode(hex).map(Value::Sha256)).or_else(|| decode(hex).map(Value::Sha512))?;
        // The OCI image specification forbids upper case.
        (!hex.bytes().any(|digit| digit.is_ascii_uppercase())).then_some(Self(value))
    }

    /// Its hash function.
    pub fn algorithm(&self) -> Algorithm {
        match self.0 {
            Value::Sha256(_) => Algorithm::Sha256,
            Value::Sha512(_) => Algorithm::Sha512,
        }
    }

    /// The hexadecimal part.
    pub fn hex(&self) -> String {
        match &self.0 {
            Value::Sha256(bytes) => hex::encode(bytes),
            Value::Sha512(bytes) => hex::encode(bytes),
        }
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.algorithm().name(), self.hex())
    }
}

impl fmt::Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A text that is not a digest.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0:?} is not a digest: sha256: and 64 lower-case hexadecimal digits are expected, or sha512: and 128"
)]
pub struct DigestError(String);

impl FromStr for Digest {
    type Err = DigestError;

    fn from_str(text: &str) -> Result<Self, DigestError> {
        let digest = text.split_once(':').and_then(|(name, hex)| {
            Self::from_hex(hex).filter(|digest| digest.algorithm().name() == name)
        });
        // Quote only the start of the input in the error.
        digest.ok_or_else(|| DigestError(text.chars().take(80).collect()))
    }
}

impl serde::Serialize for Digest {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> serde::Deserialize<'de> for Digest {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = std::borrow::Cow::<'de, str>::deserialize(deserializer)?;
        text.parse().map_err(serde::de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digests_read_back_as_written_and_nothing_else_is_one() {
        let empty = "sha256:e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
        assert_eq!(Digest::of(b"").to_string(), empty);
        assert_eq!(empty.parse(), Ok(Digest::of(b"")));
        // The example of FIPS 180.
        let abc = "sha512:ddaf35a193617abacc417349ae20413112e6fa4e89a97ea20a9eeee64b55d39a\
                   2192992a274fc1a836ba3c23a3feebbd454d4423643ce80e2a9ac94fa54ca49f";
        assert_eq!(Algorithm::Sha512.digest(b"abc").to_string(), abc);
        assert_eq!(abc.parse(), Ok(Algorithm::Sha512.digest(b"abc")));
        for bad in [
            abc.replace("sha512", "sha256").as_str(),
            &abc.replace("sha512", "sha384"),
            "",
            "sha256:",
            "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855",
            &empty.to_uppercase(),
            &empty.replace("sha256", "sha512"),
            &empty[..70],
            &format!("{empty}0"),
            &empty.replace('e', "/"),
        ] {
            assert!(bad.parse::<Digest>().is_err(), "{bad}");
        }
    }
}
