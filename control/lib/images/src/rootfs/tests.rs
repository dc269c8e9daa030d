use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use ruzstd::encoding::{CompressionLevel, compress_to_vec};
use serde_json::json;
use tar::EntryType;

use super::*;
use crate::Digest;
use crate::layout::{TAR_LAYER, TITLE};

/// An archive from words: `dir/`, `file=content`, `symlink->target`, `hardlink=>target`.
fn archive(entries: &str) -> Vec<u8> {
    let mut tar = tar::Builder::new(Vec::new());
    for word in entries.split_whitespace() {
        let (kind, path, link, content) = if let Some((path, to)) = word.split_once("->") {
            (EntryType::Symlink, path, to, "")
        } else if let Some((path, to)) = word.split_once("=>") {
            (EntryType::Link, path, to, "")
        } else if word.ends_with('/') {
            (EntryType::Directory, word, "", "")
        } else {
            let (path, content) = word.split_once('=').unwrap_or((word, ""));
            (EntryType::Regular, path, "", content)
        };
        let names = [
            ("SCHILY.xattr.user.a", &b"\n\n"[..]),
            ("path", path.as_bytes()),
            ("linkpath", link.as_bytes()),
        ];
        tar.append_pax_extensions(names).unwrap();
        let mut header = tar::Header::new_ustar();
        header.set_entry_type(kind);
        header.set_size(content.len() as u64);
        header.set_mtime(1234);
        tar.append_data(&mut header, "x", content.as_bytes())
            .unwrap();
    }
    tar.into_inner().unwrap()
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(bytes).unwrap();
    gzip.finish().unwrap()
}

fn descriptor(media_type: &str, annotations: serde_json::Value) -> Descriptor {
    let layer = json!({"mediaType": media_type, "digest": Digest::of(b""), "size": 0, "annotations": annotations});
    serde_json::from_value(layer).unwrap()
}

/// A tree in the notation of [`archive`].
#[derive(Default)]
struct Listing(Vec<String>);

impl Files for Listing {
    fn put(&mut self, path: &Path, entry: Entry<'_>) -> io::Result<()> {
        let suffix = match entry {
            Entry::Directory => "/".to_owned(),
            Entry::File(content) => format!("={}", io::read_to_string(content)?),
            Entry::Link(to) => format!("->{}", to.display()),
            Entry::Same(to) => format!("=>{}", to.display()),
            Entry::Gone | Entry::Emptied => panic!("whiteouts are already applied"),
        };
        self.0.push(format!("{}{suffix}", path.display()));
        Ok(())
    }
}

fn build(kind: &Descriptor, layers: &[Vec<u8>]) -> Result<Builder, UnpackError> {
    let mut builder = Builder::new_in(&std::env::temp_dir())?;
    for layer in layers {
        builder.apply(kind, &mut &layer[..])?;
    }
    Ok(builder)
}

fn list_as(kind: &Descriptor, layers: &[Vec<u8>]) -> String {
    let mut listing = Listing::default();
    match build(kind, layers).and_then(|builder| builder.replay(&mut listing)) {
        Ok(()) => listing.0.join(" "),
        Err(error) => error.to_string(),
    }
}

fn list(layers: &[Vec<u8>]) -> String {
    list_as(&descriptor(TAR_LAYER, json!({})), layers)
}

/// Layers are separated by `|`.
fn layers(text: &str) -> Vec<Vec<u8>> {
    text.split('|').map(archive).collect()
}

#[test]
fn layers_are_applied_as_the_image_spec_says() {
    for (image, expect) in [
        ("./ ./a=1 /b=2 | a=3", "a=3 b=2"),
        ("d/a=1 | d/ d/b=2", "d/ d/a=1 d/b=2"),
        ("d/a=1 d.x=2 | d=3", "d=3 d.x=2"),
        ("d=1 | d/ d/a=2", "d/ d/a=2"),
        ("d/a=1 e=2 | .wh.d .wh.missing", "e=2"),
        ("a=1 | a=2 .wh.a", "a=2"),
        ("d/a=1 | d/b=2 .wh.d", "d/ d/b=2"),
        (
            "d/e/a=1 f=2 | d/e/b=3 d/.wh..wh..opq",
            "d/ d/e/ d/e/b=3 f=2",
        ),
        ("a=1 | b=2 .wh..wh..opq", "b=2"),
        ("d/a=1 l->d | l/ l/.wh..wh..opq", "d/ d/a=1 l/"),
        ("d/a=1 l->d | .wh.l", "d/ d/a=1"),
        ("d/a=1 l->/d | l/b=2 l/.wh.a", "d/ d/b=2 l->d"),
        ("a=1 l->a | l=2", "a=1 l=2"),
        ("a=1 b=>/a", "a=1 b=>a"),
        ("a=1 | b=>a | a=2", "a=2 b=1"),
        ("d/l->/e/a d/m->../../../a", "d/ d/l->../e/a d/m->../a"),
        ("up->.. up/a=1", "a=1 up->."),
        ("a->/b b->/a", "a->a b->b"),
    ] {
        assert_eq!(list(&layers(image)), expect, "{image}");
    }
}

#[test]
fn every_member_of_a_compressed_layer_is_read() {
    let tar = archive("a=1 b=2");
    // On an entry boundary, where a reader of one member sees a complete archive.
    let (first, second) = tar.split_at(2048);
    let zstd = |bytes| compress_to_vec(bytes, CompressionLevel::Fastest);
    let skippable = b"\x50\x2a\x4d\x18\x01\0\0\0x".to_vec();
    for layer in [
        [gzip(first), gzip(second)].concat(),
        [zstd(first), zstd(second)].concat(),
        [skippable, zstd(&tar)].concat(),
    ] {
        assert_eq!(list(&[layer]), "a=1 b=2");
    }
}

#[test]
fn malformed_layers_are_rejected() {
    let long = archive(&format!("a={}", "x".repeat(1024)));
    for (layer, expect) in [
        (archive("d/../../a=1"), "outside the image's root"),
        (archive("a=>../b"), "outside the image's root"),
        (archive("a=>/etc/hosts"), "does not contain"),
        (archive("d/ a=>d"), "does not contain"),
        (archive("d/.wh..."), "invalid whiteout"),
        (archive("d/.wh."), "invalid whiteout"),
        (archive("a=1 a/b=2"), "is not a directory"),
        (archive(".->/tmp"), "is not a directory"),
        (archive("a->a a/b=1"), "loop of symbolic links"),
        (archive("a->"), "without a target"),
        (archive(&"d/".repeat(101)), "path limit"),
        (archive(&"d".repeat(2 << 20)), "extension header exceeds"),
        (long[..2048].to_vec(), "cannot be unpacked"),
        (gzip(&long)[..40].to_vec(), "cannot be unpacked"),
        (b"\x28\xb5\x2f\xfd....".to_vec(), "cannot be unpacked"),
        (vec![7; 600], "cannot be unpacked"),
    ] {
        let error = list(&[layer]);
        assert!(error.contains(expect), "{error}; expected {expect}");
    }
}

#[test]
fn exceeding_a_limit_is_an_error() {
    let layer = gzip(&archive("a=12 b=34"));
    for limit in [2047, 2048, 3000] {
        let error = archive::read(&mut &layer[..], limit, |_, _| Ok(0)).unwrap_err();
        assert!(error.to_string().contains("unpacks to more"), "{error}");
    }
    let kind = descriptor(TAR_LAYER, json!({}));
    for (files, bytes_left, expect) in [
        (0, 7, "files have more"),
        (FILES_MAX - 3, 8, "200000 files"),
    ] {
        let mut builder = Builder {
            files,
            bytes_left,
            ..build(&kind, &[]).unwrap()
        };
        builder.apply(&kind, &mut &layer[..]).unwrap();
        let error = builder.apply(&kind, &mut &layer[..]).unwrap_err();
        assert!(error.to_string().contains(expect), "{error}");
    }
}

#[test]
fn artifact_layers_are_named_files() {
    let (text, tar) = (b"text".to_vec(), archive("d/a=1"));
    let unpack = json!({TITLE: "d", "io.deis.oras.content.unpack": "true"});
    for (media_type, annotations, layer, expect) in [
        (TAR_LAYER, json!({TITLE: "d/a"}), &text, "d/ d/a=text"),
        ("text/plain", json!({TITLE: "a"}), &text, "a=text"),
        (TAR_LAYER, json!({TITLE: "site"}), &tar, "d/ d/a=1"),
        (TAR_LAYER, json!({TITLE: "d.tgz"}), &gzip(&tar), "d/ d/a=1"),
        ("other", unpack, &gzip(&tar), "d/ d/a=1"),
        ("text/plain", json!(null), &text, "b855=text"),
        ("text/plain", json!({TITLE: "../a"}), &text, "image's root"),
    ] {
        let listed = list_as(
            &descriptor(media_type, annotations),
            std::slice::from_ref(layer),
        );
        assert!(listed.ends_with(expect), "{listed}; expected {expect}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    /// The kernel is the oracle: no path that it can resolve leaves the root.
    #[test]
    fn unpacked_files_and_links_stay_in_the_root(
        image in r"(([abc]/){0,2}([abc](/|=x|->/?((\.\.|[abc])/){0,3}(\.\.|[abc]))|\.wh\.[abc]) (\| )?){1,7}"
    ) {
        let built = build(&descriptor(TAR_LAYER, json!({})), &layers(&image));
        prop_assume!(built.is_ok());
        let (builder, outer) = (built.unwrap(), tempfile::tempdir().unwrap());
        let root = outer.path().canonicalize().unwrap().join("root");
        builder.write(&root).unwrap();
        prop_assert_eq!(fs::read_dir(outer.path()).unwrap().count(), 1);
        for entry in builder.tree.entries() {
            if let Ok(real) = root.join(entry.unwrap().0).canonicalize() {
                prop_assert!(real.starts_with(&root), "{real:?}");
                let modified = real.metadata().unwrap().modified().unwrap();
                prop_assert!(real.is_dir() || modified == UNIX_EPOCH + Duration::from_secs(1234));
            }
        }
    }
}

#[test]
fn only_a_layer_that_is_intact_is_reused() {
    let dir = tempfile::tempdir().unwrap();
    let layers = [
        "lib/ lib/a=1 lib/empty/",
        "b=2 c=3",
        "b=4",
        "link->lib",
        "link/d=5",
    ]
    .map(|entries| {
        let mut layer = descriptor(TAR_LAYER, json!({}));
        layer.digest = Digest::of(entries.as_bytes());
        (layer, archive(entries))
    });
    let mut first = Builder::new_in(dir.path()).unwrap();
    for (layer, content) in &layers {
        first.apply(layer, &mut &content[..]).unwrap();
    }
    first.write(&dir.path().join("root")).unwrap();
    first
        .record(dir.path(), &descriptor("", json!({})))
        .unwrap();
    drop(first);

    let mut second = Builder::new_in(dir.path()).unwrap();
    let reused = layers.map(|(layer, _)| second.reuse(&layer, dir.path()).unwrap());
    assert_eq!(reused, [true, false, true, false, false]);
    let mut listing = Listing::default();
    second.replay(&mut listing).unwrap();
    assert_eq!(listing.0.join(" "), "b=4 lib/ lib/a=1 lib/empty/");
    assert_eq!(second.bytes_left, BYTES_MAX - 2);
}
