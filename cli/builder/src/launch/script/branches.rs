//! Decides the branches of `if` and `case` that depend only on a script's arguments, as in `start.sh production`.
//!
//! A condition on a variable stays open, because a deployment may set that.

use crate::shell::{self, Command, Keyword};

/// The compound commands around a command, from the outermost. In each field, `None` means that it is not known.
#[derive(Default)]
pub(super) struct Branches(Vec<Compound>);

#[derive(Default)]
struct Compound {
    /// Whether its current branch runs.
    runs: Option<bool>,
    /// Whether a branch up to the current one runs.
    has_run: Option<bool>,
    /// The results of the commands since `if` or `elif`.
    tests: Vec<Option<bool>>,
    /// The value that `case` compares.
    subject: Option<String>,
    /// A function has its own arguments.
    is_block: bool,
}

impl Compound {
    fn begin_branch(&mut self, matches: Option<bool>) {
        (self.runs, self.has_run) = match (self.has_run, matches) {
            (Some(true), _) | (_, Some(false)) => (Some(false), self.has_run),
            (Some(false), Some(true)) => (Some(true), Some(true)),
            (_, matches) => (None, matches),
        };
    }
}

impl Branches {
    /// Takes the script's commands in order, and returns whether this one's branch runs.
    pub(super) fn advance(&mut self, command: &Command, arguments: &[String]) -> Option<bool> {
        for keyword in &command.keywords {
            self.apply(keyword, arguments);
        }
        let result = self.test(&command.words, arguments);
        if let Some(last) = self.0.last_mut() {
            last.tests.push(result);
        }
        let mut runs = self.0.iter().map(|compound| compound.runs);
        match runs.clone().any(|one| one == Some(false)) {
            true => Some(false),
            false => runs.all(|one| one.is_some()).then_some(true),
        }
    }

    fn apply(&mut self, keyword: &Keyword, arguments: &[String]) {
        let mut new = Compound {
            has_run: Some(false),
            ..Compound::default()
        };
        match keyword {
            Keyword::If => {}
            Keyword::Block => new.is_block = true,
            Keyword::Case(word) => new.subject = self.value(word, arguments),
            Keyword::End => return drop(self.0.pop()),
            _ => return self.continue_last(keyword),
        }
        self.0.push(new);
    }

    fn continue_last(&mut self, keyword: &Keyword) {
        let Some(last) = self.0.last_mut() else {
            return;
        };
        match (keyword, &last.tests[..]) {
            (Keyword::Elif, _) => (last.runs, last.tests) = (None, Vec::new()),
            (Keyword::Then, &[only]) => last.begin_branch(only),
            (Keyword::Then, _) => last.begin_branch(None),
            (Keyword::Else, _) => last.begin_branch(Some(true)),
            (Keyword::Patterns(patterns), _) => {
                let matches = matches(last.subject.as_deref(), patterns);
                last.begin_branch(matches);
            }
            _ => last.tests.push(None),
        }
    }

    fn value(&self, word: &str, arguments: &[String]) -> Option<String> {
        let argument = |name: &str| match name.parse::<usize>() {
            Ok(number @ 1..) => arguments.get(number - 1).cloned().map(Some),
            _ => Some(None),
        };
        // An argument whose value is not known keeps its variables.
        let value = shell::expand(word, argument).filter(|value| !value.contains('$'));
        value.filter(|_| !self.0.iter().any(|compound| compound.is_block))
    }

    /// The result of a comparison of two words.
    fn test(&self, words: &[String], arguments: &[String]) -> Option<bool> {
        let words = Vec::from_iter(words.iter().map(String::as_str));
        let (["[" | "[[", left, operator, right, "]" | "]]"] | ["test", left, operator, right]) =
            words[..]
        else {
            return None;
        };
        let right = self.value(right, arguments).filter(|one| is_plain(one))?;
        let is_equal = self.value(left, arguments)? == right;
        ["=", "==", "!="]
            .contains(&operator)
            .then_some(is_equal != (operator == "!="))
    }
}

fn is_plain(pattern: &str) -> bool {
    !shell::written(pattern).contains(['*', '?', '[', '$'])
}

fn matches(subject: Option<&str>, patterns: &[String]) -> Option<bool> {
    let subject = subject?;
    match patterns.iter().any(|one| one == subject || one == "*") {
        true => Some(true),
        false => patterns.iter().all(|one| is_plain(one)).then_some(false),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The arguments are `web` and an unknown one. `+` marks a command that runs, and `-` one that does not.
    #[test]
    fn only_conditions_on_known_arguments_are_decided() {
        for (script, expected) in [
            (
                r#"if [ "$1" = job ]; then a; elif [[ $1 == web ]]; then b; else c; fi; d"#,
                "-a +b -c +d",
            ),
            ("if test $1 != web; then a; else b; fi", "-a +b"),
            (
                "if [ $MODE = web ]; then a; elif [ $1 = web ]; then b; else c; fi",
                "a b -c",
            ),
            (
                "if [ $2 = web ]; then a; fi; if ! [ $1 = web ]; then b; fi",
                "a b",
            ),
            ("if [ $1 = web ] && [ -f x ]; then a; fi", "a"),
            ("case $1 in job) ;; x|web) a;; *) b;; esac", "+a -b"),
            (
                "case ${3:-x} in
 web) a;;
 *)
 b;;
esac",
                "-a +b",
            ),
            ("case $1 in w*) a;; *) b;; esac", "a b"),
            (
                "f() { case $1 in job) a;; esac; }; if f && [ $1 = web ]; then b; fi",
                "a b",
            ),
        ] {
            let (mut branches, arguments) = (Branches::default(), ["web".into(), "$A".into()]);
            let found = shell::commands(script).into_iter().filter_map(|one| {
                let mark = match branches.advance(&one, &arguments) {
                    Some(true) => "+",
                    Some(false) => "-",
                    None => "",
                };
                (one.words.len() == 1).then(|| format!("{mark}{}", one.words[0]))
            });
            assert_eq!(Vec::from_iter(found).join(" "), expected, "{script}");
        }
    }
}
