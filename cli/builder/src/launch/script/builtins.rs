//! The commands that change a shell's variables, arguments and directory.

use std::rc::Rc;

use super::Shell;
use crate::launch::step::Variable;
use crate::shell::{self, Command};

const VARIABLES_MAX: usize = 600;

fn is_name(word: &str) -> bool {
    word.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
        && word.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
}

fn unknown(place: &str) -> Variable {
    Variable {
        place: place.to_owned(),
        value: None,
    }
}

impl Shell<'_> {
    /// `NAME=VALUE`, or `None` for another word.
    pub(super) fn assignment(
        &self,
        place: &str,
        word: &str,
        is_certain: bool,
    ) -> Option<(String, Variable)> {
        let (name, value) = word.split_once('=')?;
        let (place, value) = (place.to_owned(), self.value(value).filter(|_| is_certain));
        is_name(name).then(|| (name.to_owned(), Variable { place, value }))
    }

    pub(super) fn export(&mut self, name: String, variable: Variable) {
        self.scope.local.remove(&name);
        if self.scope.exported.len() < VARIABLES_MAX {
            Rc::make_mut(&mut self.scope.exported).insert(name, variable);
        }
    }

    fn assign(&mut self, name: String, variable: Variable) {
        match self.scope.exports_all || self.scope.exported.contains_key(&name) {
            true => self.export(name, variable),
            false => drop(self.scope.local.insert(name, variable)),
        }
    }

    /// Applies a command that changes the shell itself, and returns whether that is its whole effect.
    pub(super) fn builtin(&mut self, place: &str, command: &Command) -> bool {
        let (words, is_certain) = (&command.words, !command.is_conditional);
        let has_option = |sign: char, letter: char| {
            words
                .iter()
                .any(|word| word.starts_with(sign) && word.contains(letter))
        };
        match words[0].as_str() {
            "cd" | "pushd" => {
                let target = words.get(1).and_then(|word| self.value(word));
                let moved = target.and_then(|path| self.step(place, Vec::new()).image_path(&path));
                self.scope.working_dir = moved;
            }
            "set" if words.get(1).is_some_and(|word| word == "--") && is_certain => {
                self.scope.arguments = self.expanded(&words[2..]).0;
            }
            "set" if !words.iter().any(|word| word == "--") => {
                let has_sign = |sign| {
                    has_option(sign, 'a')
                        || has_option(sign, 'o') && words.iter().any(|word| word == "allexport")
                };
                self.scope.exports_all =
                    (self.scope.exports_all || has_sign('-')) && !has_sign('+');
            }
            "shift" if is_certain && !self.scope.arguments.is_empty() => {
                drop(self.scope.arguments.remove(0))
            }
            ":" if !command.has_output => self.assign_defaults(place, &words[1..], is_certain),
            "unset" => self.unset(place, &words[1..], is_certain),
            "export" if has_option('-', 'n') => self.unset(place, &words[1..], is_certain),
            "export" => return self.export_all(place, &words[1..], is_certain),
            "declare" | "typeset" | "local" if has_option('-', 'x') => {
                return self.export_all(place, &words[1..], is_certain);
            }
            first => {
                let words =
                    &words[usize::from(["local", "readonly", "declare"].contains(&first))..];
                let all = words
                    .iter()
                    .map(|word| self.assignment(place, word, is_certain));
                let Some(all) = all.collect::<Option<Vec<_>>>() else {
                    return false;
                };
                for (name, variable) in all {
                    self.assign(name, variable);
                }
            }
        }
        true
    }

    /// Applies the words of the form `${NAME:=DEFAULT}`.
    fn assign_defaults(&mut self, place: &str, words: &[String], is_certain: bool) {
        for word in words {
            let written = shell::written(word);
            let name = written
                .strip_prefix("${")
                .and_then(|rest| rest.split_once('='));
            let text = name.map(|(name, _)| format!("{}={word}", name.trim_end_matches(':')));
            if let Some((name, variable)) =
                text.and_then(|text| self.assignment(place, &text, is_certain))
            {
                self.assign(name, variable);
            }
        }
    }

    fn unset(&mut self, place: &str, names: &[String], is_certain: bool) {
        for name in names {
            self.scope.local.remove(name);
            let old = Rc::make_mut(&mut self.scope.exported).remove(name);
            if old.is_some() && !is_certain {
                self.export(name.clone(), unknown(place));
            }
        }
    }

    /// Returns whether the names of all variables are known.
    fn export_all(&mut self, place: &str, words: &[String], is_certain: bool) -> bool {
        let mut is_known = true;
        for word in words.iter().filter(|word| !word.starts_with('-')) {
            if let Some((name, variable)) = self.assignment(place, word, is_certain) {
                self.export(name, variable);
            } else if !is_name(word) {
                is_known = false;
            } else if word != "PORT" || self.scope.local.contains_key(word) {
                let old = self.scope.local.get(word).or(self.scope.exported.get(word));
                self.export(word.clone(), old.cloned().unwrap_or_else(|| unknown(place)));
            }
        }
        is_known
    }
}
