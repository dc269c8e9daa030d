//! The table `[packages]`: how an adapter installs a project's packages.

use crate::content::Adapter;
use crate::reader::{Invalid, Reader};
use crate::values;

/// The content of `[packages]`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Packages {
    /// `install = "project"`: the build does what the project's own tools do.
    pub installs_project: bool,
    /// Python packages that are left out.
    pub omit: Vec<String>,
    /// Python requirements that replace all others of the same package.
    pub overrides: Vec<String>,
    /// Native Python packages whose own build may run.
    pub compile: Vec<String>,
    /// The Python project's own optional dependencies that are installed.
    pub extras: Vec<String>,
    /// Node.js dependencies whose install scripts run.
    pub scripts: Vec<String>,
}

impl Packages {
    pub(crate) fn read(keys: &mut Reader) -> Result<Self, Invalid> {
        let installs_project = keys.string("packages.install", |text| match text {
            "project" | "dependencies" => Ok(text == "project"),
            _ => Err("expected project or dependencies".to_owned()),
        })?;
        Ok(Self {
            installs_project: installs_project.unwrap_or_default(),
            omit: keys.list("packages.omit", name)?,
            overrides: keys.list("packages.override", requirement)?,
            compile: keys.list("packages.compile", name)?,
            extras: keys.list("packages.extras", name)?,
            scripts: keys.list("packages.scripts", name)?,
        })
    }

    pub(crate) fn check_combinations(
        &self,
        keys: &mut Reader,
        adapter: Option<Adapter>,
    ) -> Result<(), Invalid> {
        let is_python = adapter == Some(Adapter::Python);
        let is_node = adapter == Some(Adapter::Typescript);
        for (key, applies, why) in [
            (
                "packages.install",
                is_python || is_node,
                "requires the adapter python or typescript",
            ),
            ("packages.omit", is_python, "requires the adapter python"),
            ("packages.compile", is_python, "requires the adapter python"),
            ("packages.extras", is_python, "requires the adapter python"),
            (
                "packages.extras",
                self.installs_project,
                "requires `install = \"project\"`",
            ),
            (
                "packages.override",
                is_python,
                "requires the adapter python",
            ),
            (
                "packages.scripts",
                is_node,
                "requires the adapter typescript",
            ),
            (
                "packages.scripts",
                self.installs_project,
                "requires `install = \"project\"`",
            ),
        ] {
            keys.require(key, applies, why)?;
        }
        Ok(())
    }
}

fn name(text: &str) -> Result<String, String> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.@/".contains(c);
    match text.chars().all(is_allowed) && !text.starts_with('-') {
        true => values::nonempty(text),
        false => Err("expected the name of a package, without a version".to_owned()),
    }
}

fn requirement(text: &str) -> Result<String, String> {
    match text.starts_with(|c: char| c.is_ascii_alphanumeric()) && !text.contains(char::is_control)
    {
        true => Ok(text.to_owned()),
        false => Err("expected a requirement, such as \"kombu>=5.5\"".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use crate::Settings;

    #[test]
    fn a_key_that_the_adapter_would_not_apply_is_refused() {
        for (adapter, keys, expected) in [
            ("python", "install = 'project'", "installs_project: true"),
            ("python", "install = 'all'", "project or dependencies"),
            ("python", "omit = ['a==1']", "without a version"),
            ("python", "override = ['-r a']", "a requirement"),
            ("python", "override = ['a>=1']", "overrides: [\"a>=1\"]"),
            ("python", "compile = ['a']", "compile: [\"a\"]"),
            ("python", "extras = ['a']", "install = \"project\""),
            ("typescript", "compile = ['a']", "the adapter python"),
            ("python", "scripts = ['a']", "the adapter typescript"),
            ("typescript", "scripts = ['@a/b']", "install = \"project\""),
            ("typescript", "omit = ['a']", "the adapter python"),
            ("go", "install = 'project'", "python or typescript"),
        ] {
            let text =
                format!("build = {{ adapter = '{adapter}', entry = 'a' }}\n[packages]\n{keys}");
            let found = Settings::parse(&text).map_or_else(
                |error| error.to_string(),
                |file| format!("{:?}", file.packages),
            );
            assert!(found.contains(expected), "{text}: {found}");
        }
    }
}
