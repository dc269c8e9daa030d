use super::{detect, resolver};
use crate::handler::Build;
use crate::tree::Tree;

fn tree(file: &str, text: &str) -> Tree {
    let files = [
        ("main.py", "app = Flask()"),
        ("shop/web.py", ""),
        ("shop/admin.py", "app = Flask()"),
        (file, text),
    ];
    Tree(
        files
            .map(|(path, text)| (path.to_owned(), text.to_owned()))
            .into(),
    )
}

#[test]
fn the_entry_is_the_one_that_the_server_gets() {
    for (file, text, expected) in [
        (
            "Procfile",
            "web: gunicorn \"shop.web:make('prod', debug=False)\"",
            "shop/web.py:make('prod', debug=False)",
        ),
        (
            "Procfile",
            "web: gunicorn --name main shop.web",
            "shop/web.py:application",
        ),
        (
            "Procfile",
            "\u{feff}web: python -m uvicorn --factory shop.web:new\r\nadmin: uvicorn main:app",
            "shop/web.py:new()",
        ),
        (
            "Dockerfile",
            "FROM a\nCMD uvicorn main:app\nFROM b\ncmd [\"gunicorn\", \\\n \"-b\", \":80\", \"shop.web:api\"]",
            "shop/web.py:api",
        ),
        ("Procfile", "web: python -m shop.admin", "shop/admin.py:app"),
        (
            "Dockerfile",
            "FROM a\nENV FLASK_APP=shop/admin.py\nCMD flask run",
            "shop/admin.py:app",
        ),
        (
            "Dockerfile",
            "FROM a\nCMD fastapi run main.py",
            "main.py:app",
        ),
    ] {
        let build = detect::find(&tree(file, text)).unwrap().build;
        assert!(
            matches!(&build, Build::Adapter { entry, .. } if entry == expected),
            "{text}: {build:?}"
        );
    }
}

#[test]
fn the_messages_of_the_resolver_become_warnings() {
    let messages = "Resolving\nwarning: raised\nerror: native: lxml\n  Replace it\n";
    let names = "flask\ncelery\napscheduler\nchannels\naiosqlite\nspin-sdk\nujson\ncompile ujson\n";
    let resolver::Report { warnings, compile } = resolver::interpret(names, messages, false, false);
    assert_eq!(compile, ["ujson"]);
    assert_eq!(warnings[..2], ["raised", "native: lxml\n  Replace it"]);
    assert!(matches!(&warnings[2..], [last] if last.starts_with("spin-sdk: ")));
    assert_eq!(
        resolver::interpret("", "Traceback\n  File\nKeyError", false, false).warnings,
        ["the packages were not checked: KeyError"]
    );
}
