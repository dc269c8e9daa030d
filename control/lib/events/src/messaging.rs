//! Subjects and frames of `wasmcloud:messaging`.
//!
//! Subjects follow the rules of NATS (<https://docs.nats.io/nats-concepts/subjects>), and are private to a namespace. The
//! dispatcher passes a message to the current subscriptions at most once, and stores nothing. A subscription ends with its link.

use bytes::Bytes;

/// The longest subject, pattern or group name.
pub const SUBJECT_BYTES_MAX: usize = 1024;
/// The most patterns in one subscription.
pub const PATTERNS_MAX: usize = 64;

/// Matches one token.
const ANY: &str = "*";
/// As the last token, matches one or more.
const REST: &str = ">";

/// Whether `text` is tokens separated by dots, of which some may be wildcards.
pub fn is_pattern(text: &str) -> bool {
    let is_token = |token: &str| {
        !token.is_empty() && !token.contains(|c: char| c.is_whitespace() || c.is_control())
    };
    text.len() <= SUBJECT_BYTES_MAX
        && text.split('.').all(is_token)
        && !text.rsplit('.').skip(1).any(|token| token == REST)
}

/// Whether a message can have this subject: it is a pattern without wildcards.
pub fn is_subject(text: &str) -> bool {
    is_pattern(text) && !text.split('.').any(|token| token == ANY || token == REST)
}

/// Whether `text` can name a consumer group.
pub fn is_group(text: &str) -> bool {
    let is_invalid = |c: char| c.is_whitespace() || c.is_control() || c == '*' || c == '>';
    (1..=SUBJECT_BYTES_MAX).contains(&text.len()) && !text.contains(is_invalid)
}

/// Whether a valid pattern matches a valid subject.
pub fn matches(pattern: &str, subject: &str) -> bool {
    let mut tokens = subject.split('.');
    for expected in pattern.split('.') {
        match tokens.next() {
            Some(_) if expected == REST => return true,
            Some(token) if expected == ANY || expected == token => {}
            _ => return false,
        }
    }
    tokens.next().is_none()
}

/// From a node to the dispatcher, which responds with an [`Outcome`] unless the link is congested.
#[derive(Clone, PartialEq, prost::Message)]
pub struct FromNode {
    /// Chosen by the node; 0 for no response.
    #[prost(uint64, tag = "1")]
    pub call: u64,
    /// The namespace of the pod.
    #[prost(string, tag = "2")]
    pub namespace: String,
    /// `None` if it is from a later release.
    #[prost(oneof = "Operation", tags = "3, 4, 5")]
    pub operation: Option<Operation>,
}

/// The types of [`FromNode`].
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum Operation {
    /// Replaces the link's subscription with the same ID.
    #[prost(message, tag = "3")]
    Subscribe(Subscription),
    /// Ends the link's subscription with this ID, if there is one.
    #[prost(uint64, tag = "4")]
    Unsubscribe(u64),
    /// Sends a message.
    #[prost(message, tag = "5")]
    Publish(Message),
}

/// The interest of a handler, or of a request in its reply.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Subscription {
    /// Chosen by the node.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// Without a group, each pattern that matches gets a copy of a message.
    #[prost(string, repeated, tag = "2")]
    pub patterns: Vec<String>,
    /// Of the matching subscriptions with the same group, one gets a message.
    #[prost(string, optional, tag = "3")]
    pub group: Option<String>,
}

impl Subscription {
    /// Whether its patterns and its group are valid.
    pub fn is_valid(&self) -> bool {
        (1..=PATTERNS_MAX).contains(&self.patterns.len())
            && self.patterns.iter().all(|pattern| is_pattern(pattern))
            && self.group.as_deref().is_none_or(is_group)
    }
}

/// A message between pods.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Message {
    /// Selects the subscriptions.
    #[prost(string, tag = "1")]
    pub subject: String,
    /// The subject for replies.
    #[prost(string, optional, tag = "2")]
    pub reply_to: Option<String>,
    /// The content.
    #[prost(bytes = "bytes", tag = "3")]
    pub body: Bytes,
    /// The sending pod, for the NetworkPolicies that the receiving node applies.
    #[prost(string, tag = "4")]
    pub sender: String,
}

impl Message {
    /// Whether its subjects are valid.
    pub fn is_valid(&self) -> bool {
        is_subject(&self.subject) && self.reply_to.as_deref().is_none_or(is_subject)
    }
}

/// From the dispatcher to a node.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ToNode {
    /// The call that `outcome` belongs to, or the subscription that `message` is for.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// Without a message.
    #[prost(enumeration = "Outcome", tag = "2")]
    pub outcome: i32,
    /// A message for a subscription.
    #[prost(message, optional, tag = "3")]
    pub message: Option<Message>,
}

/// The result of an [`Operation`]. Only [`Outcome::Done`] has changed or sent anything.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
pub enum Outcome {
    /// The operation is malformed or unknown.
    Invalid = 0,
    /// It has succeeded.
    Done = 1,
    /// No subscription matches the message.
    NoSubscribers = 2,
    /// The dispatcher knows of no pod of the namespace on the node. That may change within milliseconds.
    UnknownSender = 3,
    /// The namespace has too many subscriptions.
    Full = 4,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subjects_and_patterns_follow_the_rules_of_nats() {
        let long = "a".repeat(SUBJECT_BYTES_MAX + 1);
        for (text, subject, pattern) in [
            ("a", true, true),
            ("_INBOX.é.b*.>c", true, true),
            ("a.*.c", false, true),
            (">", false, true),
            ("a.>.c", false, false),
            ("", false, false),
            ("a..b", false, false),
            ("a.", false, false),
            ("a b", false, false),
            ("a\r\n", false, false),
            (&long, false, false),
            (&long[1..], true, true),
        ] {
            assert_eq!(
                (is_subject(text), is_pattern(text)),
                (subject, pattern),
                "{text:?}"
            );
        }
        assert!(is_group("Deployment/a.b"));
        assert!(!["", "a b", "a*", ">"].into_iter().any(is_group));
    }

    /// The definition, by recursion.
    fn model(pattern: &[&str], subject: &[&str]) -> bool {
        match (pattern, subject) {
            ([], []) | ([">"], [_, ..]) => true,
            ([first, pattern @ ..], [token, subject @ ..]) => {
                (*first == "*" || first == token) && model(pattern, subject)
            }
            _ => false,
        }
    }

    #[test]
    fn every_short_pattern_matches_as_its_definition_says() {
        let mut texts = vec![String::new()];
        for at in 0..(1 + 5 + 25 + 125 + 625) {
            let longer = ["a", "b", ".", "*", ">"].map(|last| format!("{}{last}", texts[at]));
            texts.extend(longer);
        }
        let subjects: Vec<_> = texts
            .iter()
            .filter(|text| text.len() < 4 || text.len() == 5 && text.matches('.').count() == 2)
            .collect();
        let mut found = 0;
        for pattern in texts.iter().filter(|text| is_pattern(text)) {
            let expected: Vec<_> = pattern.split('.').collect();
            for subject in subjects.iter().filter(|text| is_subject(text)) {
                let tokens: Vec<_> = subject.split('.').collect();
                let is_match = matches(pattern, subject);
                assert_eq!(is_match, model(&expected, &tokens), "{pattern} {subject}");
                assert!(!is_subject(pattern) || is_match == (pattern == *subject));
                found += usize::from(is_match);
            }
        }
        assert_ne!(found, 0);
    }
}
