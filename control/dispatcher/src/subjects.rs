//! Routes the messages of `wasmcloud:messaging` to the subscriptions of the nodes. It does no I/O and stores no message.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use euston_events::messaging::{
    FromNode, Message, Operation, Outcome, Subscription, ToNode, is_subject, matches,
};

/// The most patterns in the subscriptions of one namespace. Each request in progress has one.
const PATTERNS_MAX: usize = 65_536;
/// The most distinct patterns with wildcards in one namespace. Each message is compared with all of them.
const WILDCARDS_MAX: usize = 1024;

/// A link, and the ID of a subscription on it.
type Key = (u64, u64);

/// The subscriptions of all links.
#[derive(Default)]
pub(crate) struct Subjects {
    namespaces: HashMap<String, Namespace>,
    /// The namespace and the patterns of each subscription.
    subscriptions: BTreeMap<Key, (String, Vec<String>)>,
    /// Copies of messages that a congested link has not taken.
    dropped: u64,
}

#[derive(Default)]
struct Namespace {
    literals: HashMap<String, Vec<Member>>,
    wildcards: HashMap<String, Vec<Member>>,
    members: usize,
}

/// One pattern of a subscription.
struct Member {
    key: Key,
    group: Option<Arc<str>>,
}

impl Namespace {
    fn table(&mut self, pattern: &str) -> &mut HashMap<String, Vec<Member>> {
        match is_subject(pattern) {
            true => &mut self.literals,
            false => &mut self.wildcards,
        }
    }

    fn has_room(&self, patterns: &[String]) -> bool {
        let is_new = |one: &&String| !is_subject(one) && !self.wildcards.contains_key(*one);
        self.members + patterns.len() <= PATTERNS_MAX
            && self.wildcards.len() + patterns.iter().filter(is_new).count() <= WILDCARDS_MAX
    }

    fn matching<'a>(&'a self, subject: &'a str) -> impl Iterator<Item = &'a Member> {
        let wildcards = self.wildcards.iter();
        let wildcards = wildcards.filter(move |(pattern, _)| matches(pattern, subject));
        let lists = wildcards.map(|(_, members)| members);
        lists.chain(self.literals.get(subject)).flatten()
    }
}

impl Subjects {
    /// Handles a frame from `link`. `is_allowed` tells whether its node has a pod or a warm standby in a namespace. `send`
    /// returns false if a link is congested or gone.
    pub(crate) fn receive(
        &mut self,
        link: u64,
        frame: FromNode,
        is_allowed: &dyn Fn(&str) -> bool,
        send: &mut dyn FnMut(u64, ToNode) -> bool,
    ) {
        let namespace = frame.namespace;
        let outcome = match frame.operation {
            Some(Operation::Unsubscribe(id)) => {
                self.unsubscribe((link, id));
                Outcome::Done
            }
            Some(_) if !is_allowed(&namespace) => Outcome::UnknownSender,
            Some(Operation::Subscribe(subscription)) if subscription.is_valid() => {
                self.subscribe(link, namespace, subscription)
            }
            Some(Operation::Publish(message)) if message.is_valid() => {
                self.publish(&namespace, &message, send)
            }
            _ => Outcome::Invalid,
        };
        if frame.call != 0 {
            let response = ToNode {
                id: frame.call,
                outcome: outcome.into(),
                message: None,
            };
            // Without it, the node's call times out.
            send(link, response);
        }
    }

    /// Ends the subscriptions of a link.
    pub(crate) fn remove_link(&mut self, link: u64) {
        let of_link = self.subscriptions.range((link, 0)..=(link, u64::MAX));
        let keys: Vec<_> = of_link.map(|(key, _)| *key).collect();
        for key in keys {
            self.unsubscribe(key);
        }
    }

    fn subscribe(&mut self, link: u64, name: String, subscription: Subscription) -> Outcome {
        let (key, patterns) = ((link, subscription.id), subscription.patterns);
        self.unsubscribe(key);
        let namespace = self.namespaces.entry(name.clone()).or_default();
        if !namespace.has_room(&patterns) {
            return Outcome::Full;
        }
        let group = subscription.group.map(Arc::<str>::from);
        for pattern in &patterns {
            let members = namespace.table(pattern).entry(pattern.clone());
            let group = group.clone();
            members.or_default().push(Member { key, group });
        }
        namespace.members += patterns.len();
        self.subscriptions.insert(key, (name, patterns));
        Outcome::Done
    }

    fn unsubscribe(&mut self, key: Key) {
        let Some((name, patterns)) = self.subscriptions.remove(&key) else {
            return;
        };
        let Some(namespace) = self.namespaces.get_mut(&name) else {
            return;
        };
        for pattern in &patterns {
            let table = namespace.table(pattern);
            if let Some(members) = table.get_mut(pattern) {
                members.retain(|member| member.key != key);
                if members.is_empty() {
                    table.remove(pattern);
                }
            }
        }
        namespace.members -= patterns.len();
        if namespace.members == 0 {
            self.namespaces.remove(&name);
        }
    }

    fn publish(
        &mut self,
        namespace: &str,
        message: &Message,
        send: &mut dyn FnMut(u64, ToNode) -> bool,
    ) -> Outcome {
        let mut deliver = |&(link, id): &Key| {
            let frame = ToNode {
                id,
                outcome: Outcome::Done.into(),
                message: Some(message.clone()),
            };
            send(link, frame)
        };
        let (mut outcome, mut dropped) = (Outcome::NoSubscribers, 0);
        let mut groups = BTreeMap::<&str, Vec<Key>>::new();
        let subscribed = self.namespaces.get(namespace).into_iter();
        for member in subscribed.flat_map(|all| all.matching(&message.subject)) {
            outcome = Outcome::Done;
            match &member.group {
                Some(group) => groups.entry(&**group).or_default().push(member.key),
                None => dropped += u64::from(!deliver(&member.key)),
            }
        }
        for mut members in groups.into_values() {
            // A random member, as in NATS, or the next one whose link has room.
            let first = rand::random_range(0..members.len());
            members.rotate_left(first);
            dropped += u64::from(!members.iter().any(&mut deliver));
        }
        let before = self.dropped;
        self.dropped += dropped;
        // Logged each time that the count doubles.
        if before.leading_zeros() != self.dropped.leading_zeros() {
            let total = self.dropped;
            tracing::warn!(namespace, total, "dropped messages for a congested node");
        }
        outcome
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Link 9 is congested, and no node runs the namespace `foreign`. Returns the outcome and the receivers.
    fn call(
        subjects: &mut Subjects,
        link: u64,
        namespace: &str,
        operation: Operation,
    ) -> (Outcome, Vec<Key>) {
        let frame = FromNode {
            call: 7,
            namespace: namespace.to_owned(),
            operation: Some(operation),
        };
        let (mut outcomes, mut receivers) = (Vec::new(), Vec::new());
        let mut send = |to: u64, frame: ToNode| {
            match frame.message {
                Some(_) if to == 9 => return false,
                Some(_) => receivers.push((to, frame.id)),
                None => outcomes.push((to, frame.id, frame.outcome())),
            }
            true
        };
        subjects.receive(link, frame, &|name| name != "foreign", &mut send);
        let [(to, 7, outcome)] = outcomes[..] else {
            panic!("{outcomes:?}");
        };
        assert_eq!(to, link);
        receivers.sort_unstable();
        (outcome, receivers)
    }

    fn subscribe(
        subjects: &mut Subjects,
        (link, id): Key,
        namespace: &str,
        patterns: &str,
        group: Option<&str>,
    ) -> Outcome {
        let subscription = Subscription {
            id,
            patterns: patterns.split(',').map(str::to_owned).collect(),
            group: group.map(str::to_owned),
        };
        call(
            subjects,
            link,
            namespace,
            Operation::Subscribe(subscription),
        )
        .0
    }

    fn publish(subjects: &mut Subjects, namespace: &str, subject: &str) -> (Outcome, Vec<Key>) {
        let message = Message {
            subject: subject.to_owned(),
            ..Message::default()
        };
        call(subjects, 1, namespace, Operation::Publish(message))
    }

    #[test]
    fn a_message_reaches_one_member_of_each_group_and_all_others_in_its_namespace() {
        let subjects = &mut Subjects::default();
        for (key, namespace, patterns, group) in [
            ((1, 1), "shop", "order.new,order.*", Some("workers")),
            ((2, 1), "shop", "order.>", Some("workers")),
            ((9, 1), "shop", "order.new", Some("workers")),
            ((3, 1), "shop", "*.new", Some("audit")),
            ((3, 2), "shop", "order.new", None),
            ((3, 2), "shop", "order.new", None),
            ((3, 3), "shop", "order", None),
            ((3, 4), "blog", ">", None),
            ((9, 2), "shop", ">", None),
        ] {
            let outcome = subscribe(subjects, key, namespace, patterns, group);
            assert_eq!(outcome, Outcome::Done);
        }
        let mut workers = BTreeMap::new();
        for _ in 0..200 {
            let (outcome, receivers) = publish(subjects, "shop", "order.new");
            assert_eq!(
                (outcome, &receivers[1..]),
                (Outcome::Done, &[(3, 1), (3, 2)][..])
            );
            workers.insert(receivers[0], ());
        }
        assert_eq!(Vec::from_iter(workers.into_keys()), [(1, 1), (2, 1)]);
        assert_eq!(subjects.dropped, 200);

        call(subjects, 3, "", Operation::Unsubscribe(2));
        subjects.remove_link(1);
        assert_eq!(publish(subjects, "shop", "order.new").1, [(2, 1), (3, 1)]);
        for link in [2, 3, 9] {
            subjects.remove_link(link);
        }
        assert_eq!(
            publish(subjects, "shop", "order.new").0,
            Outcome::NoSubscribers
        );
        assert!(subjects.namespaces.is_empty() && subjects.subscriptions.is_empty());
    }

    #[test]
    fn a_refused_operation_has_no_effect() {
        let subjects = &mut Subjects::default();
        for id in 0..WILDCARDS_MAX as u64 {
            let outcome = subscribe(subjects, (1, id), "shop", &format!("{id}.*"), None);
            assert_eq!(outcome, Outcome::Done);
        }
        for (namespace, patterns, group, expected) in [
            ("shop", "a,new.*", None, Outcome::Full),
            ("shop", "a,b..c", None, Outcome::Invalid),
            ("shop", "a", Some("a b"), Outcome::Invalid),
            ("foreign", "a", None, Outcome::UnknownSender),
            ("shop", "1.*,b", None, Outcome::Done),
            ("blog", "new.*", None, Outcome::Done),
        ] {
            let outcome = subscribe(subjects, (2, 1), namespace, patterns, group);
            assert_eq!(outcome, expected, "{patterns}");
            assert_eq!(publish(subjects, "shop", "a").0, Outcome::NoSubscribers);
        }
        assert_eq!(publish(subjects, "shop", "1.*"), (Outcome::Invalid, vec![]));
        assert_eq!(publish(subjects, "foreign", "a").0, Outcome::UnknownSender);
    }
}
