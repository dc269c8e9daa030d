//! `euston new`: a project from a template. See docs/guides/languages.md.

use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
use euston_api::names;
use euston_builder::language::Language;
use euston_builder::toolchain::Missing;
use euston_builder::{languages, template};
use serde_json::json;

use crate::common::output::{self, Format};

#[derive(clap::Args, Debug)]
pub(crate) struct NewArgs {
    /// Name of the application and of its directory
    #[arg(value_parser = name)]
    name: String,
    /// Language of the project
    #[arg(short, long, value_parser = language())]
    template: &'static Language,
}

fn language() -> impl TypedValueParser<Value = &'static Language> {
    let all = languages::ALL.iter().filter(|one| one.has_template());
    PossibleValuesParser::new(all.map(|one| PossibleValue::new(one.name).help(one.summary)))
        .try_map(|name| languages::named(&name).ok_or("there is no such template"))
}

fn name(text: &str) -> Result<String, String> {
    let problem = names::dns1035_label(text).into_iter().next();
    problem.map_or_else(|| Ok(text.to_owned()), Err)
}

/// Runs the command. A missing toolchain is only a warning.
///
/// # Errors
/// If one of the files exists or cannot be written.
pub(crate) async fn run(args: &NewArgs, format: Format) -> anyhow::Result<()> {
    let NewArgs { name, template } = args;
    let paths = template::create(template, name)?;
    let missing = (template.missing_tools)().await;
    if format == Format::Json {
        return output::json(&json!({"name": name, "files": paths, "missing": missing}));
    }
    output::text(&format!("Created {name}/ with {}\n", paths.join(", ")))?;
    for Missing { tool, install, .. } in &missing {
        eprintln!("\nwarning: the build needs {tool}. Install it with\n\n  {install}");
    }
    output::text(&format!(
        "\nBuild and run it with\n\n  cd {name}\n  euston deploy   # needs a cluster, such as `euston dev`\n"
    ))
}
