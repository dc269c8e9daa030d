//! The examples that pages show are those of the repository, and work.

use euston_tests::wait::until;

use super::markdown::Page;
use super::{read, root};
use crate::cluster::{Cluster, guest};
use crate::web::get_once;

#[test]
fn the_code_of_each_language_is_that_of_its_template() {
    let blocks = Page::parse(&read("docs/guides/languages.md")).blocks;
    let files = [
        "rust/src/lib.rs",
        "typescript/src/index.ts",
        "python/src/app.py",
    ];
    assert_eq!(blocks.len(), files.len());
    for (block, file) in blocks.iter().zip(files) {
        let source = read(&format!("cli/templates/{file}"));
        assert!(source.contains(&block.text), "{file}: {}", block.text);
    }
}

/// With the arguments of `wasm-examples/shop.sh`.
#[tokio::test]
async fn the_cookie_shop_serves_its_stock() {
    let image = |name: &str| format!("--image={name}:v1={}", guest(&format!("{name}.wasm")));
    let manifest = root().join("wasm-examples/shop.yaml");
    let manifest = manifest.to_str().unwrap();
    let _cluster = Cluster::start(&[&image("backend"), &image("frontend"), "-f", manifest]);
    let page = until("the shop serves", || get_once("http://127.0.0.1:30080/")).await;
    assert!(page.contains("ginger snap"), "{page}");
}
