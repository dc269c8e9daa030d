use super::*;
use std::fs;
use std::os::unix::fs::symlink;

#[test]
fn only_commands_that_copy_are_taken() {
    let check = |command: &str, expect: Option<Task>| {
        let words: Vec<String> = command.split(' ').map(str::to_owned).collect();
        assert_eq!(parse(&words), expect, "{command}");
    };
    let tar = |dir: &str, letters: &str| Tar {
        dir: dir.to_owned(),
        gzip: letters.contains('z'),
        verbose: letters.contains('v'),
    };
    let pack = |tar: Tar, paths: &[&str], known: u64| {
        let paths = paths.iter().map(|path| (*path).to_owned()).collect();
        Some(Task::Pack { tar, paths, known })
    };
    let unpack = |tar: Tar| Some(Task::Unpack(tar));
    check("tar cf - /data", pack(tar("", ""), &["/data"], 0));
    check("tar czvf - /a b", pack(tar("", "zv"), &["/a", "b"], 0));
    check("tar cf - -C /data .", pack(tar("/data", ""), &["."], 0));
    check("tar -C /data -c a", pack(tar("/data", ""), &["a"], 0));
    check("tar xmf - -C /data", unpack(tar("/data", "")));
    check("tar -xmf - -C /data", unpack(tar("/data", "")));
    check("tar -xmf -", unpack(tar("", "")));
    check("tar xzvf - -C /", unpack(tar("/", "zv")));
    check(
        "tar --no-same-permissions --no-same-owner -xmf - -C d",
        unpack(tar("d", "")),
    );
    check("test -d /data", Some(Task::IsDir("/data".into())));
    let script = |text: &str| parse(&["sh", "-c", text].map(str::to_owned));
    for (text, known) in [("0", 0), ("1", 0), ("513", 512)] {
        let task = script(&format!("tar cf - /a b | tail -c+{text}"));
        assert_eq!(task, pack(tar("", ""), &["/a b"], known), "{text}");
    }
    for (quoted, path) in [("'/a b'", "/a b"), (r"'/it'\''s'", "/it's"), ("'", "'")] {
        let task = script(&format!("tar cf - {quoted} | tail -c+0"));
        assert_eq!(task, pack(tar("", ""), &[path], 0), "{quoted}");
    }
    assert_eq!(script("tar cf - /data | gzip"), None);
    for other in [
        "tar",
        "tar cf /data/x /data",
        "tar cf -",
        "tar cjf - /data",
        "tar xf - a",
        "tar --version",
        "test -f /data",
        "tar xmf - -C",
        "cat tar cf - /data",
    ] {
        check(other, None);
    }
}

struct Pod {
    dir: tempfile::TempDir,
    mounts: Vec<Mount>,
}

impl Pod {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("secret"), "the host's own").unwrap();
        let mounts = [("/data", false), ("/data/config", true), ("/other", false)]
            .map(|(guest, read_only)| {
                let host = dir.path().join(guest.replace('/', "_"));
                fs::create_dir(&host).unwrap();
                Mount {
                    host: host.into(),
                    guest: guest.to_owned(),
                    read_only,
                }
            })
            .to_vec();
        Self { dir, mounts }
    }

    fn volumes(&self) -> Volumes<'_> {
        Volumes(&self.mounts)
    }

    fn host(&self, path: &str) -> PathBuf {
        self.dir.path().join(path)
    }

    fn pack(&self, path: &str) -> io::Result<Vec<String>> {
        self.pack_from("", &[path])
    }

    fn pack_from(&self, dir: &str, paths: &[&str]) -> io::Result<Vec<String>> {
        let paths: Vec<String> = paths.iter().map(|path| (*path).to_owned()).collect();
        let (mut bytes, told) = (Vec::new(), Box::new(io::sink()));
        self.volumes().pack(dir, &paths, &mut bytes, told)?;
        let mut archive = tar::Archive::new(&bytes[..]);
        let mut found = Vec::new();
        for entry in archive.entries()? {
            let mut entry = entry?;
            let mut text = String::new();
            entry.read_to_string(&mut text)?;
            let link = entry.link_name()?.map(|to| format!(" -> {}", to.display()));
            found.push(format!(
                "{} {text:?}{}",
                entry.path()?.display(),
                link.unwrap_or_default()
            ));
        }
        found.sort();
        Ok(found)
    }
}

#[test]
fn files_and_directories_are_packed_under_their_paths() {
    let pod = Pod::new();
    fs::create_dir(pod.host("_data/sub")).unwrap();
    fs::write(pod.host("_data/sub/a"), "flour").unwrap();
    fs::write(pod.host("_data/b"), "butter").unwrap();
    symlink("b", pod.host("_data/link")).unwrap();
    fs::write(pod.host("_data_config/c"), "sugar").unwrap();
    let all = [
        "data \"\"",
        "data/b \"butter\"",
        "data/config \"\"",
        "data/config/c \"sugar\"",
        "data/link \"\" -> b",
        "data/sub \"\"",
        "data/sub/a \"flour\"",
    ];
    assert_eq!(pod.pack("/data").unwrap(), all);
    assert_eq!(pod.pack("data/").unwrap(), all);
    assert_eq!(pod.pack("/data/sub/a").unwrap(), ["data/sub/a \"flour\""]);
    let some = pod.pack_from("/data", &["sub", "config/c", "/data/b"]);
    let expect = [
        "config/c \"sugar\"",
        "data/b \"butter\"",
        "sub \"\"",
        "sub/a \"flour\"",
    ];
    assert_eq!(some.unwrap(), expect);
    let all = pod.pack_from("data", &["."]).unwrap();
    assert_eq!(all[..2], ["./ \"\"", "b \"butter\""]);
    assert!(all.contains(&"config/c \"sugar\"".to_owned()), "{all:?}");
    for (path, expect) in [
        ("/data/none", "data/none: "),
        (
            "/etc/passwd",
            "only volumes can be copied from and to, and this container has /data, ",
        ),
        ("/data/../etc", "must not contain '..'"),
    ] {
        let error = pod.pack(path).unwrap_err().to_string();
        assert!(error.contains(expect), "{error}");
    }
    let error = Volumes(&[]).find("/x").err().unwrap().to_string();
    assert!(error.contains("this container has none"), "{error}");
}

/// kubectl takes an empty archive for a success.
#[test]
fn nothing_is_sent_of_what_is_not_there() {
    let pod = Pod::new();
    let mut bytes = Vec::new();
    let paths = ["/data".to_owned(), "/data/none".to_owned()];
    let packed = pod
        .volumes()
        .pack("", &paths, &mut bytes, Box::new(io::sink()));
    assert!(packed.is_err() && bytes.is_empty(), "{packed:?}");
}

#[test]
fn links_do_not_lead_out_of_a_volume() {
    let pod = Pod::new();
    symlink("../secret", pod.host("_data/out")).unwrap();
    symlink("..", pod.host("_data/up")).unwrap();
    symlink(pod.host("secret"), pod.host("_data/absolute")).unwrap();
    // The link itself is there, what it points to is not.
    assert_eq!(
        pod.pack("/data/out").unwrap(),
        ["data/out \"\" -> ../secret"]
    );
    assert!(pod.pack("/data/up/secret").is_err());
    assert!(!pod.volumes().is_dir("/data/up"));
    for name in ["data/up/new", "data/out/new", "data/absolute/new"] {
        assert!(unpack(&pod, "/", &[(name, Some("x"))]).is_err(), "{name}");
    }
    // A link is replaced, and what it pointed to stays.
    unpack(
        &pod,
        "/data",
        &[("out", Some("mine")), ("absolute", Some("mine"))],
    )
    .unwrap();
    assert_eq!(fs::read_to_string(pod.host("_data/out")).unwrap(), "mine");
    assert_eq!(
        fs::read_to_string(pod.host("secret")).unwrap(),
        "the host's own"
    );
}

/// Files, and directories where there is no text.
fn archive(entries: &[(&str, Option<&str>)]) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    for (name, text) in entries {
        let mut header = Header::new_gnu();
        header.set_mode(0o644);
        header.set_size(text.map_or(0, |text| text.len() as u64));
        header.set_entry_type(match text {
            Some(_) => EntryType::Regular,
            None => EntryType::Directory,
        });
        // `append_data` would refuse names that a hostile client writes.
        let bytes = name.as_bytes();
        header.as_old_mut().name[..bytes.len()].copy_from_slice(bytes);
        header.set_cksum();
        builder
            .append(&header, text.unwrap_or_default().as_bytes())
            .unwrap();
    }
    builder.into_inner().unwrap()
}

/// The error lists all failed entries.
fn unpack(pod: &Pod, dir: &str, entries: &[(&str, Option<&str>)]) -> io::Result<()> {
    unpack_bytes(pod, dir, &archive(entries))
}

fn unpack_bytes(pod: &Pod, dir: &str, bytes: &[u8]) -> io::Result<()> {
    let (told, mut faults) = (Box::new(io::sink()), Vec::<u8>::new());
    let done = pod.volumes().unpack(dir, bytes, told, &mut faults);
    done.map_err(|error| {
        let faults = String::from_utf8_lossy(&faults);
        io::Error::new(error.kind(), format!("{faults}{error}"))
    })
}

#[test]
fn what_cannot_be_unpacked_does_not_keep_the_rest_away() {
    let pod = Pod::new();
    let entries = [
        ("a", Some("flour")),
        ("config/b", Some("butter")),
        ("c", Some("sugar")),
    ];
    let error = unpack(&pod, "/data", &entries).unwrap_err().to_string();
    assert!(error.contains("tar: config/b: the volume at "), "{error}");
    assert_eq!(fs::read_to_string(pod.host("_data/c")).unwrap(), "sugar");
}

#[test]
fn links_are_unpacked_as_they_are() {
    let pod = Pod::new();
    let secret = pod.host("secret");
    let mut builder = tar::Builder::new(Vec::new());
    for (name, to) in [("near", Path::new("a")), ("far", secret.as_path())] {
        let mut header = Header::new_gnu();
        header.set_entry_type(EntryType::Symlink);
        header.set_size(0);
        builder.append_link(&mut header, name, to).unwrap();
    }
    unpack_bytes(&pod, "/data", &builder.into_inner().unwrap()).unwrap();
    assert_eq!(fs::read_link(pod.host("_data/far")).unwrap(), secret);
    assert_eq!(
        fs::read_link(pod.host("_data/near")).unwrap(),
        Path::new("a")
    );
    assert!(pod.pack("/data/far/x").is_err() && !pod.volumes().is_dir("/data/far"));
}

#[test]
fn archives_are_unpacked_into_the_volume_that_their_paths_lie_in() {
    let pod = Pod::new();
    let entries = [
        ("sub", None),
        ("sub/a", Some("flour")),
        ("deep/er/b", Some("butter")),
        ("sub/a", Some("more flour")),
    ];
    unpack(&pod, "/data", &entries).unwrap();
    unpack(&pod, "other", &[("c", Some("sugar"))]).unwrap();
    for (path, expect) in [
        ("_data/sub/a", "more flour"),
        ("_data/deep/er/b", "butter"),
        ("_other/c", "sugar"),
    ] {
        assert_eq!(fs::read_to_string(pod.host(path)).unwrap(), expect);
    }
    for path in ["/data", "/data/sub", "other"] {
        assert!(pod.volumes().is_dir(path), "{path}");
    }
    for path in ["/data/sub/a", "/", "/nowhere", "/data/../other"] {
        assert!(!pod.volumes().is_dir(path), "{path}");
    }
}

#[test]
fn archives_that_do_not_belong_are_refused() {
    let pod = Pod::new();
    for (dir, entries, expect) in [
        (
            "/data",
            &[("../../x", Some("y"))][..],
            "must not contain '..'",
        ),
        (
            "/data/config",
            &[("x", Some("y"))],
            "the volume at /data/config is read-only",
        ),
        ("/", &[("config/x", Some("y"))], "only volumes"),
        ("/etc", &[("passwd", Some("y"))], "only volumes"),
    ] {
        let error = unpack(&pod, dir, entries).unwrap_err().to_string();
        assert!(error.contains(expect), "{error}");
    }
    let mut damaged = archive(&[("x", Some("y"))]);
    damaged[0] ^= 1;
    assert!(unpack_bytes(&pod, "/data", &damaged).is_err());
    let cut = &archive(&[("x", Some("yyyy"))])[..514];
    assert!(unpack_bytes(&pod, "/data", cut).is_err());
}

#[test]
fn files_that_change_while_they_are_read_do_not_break_the_archive() {
    let exactly = |text: &[u8], size: u64| {
        let mut all = Vec::new();
        let mut bytes = Exactly {
            file: text,
            left: size,
        };
        bytes.read_to_end(&mut all).unwrap();
        all
    };
    assert_eq!(exactly(b"abcdef", 3), b"abc");
    assert_eq!(exactly(b"ab", 4), b"ab\0\0");
    assert_eq!(exactly(b"", 0), b"");
}
