use std::fs;
use std::os::unix::fs::symlink;

use tempfile::TempDir;

use super::*;
use crate::app::Inherit;
use crate::testing::{MANIFEST, MANIFEST_V1, assert_fails};

/// A project in `app[1]/`, a name that is also a pattern, next to another file. Each file holds its own path.
fn fixture(manifest: &str) -> (TempDir, PathBuf) {
    let temp = tempfile::tempdir().unwrap();
    let root = temp.path().join("app[1]");
    fs::create_dir_all(root.join("www/css")).unwrap();
    for path in [
        "web.wasm",
        "lib.wasm",
        "www/a.txt",
        "www/.key",
        "www/css/b.txt",
        "../outside",
    ] {
        fs::write(root.join(path), path).unwrap();
    }
    fs::write(root.join(MANIFEST_FILE), manifest).unwrap();
    (temp, root)
}

fn load(fields: &str) -> Result<Project> {
    Project::load(&fixture(&format!("{MANIFEST}{fields}")).1)
}

fn paths(project: &Project) -> String {
    let files = project.app.components[0].files.iter();
    files.map(|file| &*file.path).collect::<Vec<_>>().join(" ")
}

#[test]
fn patterns_placements_and_exclusions_select_files() {
    for (fields, expected) in [
        ("files = ['www/*']", "www/.key www/a.txt"),
        ("files = ['./**/*.txt']", "www/a.txt www/css/b.txt"),
        ("files = ['*/*.txt', 'lib.wasm']", "lib.wasm www/a.txt"),
        ("files = ['www/css']", "www/css/b.txt"),
        (
            "files = [{ source = './www/', destination = '/' }]\nexclude_files = ['www/.*']",
            "a.txt css/b.txt",
        ),
        (
            "files = [{ source = '../outside', destination = '/x/y' }]",
            "x/y",
        ),
    ] {
        assert_eq!(paths(&load(fields).unwrap()), expected, "{fields}");
    }
}

#[test]
fn many_wildcards_do_not_cause_exponential_backtracking() {
    let pattern = format!("**/{}b", "*a".repeat(30));
    let (_temp, root) = fixture(&format!(
        "{MANIFEST}files = ['{pattern}', '*/x']\nexclude_files = ['{pattern}']"
    ));
    let name = "a".repeat(200);
    fs::create_dir(root.join(&name)).unwrap();
    fs::write(root.join(&name).join("x"), "").unwrap();
    assert_eq!(paths(&Project::load(&root).unwrap()), format!("{name}/x"));
}

#[test]
fn middleware_applies_to_its_own_trigger_only() {
    let route = |component| {
        format!(
            "[[trigger.http]]\nroute = '/admin'\ncomponent = {component}
             dependencies.middleware = [{{ component = 'auth', inherit_configuration = true }}, {{ path = 'web.wasm' }}]
             [component.auth]\nsource = 'lib.wasm'"
        )
    };
    for (component, id) in [
        ("'web'", "web-for-http-trigger2"),
        ("{ source = 'web.wasm' }", "http-trigger2-component"),
    ] {
        let Project { app, warnings, .. } = load(&route(component)).unwrap();
        assert_eq!(app.http[1].handler.component(), Some(id));
        let layers = app.component(id).unwrap().middleware.iter();
        let inherited: Vec<_> = layers.map(|layer| layer.inherit.clone()).collect();
        assert_eq!(inherited, [Inherit::All, Inherit::default()]);
        assert_eq!(app.component("web").unwrap().middleware, []);
        assert_eq!((app.components.len(), warnings.len()), (2, 0));
        assert_eq!(App::from_json(&app.to_json()), Ok(app));
    }
}

#[test]
fn cron_mqtt_and_command_triggers_are_checked() {
    let cron = "[[trigger.cron]]\ncomponent = 'web'\ncron_expression = '1/2 * * * * *'\n";
    let mqtt = "[[trigger.mqtt]]\ncomponent = 'web'\ntopic = '{{ flavour }}'\nqos = '1'\n";
    let with_broker = |settings: &str, triggers: &str| {
        let settings = format!("authors = [], trigger.mqtt = {{ {settings} }}");
        Project::load(&fixture(&(MANIFEST.replace("authors = []", &settings) + triggers)).1)
    };
    let broker = "address = 'b', username = 'u', password = '', keep_alive_interval = '30'";
    let app = with_broker(broker, &format!("{cron}{mqtt}")).unwrap().app;
    assert_eq!((app.cron.len(), app.mqtt[0].broker.keep_alive), (1, 30));
    assert_eq!(App::from_json(&app.to_json()), Ok(app));
    assert_fails(with_broker(broker, &mqtt.replace("'1'", "'3'")), "qos is");
    assert_fails(
        with_broker(&broker.replace("30", "1m"), mqtt),
        "65535 seconds",
    );
    assert_fails(with_broker("port = '1'", mqtt), "unknown field \"port\"");
    let layer = "dependencies.middleware = [{ path = 'lib.wasm' }]";
    let fixed = "[[trigger.http]]\nroute = '/a'\nstatic_response = {}\n";
    for (fields, expected) in [
        (mqtt, "set address"),
        (&cron.replace("1/2", "61"), "cron_expression"),
        (&cron.repeat(65), "at most 64"),
        (
            "[[trigger.command]]\ncomponent = 'web'",
            "cannot be combined",
        ),
        (&format!("{cron}{layer}"), "only an HTTP trigger"),
        (&format!("{fixed}{layer}"), "static response cannot"),
    ] {
        assert_fails(load(fields), expected);
    }
}

#[test]
fn only_small_files_are_inline() {
    let project = load("files = ['spin.toml', 'www/a.txt']").unwrap();
    let web = &project.app.components[0];
    assert_eq!(project.blobs.len(), 2);
    assert_eq!(project.blobs[&web.source.digest], "web.wasm");
    assert!(project.blobs[&web.files[0].content.digest].starts_with(MANIFEST.as_bytes()));
    assert_eq!(project.content(&web.files[1].content).unwrap(), "www/a.txt");
}

#[test]
fn dependencies_come_from_paths_components_and_urls() {
    let digest = digest_of(b"remote");
    let mut project = load(&format!(
        "dependencies.a = {{ path = 'lib.wasm', export = 'x', inherit_configuration = true }}
         dependencies.b = {{ component = 'lib' }}
         dependencies.c = {{ url = 'https://a.test/c.wasm', digest = '{digest}' }}
         [component.lib]
         source = 'lib.wasm'"
    ))
    .unwrap();
    let found = project.app.components[0].dependencies.clone();
    assert_eq!(
        (found["a"].export.as_deref(), &found["a"].inherit),
        (Some("x"), &Inherit::All)
    );
    assert_eq!(
        (&found["b"].source, &found["b"].inherit),
        (&found["a"].source, &Inherit::default())
    );
    let download = project.downloads[0].clone();
    assert_fails(
        project.add_download(&download, "other".into()),
        "the manifest expects",
    );
    project.add_download(&download, "remote".into()).unwrap();
    assert_eq!(project.content(&found["c"].source).unwrap(), "remote");
    assert!(project.downloads.is_empty() && project.warnings.is_empty());
}

#[test]
fn probable_mistakes_are_warnings() {
    let project = load(
        "files = ['ww/*']
         [component.spare]
         source = 'lib.wasm'
         [[trigger.http]]
         route = '/...'
         component = { source = 'lib.wasm' }",
    );
    let expected = [
        "route \"/...\" has several triggers; the last one applies",
        "component \"spare\" has no trigger and never runs",
        "\"ww/*\" matches no files",
    ];
    assert_eq!(project.unwrap().warnings, expected);
}

#[test]
fn version_1_is_converted_also_when_saved_on_windows() {
    let text = format!("\u{feff}{}", MANIFEST_V1.replace('\n', "\r\n"));
    let app = Project::load(&fixture(&text).1.join(MANIFEST_FILE))
        .unwrap()
        .app;
    let component = app.component("shop-front").unwrap();
    assert_eq!((&*app.base, &*component.config["title"]), ("/v1", "shop"));
    assert_eq!(
        component.allowed_outbound_hosts.join(" "),
        "mysql://*:* postgres://*:* redis://*:* http://a.test:81 https://a.test:81"
    );
    assert_eq!(App::from_json(&app.to_json()), Ok(app));
}

#[test]
fn errors_name_the_cause() {
    for (fields, message) in [
        ("file = []", "line 10: unknown field `file`"),
        ("files = ['none']", "\"none\" does not exist"),
        ("files = ['../outside']", "outside the guest's root"),
        ("files = [{ source = 'www' }]", "source, destination"),
        (
            "files = [{ source = 'lib.wasm', destination = '/x/' }]",
            "does not name a file",
        ),
        ("allowed_outbound_hosts = ['a.test']", "expected SCHEME"),
        ("dependencies.a = { path = 'none.wasm' }", "spin build"),
        ("dependencies.a = { path = 'www' }", "not a regular file"),
        ("dependencies.a = '1.0'", "wkg get"),
        ("[variables.token]", "exactly one of"),
        ("[[trigger.sqs]]", "type \"sqs\" is not supported"),
    ] {
        assert_fails(load(fields), message);
    }
}

#[test]
fn a_confined_project_reads_nothing_outside_its_root() {
    let (_temp, root) = fixture(&format!("{MANIFEST}files = ['/www/css']"));
    symlink("../../../outside", root.join("www/css/out")).unwrap();
    symlink("../a.txt", root.join("www/css/in")).unwrap();
    assert_eq!(
        paths(&Project::load_confined(&root).unwrap()),
        "www/css/b.txt www/css/in"
    );
    for source in [
        "../outside",
        "www/css/out",
        root.join("../outside").to_str().unwrap(),
    ] {
        fs::write(
            root.join(MANIFEST_FILE),
            MANIFEST.replace("web.wasm", source),
        )
        .unwrap();
        assert_fails(Project::load_confined(&root), "does not exist");
        Project::load(&root).unwrap();
    }
}

#[test]
fn link_loops_and_oversized_files_are_rejected() {
    let (_temp, root) = fixture(&format!("{MANIFEST}files = ['www']"));
    symlink("..", root.join("www/css/up")).unwrap();
    assert_fails(Project::load(&root), "link loop");
    fs::File::create(root.join("web.wasm"))
        .unwrap()
        .set_len(2 << 30)
        .unwrap();
    assert_fails(Project::load(&root), "size limit");
}
