//! Reads the users of basic authentication from a Secret.

use std::collections::HashMap;

/// A higher cost would let each wrong password take more than a second.
const BCRYPT_COST_MAX: u32 = 12;

/// What a password is compared with.
#[derive(Clone, PartialEq, Eq)]
pub enum Hash {
    /// The password itself.
    Plain(Vec<u8>),
    /// `htpasswd -s`: its SHA-1 in Base64.
    Sha1(String),
    /// `htpasswd -m` and `openssl passwd -1`: the whole text.
    Md5(String),
    /// `htpasswd -B`: the whole text.
    Bcrypt(String),
}

/// The users of a Secret.
#[derive(Default)]
pub struct Passwords {
    /// By name.
    pub users: HashMap<Vec<u8>, Hash>,
    /// The entries in a format that is not supported. They match no password.
    pub unsupported: usize,
}

impl Hash {
    fn parse(text: &str) -> Option<Self> {
        if let Some(password) = text.strip_prefix("{PLAIN}") {
            return Some(Self::Plain(password.into()));
        }
        if let Some(digest) = text.strip_prefix("{SHA}") {
            return Some(Self::Sha1(digest.to_owned()));
        }
        match text.split('$').collect::<Vec<_>>()[..] {
            ["", "apr1" | "1", _, _] => Some(Self::Md5(text.to_owned())),
            ["", "2a" | "2b" | "2y", cost, _] if cost.parse::<u32>().ok()? <= BCRYPT_COST_MAX => {
                Some(Self::Bcrypt(text.to_owned()))
            }
            _ => None,
        }
    }
}

impl Passwords {
    /// Reads a Secret's entries; see [`BasicAuth::is_map`](crate::policy::BasicAuth::is_map).
    pub fn read<'a>(entries: impl Iterator<Item = (&'a str, &'a [u8])>, is_map: bool) -> Self {
        let (entries, mut all) = (HashMap::<_, _>::from_iter(entries), Self::default());
        if is_map {
            for (user, hash) in entries {
                all.add(user, &String::from_utf8_lossy(hash));
            }
        } else if let Some(file) = entries.get("auth") {
            let file = String::from_utf8_lossy(file);
            let lines = file
                .trim_start_matches('\u{feff}')
                .split(['\r', '\n'])
                .map(str::trim);
            for line in lines.filter(|line| !line.is_empty() && !line.starts_with('#')) {
                let mut fields = line.split(':');
                let user = fields.next().unwrap_or_default();
                all.add(user, fields.next().unwrap_or_default());
            }
        } else if let (Some(user), Some(password)) =
            (entries.get("username"), entries.get("password"))
        {
            // A value from a file usually ends with a line break, which no browser can send.
            let (user, password) = (user.trim_ascii_end(), password.trim_ascii_end());
            let hash = (!password.is_empty()).then(|| Hash::Plain(password.to_vec()));
            all.users.extend(hash.map(|hash| (user.to_vec(), hash)));
        }
        all
    }

    fn add(&mut self, user: &str, hash: &str) {
        match Hash::parse(hash.trim()) {
            Some(hash) => drop(self.users.entry(user.into()).or_insert(hash)),
            None => self.unsupported += 1,
        }
    }

    /// Why some or all users cannot sign in.
    pub fn problem(&self) -> Option<String> {
        match (self.unsupported, self.users.len()) {
            (0, 0) => Some(
                "it needs the keys username and password, or an htpasswd file as the key auth"
                    .into(),
            ),
            (0, _) => None,
            (count, _) => Some(format!(
                "{count} of its passwords have an unsupported hash; use `htpasswd -B` with a cost of at most {BCRYPT_COST_MAX}"
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_from_any_editor_is_read_and_unknown_hashes_are_counted() {
        let file = "\u{feff}a:$apr1$s$h\r\n\r\n# b:{PLAIN}x\rc:$2y$05$h:comment\nd:$2y$31$h\ne:$6$s$h\nf\n";
        let all = Passwords::read([("auth", file.as_bytes())].into_iter(), false);
        let mut users = Vec::from_iter(all.users.keys().map(Vec::as_slice));
        users.sort();
        assert_eq!((users, all.unsupported), (vec![&b"a"[..], b"c"], 3));
        let empty = [("username", &b"a"[..]), ("password", b"\n")];
        assert!(
            Passwords::read(empty.into_iter(), false)
                .problem()
                .is_some()
        );
    }
}
