//! No command publishes server code as a static file.

use std::fs;
use std::process::Command;

use super::output;
use crate::cluster::{Cluster, binary};

#[test]
fn no_command_publishes_server_code() {
    let (cluster, dir) = (Cluster::start(&[]), tempfile::tempdir().unwrap());
    let write = |name: &str, text: &str| {
        let path = dir.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    };
    let check = |args: &str, refusal: Option<&str>| {
        let mut command = Command::new(binary());
        command.args(args.split(' ')).current_dir(dir.path());
        let result = output(command.env("KUBECONFIG", cluster.kubeconfig()));
        let stderr = String::from_utf8_lossy(&result.stderr);
        assert_eq!(
            result.status.success(),
            refusal.is_none(),
            "{args}: {stderr}"
        );
        assert!(stderr.contains(refusal.unwrap_or("")), "{args}: {stderr}");
    };
    write(
        "package.json",
        r#"{"scripts": {"build": "astro build"}, "dependencies": {"astro": "5"}}"#,
    );
    write("astro.config.mjs", "import a from '@astrojs/cloudflare';");
    check("init", Some("astro.config.mjs:1: Astro builds a server"));
    assert!(!dir.path().join("euston.toml").exists());

    write(
        "euston.toml",
        "name = 'shop'\nbuild.command = 'true'\nstatic.directory = 'dist'",
    );
    write("dist/index.html", "");
    write("dist/server/entry.mjs", "");
    for args in [
        "deploy",
        "deploy --no-build",
        "deploy dist --name copy",
        "image push . shop",
        "image push dist shop",
    ] {
        check(args, Some("server/entry.mjs\" is server code"));
    }
    fs::remove_file(dir.path().join("dist/server/entry.mjs")).unwrap();
    write("dist/server/index.html", "How to run a server");
    check("deploy", None);

    write("dist/app.py", "");
    write(
        "euston.toml",
        "name = 'shop'\nbuild = {adapter = 'python', entry = 'dist/app.py:app'}\nstatic.directory = 'dist'",
    );
    check("deploy --no-build", Some("app.py\" is server code"));
}
