//! The manual agrees with the repository.

mod needs_setup;

use euston_checks::markdown::Page;
use euston_checks::repository::read;

#[test]
fn the_build_of_each_guide_is_that_of_its_template() {
    for language in ["python", "typescript"] {
        let blocks = Page::parse(&read(&format!("docs/guides/{language}.md"))).blocks;
        let build = blocks.iter().find(|one| one.text.starts_with("[build]"));
        let (build, file) = (
            build.unwrap(),
            format!("cli/builder/src/{language}/template/euston.toml"),
        );
        assert!(read(&file).contains(&build.text), "{file}: {}", build.text);
    }
}
