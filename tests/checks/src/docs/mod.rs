//! The manual agrees with the repository.

mod needs_setup;

use euston_checks::markdown::Page;
use euston_checks::repository::read;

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
