//! Application variables and `{{ name }}` templates.

use std::collections::BTreeMap;

use crate::app::{App, Component};
use crate::error::{Result, fail};

/// Bounds all expanded templates of an application together: a small image can repeat a long default many times.
const EXPANDED_BYTES_MAX: usize = 32 << 20;

/// The values of an application's variables. Not `Debug`, because values can be secret.
#[derive(Clone, Default)]
pub struct Variables(BTreeMap<String, String>);

impl Variables {
    /// Takes each value from the first of `SPIN_VARIABLE_<NAME>`, `<NAME>` and the default. Spin's containerd shim
    /// accepts both names. `env` looks up an environment variable of the container.
    ///
    /// # Errors
    /// Names every required variable without a value.
    pub fn resolve(app: &App, env: impl Fn(&str) -> Option<String>) -> Result<Self> {
        let mut values = Self::default();
        let mut missing = Vec::new();
        for (name, variable) in &app.variables {
            let env_name = variable_env_name(name);
            let value = env(&env_name).or_else(|| env(&name.to_ascii_uppercase()));
            if let Some(value) = value.or_else(|| variable.default.clone()) {
                values.0.insert(name.clone(), value);
            } else {
                missing.push(format!("{name} ({env_name})"));
            }
        }
        if !missing.is_empty() {
            fail!("required variables are not set: {}", missing.join(", "));
        }
        let mut bytes = 0;
        for template in app.templates() {
            bytes += values
                .parts(template)?
                .iter()
                .map(|part| part.len())
                .sum::<usize>();
            if bytes > EXPANDED_BYTES_MAX {
                fail!("variables expand to more than {EXPANDED_BYTES_MAX} bytes");
            }
        }
        Ok(values)
    }

    /// Replaces each `{{ name }}`. Braces in a value are not expanded again.
    ///
    /// # Errors
    /// If the template is malformed or refers to an undeclared variable.
    pub fn expand(&self, template: &str) -> Result<String> {
        Ok(self.parts(template)?.concat())
    }

    /// The variables that a component can read.
    ///
    /// # Errors
    /// As [`Self::expand`].
    pub fn of(&self, component: &Component) -> Result<BTreeMap<String, String>> {
        (component.config.iter())
            .map(|(name, template)| Ok((name.clone(), self.expand(template)?)))
            .collect()
    }

    fn parts<'a>(&'a self, template: &'a str) -> Result<Vec<&'a str>> {
        substitute(template, |name| self.0.get(name).map(String::as_str))
    }
}

fn substitute<'a>(
    mut template: &'a str,
    lookup: impl Fn(&str) -> Option<&'a str>,
) -> Result<Vec<&'a str>> {
    let mut parts = Vec::new();
    while let Some((literal, opened)) = template.split_once("{{") {
        let Some((name, rest)) = opened.split_once("}}") else {
            fail!("\"{{{{\" has no closing \"}}}}\"");
        };
        let Some(value) = lookup(name.trim()) else {
            fail!("{:?} is not declared in [variables]", name.trim());
        };
        parts.extend([literal, value]);
        template = rest;
    }
    parts.push(template);
    Ok(parts)
}

pub(crate) fn check_template(app: &App, template: &str) -> Result<()> {
    substitute(template, |name| app.variables.get(name).map(|_| "")).map(drop)
}

/// The environment variable that sets an application variable.
pub fn variable_env_name(name: &str) -> String {
    format!("SPIN_VARIABLE_{}", name.to_ascii_uppercase())
}

/// Checks the syntax of a variable's name.
///
/// # Errors
/// Unless the name starts with a letter and consists of lowercase alphanumeric words joined by single underscores.
pub fn check_variable_name(name: &str) -> Result<()> {
    let is_word = |word: &str| {
        !word.is_empty() && word.bytes().all(|b| matches!(b, b'a'..=b'z' | b'0'..=b'9'))
    };
    if !name.starts_with(|c: char| c.is_ascii_lowercase()) || !name.split('_').all(is_word) {
        fail!("invalid variable name {name:?}: use lower_snake_case, starting with a letter");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::testing::{app, assert_fails, seeded};

    fn resolve(app: &App, env: &[(&str, &str)]) -> Result<Variables> {
        let env: BTreeMap<_, _> = env.iter().copied().collect();
        Variables::resolve(app, |name| env.get(name).map(|value| value.to_string()))
    }

    #[test]
    fn the_prefixed_name_overrides_the_plain_name_and_the_default() {
        let app = app();
        let title = |env: &[_]| {
            resolve(&app, env).unwrap().of(&app.components[0]).unwrap()["title"].clone()
        };
        let token = ("SPIN_VARIABLE_TOKEN", "");
        assert_eq!(title(&[token]), "oat shop");
        assert_eq!(title(&[token, ("FLAVOUR", "rye")]), "rye shop");
        assert_eq!(
            title(&[token, ("FLAVOUR", "rye"), ("SPIN_VARIABLE_FLAVOUR", "fig")]),
            "fig shop"
        );
        assert_fails(resolve(&app, &[]), "token (SPIN_VARIABLE_TOKEN)");
    }

    #[test]
    fn expansion_is_bounded() {
        let mut app = app();
        app.redis[0].channel = "{{token}}".repeat(1000);
        assert_fails(
            resolve(&app, &[("TOKEN", &"x".repeat(100_000))]),
            "expand to more than",
        );
    }

    #[test]
    fn names_are_lower_snake_case() {
        assert_eq!(check_variable_name("db_2_url"), Ok(()));
        for name in ["", "Db", "2db", "_db", "db_", "db__url", "db-url"] {
            assert_fails(check_variable_name(name), "invalid variable name");
        }
    }

    proptest! {
        #![proptest_config(seeded())]

        #[test]
        fn values_are_inserted_verbatim(text in "[a-z} é]{0,6}", value in "(\\{\\{token\\}\\}|.){0,6}") {
            let variables = resolve(&app(), &[("TOKEN", &value)]).unwrap();
            let expanded = variables.expand(&[&text, "{{ token}}", &text].concat()).unwrap();
            prop_assert_eq!(expanded, format!("{text}{value}{text}"));
        }
    }
}
