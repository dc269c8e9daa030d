use proptest::prelude::*;
use proptest::test_runner::{Config, RngSeed};

use super::*;

fn entry(references: &[&[u8]]) -> Entry {
    Entry {
        media_type: "m".to_owned(),
        size: 1,
        references: references.iter().map(|r| Digest::of(r)).collect(),
    }
}

#[test]
fn what_was_kept_reads_back_and_nothing_else_does() {
    let digest = Digest::of(b"m");
    let repository = Repository::default().with(Some("v1"), digest, &entry(&[b"l"]));
    let kept = repository.encode().unwrap();
    assert_eq!(Repository::decode(&kept).unwrap(), repository);
    for (text, why) in [
        ("{", "EOF"),
        (
            r#"{"version":7,"tags":{},"manifests":{}}"#,
            "its format is 7",
        ),
        (
            r#"{"version":1,"tags":{},"manifests":{},"x":1}"#,
            "unknown field",
        ),
    ] {
        let error = Repository::decode(text.as_bytes()).unwrap_err().to_string();
        assert!(error.contains(why), "{text}: {error}");
    }
}

#[test]
fn a_manifest_goes_with_its_tags_and_a_tag_goes_alone() {
    let (one, two) = (Digest::of(b"1"), Digest::of(b"2"));
    let repository = Repository::default()
        .with(Some("a"), one, &entry(&[]))
        .with(Some("b"), one, &entry(&[]))
        .with(Some("c"), two, &entry(&[]));
    let tags = |r: &Repository| r.tags.keys().cloned().collect::<Vec<_>>();
    let untagged = repository.without(&Version::Tag("a".to_owned())).unwrap();
    assert_eq!((tags(&untagged).len(), untagged.manifests.len()), (2, 2));
    let removed = repository.without(&Version::Digest(one)).unwrap();
    assert_eq!(
        (tags(&removed), removed.manifests.len()),
        (vec!["c".to_owned()], 1)
    );
    for gone in [Version::Tag("a".to_owned()), Version::Digest(one)] {
        assert_eq!(removed.without(&gone), None);
    }
}

#[test]
fn joining_keeps_the_tags_of_the_first() {
    let (one, two) = (Digest::of(b"1"), Digest::of(b"2"));
    let first = Repository::default().with(Some("a"), one, &entry(&[]));
    let second = Repository::default()
        .with(Some("a"), two, &entry(&[]))
        .with(Some("b"), two, &entry(&[]));
    let joined = first.joined(&second);
    assert_eq!((joined.tags["a"], joined.tags["b"]), (one, two));
    assert_eq!(joined.references().count(), 2);
}

/// Pushes the manifest whose content is `content`.
fn push(
    to: &Repository,
    tag: Option<&str>,
    content: &[u8],
    parts: &[&[u8]],
    at: i64,
) -> Repository {
    let push = Push {
        tag,
        digest: Digest::of(content),
        entry: &entry(parts),
        subject: None,
        at,
    };
    to.after(&push, at - 100)
}

fn digests(contents: &[&[u8]]) -> BTreeSet<Digest> {
    contents.iter().map(|content| Digest::of(content)).collect()
}

#[test]
fn a_push_by_digest_is_kept_until_it_is_old_or_referred_to() {
    let unused =
        |repository: &Repository, since| repository.unused(since, &Subjects::new(), |_| false);
    let part = push(&Repository::default(), None, b"part", &[b"layer"], 1000);
    assert_eq!(unused(&part, 999), digests(&[]));
    assert_eq!(unused(&part, 1000), digests(&[b"part"]));
    let index = push(&part, Some("v1"), b"index", &[b"part"], 1001);
    assert_eq!(unused(&index, 2000), digests(&[]));
    let moved = push(&index, Some("v1"), b"other", &[], 1002);
    assert_eq!(unused(&moved, 0), digests(&[b"part", b"index"]));
    let using =
        |content: &[u8]| moved.unused(0, &Subjects::new(), |digest| *digest == Digest::of(content));
    assert_eq!(using(b"index"), digests(&[]));
    assert_eq!(using(b"part"), digests(&[b"index"]));
}

#[test]
fn a_blob_is_attributed_to_the_images_that_a_user_sees() {
    let repository = push(&Repository::default(), None, b"part", &[b"layer"], 0);
    let repository = push(&repository, Some("v1"), b"index", &[b"part"], 0);
    let repository = push(&repository, None, b"old", &[b"own"], 0);
    let names = |blob: &[u8]| repository.images_with("app", &Digest::of(blob));
    assert_eq!(names(b"layer"), ["app:v1"]);
    assert_eq!(names(b"index"), ["app:v1"]);
    assert_eq!(names(b"own"), [format!("app@{}", Digest::of(b"old"))]);
    assert!(names(b"unknown").is_empty());
}

proptest! {
    #![proptest_config(Config { cases: 300, rng_seed: RngSeed::Fixed(29), failure_persistence: None, ..Config::default() })]

    #[test]
    fn pushes_are_stored_as_valid_tags_and_pruning_leaves_whole_images(
        pushes in prop::collection::vec((prop::option::of("[ab]"), 0..8_u8, 0..300_i64), 1..20),
        used in 0..8_u8,
        subjects in prop::collection::btree_map(0..8_u8, 0..8_u8, 0..4),
    ) {
        let mut repository = Repository::default();
        for (tag, id, at) in &pushes {
            // An odd manifest is an index of the one before it.
            if id % 2 == 1 {
                repository = push(&repository, None, &[id - 1], &[], *at);
                repository = push(&repository, tag.as_deref(), &[*id], &[&[id - 1]], *at);
            } else {
                repository = push(&repository, tag.as_deref(), &[*id], &[], *at);
            }
        }
        let stored = repository.encode().unwrap();
        prop_assert_eq!(&Repository::decode(&stored).unwrap(), &repository);
        let raw: Repository = serde_json::from_slice(&stored).unwrap();
        prop_assert!(raw.tags.keys().all(|tag| crate::reference::is_tag(tag)));

        let used = Digest::of(&[used]);
        let subjects: Subjects = (subjects.into_iter())
            .map(|(referrer, subject)| (Digest::of(&[referrer]), Digest::of(&[subject])))
            .collect();
        let pruned = repository.without_all(&repository.unused(150, &subjects, |digest| *digest == used));
        for (referrer, subject) in &subjects {
            if pruned.has(Some(subject)) {
                prop_assert_eq!(pruned.has(Some(referrer)), repository.has(Some(referrer)));
            }
        }
        prop_assert_eq!(&pruned.tags, &repository.tags);
        prop_assert_eq!(pruned.manifests.contains_key(&used), repository.manifests.contains_key(&used));
        prop_assert!(pruned.references().all(|digest| pruned.manifests.contains_key(&digest)));
    }
}
