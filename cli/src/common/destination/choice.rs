//! Decides between the flags, the project and the kubeconfig. No I/O.

use std::path::Path;

use anyhow::bail;

use super::project::ProjectFile;
use crate::common::cluster::{Contexts, DEFAULT_NAMESPACE};

/// What a command uses unless the project's edition directs all commands.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum FirstEdition {
    /// The kubeconfig's context and its namespace.
    Kubeconfig,
    /// The kubeconfig's context, and the namespace `default`.
    DefaultNamespace,
    /// The project of the command's path, but none above it.
    Project,
}

/// What a command addresses, and what it does there.
#[derive(Clone, Copy)]
pub(crate) struct Access<'a> {
    pub(super) path: &'a Path,
    pub(super) is_namespaced: bool,
    pub(super) is_destructive: bool,
    pub(super) is_confirmed: bool,
    namespace: Option<&'a str>,
    first_edition: FirstEdition,
}

impl<'a> Access<'a> {
    /// A command for a whole cluster.
    pub(crate) fn cluster() -> Self {
        Self {
            path: Path::new("."),
            is_namespaced: false,
            is_destructive: false,
            is_confirmed: false,
            namespace: None,
            first_edition: FirstEdition::Kubeconfig,
        }
    }

    /// A command for one namespace, with its `--namespace`.
    pub(crate) fn namespaced(namespace: Option<&'a str>, first_edition: FirstEdition) -> Self {
        Self {
            is_namespaced: true,
            namespace,
            first_edition,
            ..Self::cluster()
        }
    }

    /// The project of `path`, if it has one, replaces that of the current directory.
    pub(crate) fn for_path(self, path: &'a Path) -> Self {
        Self { path, ..self }
    }

    /// Whether the command can delete or overwrite something.
    pub(crate) fn destructive(self, is_destructive: bool) -> Self {
        Self {
            is_destructive,
            ..self
        }
    }

    /// Whether `--yes` was given.
    pub(crate) fn confirmed(self, is_confirmed: bool) -> Self {
        Self {
            is_confirmed,
            ..self
        }
    }

    /// `context` is that of `--context`.
    ///
    /// # Errors
    /// If the command follows a file that is unusable.
    pub(super) fn choose(
        self,
        context: Option<&'a str>,
        project: Option<&'a ProjectFile>,
    ) -> anyhow::Result<Choice<'a>> {
        let flags_suffice = context.is_some() && (self.namespace.is_some() || !self.is_namespaced);
        let project = project.filter(|_| !flags_suffice);
        let follows = |project: &&ProjectFile| {
            project.directs_all_commands
                || (project.is_direct && self.first_edition == FirstEdition::Project)
        };
        let mut choice = Choice {
            context,
            namespace: self.namespace,
            namespace_flag: self.namespace,
            ignored: None,
            ignores_context_namespace: false,
        };
        match project.filter(follows).map(|one| (&one.path, &one.keys)) {
            Some((path, Err(why))) => bail!("{}: {why}", path.display()),
            Some((_, Ok(keys))) => {
                choice.context = context.or(keys.context.as_deref());
                choice.namespace = self.namespace.or(keys.namespace.as_deref());
            }
            None => {
                choice.ignored = project;
                if self.first_edition == FirstEdition::DefaultNamespace && self.namespace.is_none()
                {
                    choice.namespace = Some(DEFAULT_NAMESPACE);
                    choice.ignores_context_namespace = true;
                }
            }
        }
        Ok(choice)
    }
}

/// The kubeconfig decides what is `None`.
pub(super) struct Choice<'a> {
    pub(super) context: Option<&'a str>,
    pub(super) namespace: Option<&'a str>,
    /// Whether [`FirstEdition::DefaultNamespace`] chose the namespace.
    pub(super) ignores_context_namespace: bool,
    namespace_flag: Option<&'a str>,
    /// A project that the command does not follow.
    ignored: Option<&'a ProjectFile>,
}

impl Choice<'_> {
    /// The end of a warning, if a deployment with the same flags may go elsewhere than to `context` and `namespace`, which
    /// the command uses.
    pub(super) fn conflict(
        &self,
        contexts: &Contexts,
        context: &str,
        namespace: Option<&str>,
    ) -> Option<String> {
        let project = self.ignored?;
        let path = project.path.display();
        let keys = match &project.keys {
            Ok(keys) => keys,
            Err(why) => {
                return Some(format!(
                    "{path} is invalid, and may select another target: {why}"
                ));
            }
        };
        let wanted = self.context.or(keys.context.as_deref()).unwrap_or(context);
        let server = |name| contexts.get(name).map(|entry| &entry.server);
        let (other, flag) = if server(wanted) == server(context) {
            let named = self.namespace_flag.or(keys.namespace.as_deref());
            let wanted = named.unwrap_or(&contexts.get(wanted)?.namespace);
            (wanted != namespace?).then(|| (format!("namespace {wanted}"), "--namespace"))?
        } else {
            (format!("context {wanted:?}"), "--context")
        };
        Some(format!(
            "{path} deploys to the {other}. Choose with {flag}, or add `edition = 2` to that file to follow it"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::FirstEdition::{DefaultNamespace, Kubeconfig, Project};
    use super::*;
    use crate::common::cluster::ContextEntry;

    const STAGING: &str = "context = 'staging'\nnamespace = 'team'";

    /// `CONTEXT/NAMESPACE`, with `!` after a warning; or `error`. The current context is `production`.
    fn outcome(access: Access, context: Option<&str>, text: &str, is_direct: bool) -> String {
        let contexts = [
            ("production", "a", "default"),
            ("alias", "a", "default"),
            ("shop", "a", "shop"),
            ("staging", "b", "trial"),
        ];
        let contexts = Contexts::from(contexts.map(|(name, server, namespace)| {
            let (server, namespace) = (Some(server.to_owned()), namespace.to_owned());
            (name.to_owned(), ContextEntry { server, namespace })
        }));
        let project = ProjectFile::parse("euston.toml".into(), is_direct, text);
        let Ok(choice) = access.choose(context, Some(&project)) else {
            return "error".to_owned();
        };
        let context = choice.context.unwrap_or("production");
        let namespace = choice.namespace.unwrap_or(&contexts[context].namespace);
        let namespace = access.is_namespaced.then_some(namespace);
        let mark = choice
            .conflict(&contexts, context, namespace)
            .map_or("", |_| "!");
        format!("{context}/{}{mark}", namespace.unwrap_or_default())
    }

    #[test]
    fn the_second_edition_directs_every_command_unless_a_flag_does() {
        for (context, namespace, keys, expected) in [
            (None, None, STAGING, "staging/team"),
            (None, None, "context = 'staging'", "staging/trial"),
            (None, None, "", "production/default"),
            (Some("shop"), None, STAGING, "shop/team"),
            (None, Some("mine"), STAGING, "staging/mine"),
            (None, None, "[", "error"),
            (Some("shop"), None, "[", "error"),
            (Some("shop"), Some("mine"), "[", "shop/mine"),
        ] {
            for first in [Kubeconfig, DefaultNamespace, Project] {
                let access = Access::namespaced(namespace, first);
                let text = format!("edition = 2\n{keys}");
                assert_eq!(outcome(access, context, &text, false), expected, "{keys}");
            }
        }
    }

    #[test]
    fn the_first_edition_keeps_its_targets_and_warns_if_they_differ() {
        let [db, kv, app] =
            [Kubeconfig, DefaultNamespace, Project].map(|first| Access::namespaced(None, first));
        let named = Access::namespaced(Some("mine"), Kubeconfig);
        for (access, context, keys, expected) in [
            (db, None, "", "production/default"),
            (db, None, STAGING, "production/default!"),
            (db, None, "namespace = 'team'", "production/default!"),
            (db, None, "context = 'alias'", "production/default"),
            (db, None, "context = 'shop'", "production/default!"),
            (db, None, "context = 'absent'", "production/default!"),
            (db, None, "[", "production/default!"),
            (db, Some("shop"), "context = 'staging'", "shop/shop"),
            (db, Some("staging"), STAGING, "staging/trial!"),
            (named, None, "namespace = 'team'", "production/mine"),
            (named, None, STAGING, "production/mine!"),
            (kv, Some("shop"), "", "shop/default!"),
            (app, None, STAGING, "staging/team"),
            (app, None, "[", "error"),
            (Access::cluster(), None, "namespace = 'team'", "production/"),
            (Access::cluster(), None, STAGING, "production/!"),
        ] {
            assert_eq!(outcome(access, context, keys, true), expected, "{keys}");
        }
        assert_eq!(outcome(app, None, STAGING, false), "production/default!");
    }
}
