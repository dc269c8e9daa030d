//! Replaces the variables and escapes in one value.

use std::borrow::Cow;
use std::collections::BTreeMap;

use super::{Outside, Reason};

const DEPTH_MAX: usize = 16;
/// Of one value.
const WARNINGS_MAX: usize = 16;

pub(super) struct Expander<'a> {
    own: &'a BTreeMap<String, String>,
    outside: Outside<'a>,
    bytes_max: usize,
    value: String,
    warnings: Vec<Reason>,
}

#[derive(Clone, Copy)]
struct Context {
    is_quoted: bool,
    /// False in the text of a `${NAME:-TEXT}` that does not apply, of which only the syntax is checked.
    is_used: bool,
    /// The number of enclosing `${`.
    depth: usize,
}

impl<'a> Expander<'a> {
    pub(super) fn new(
        own: &'a BTreeMap<String, String>,
        outside: Outside<'a>,
        bytes_max: usize,
    ) -> Self {
        Self {
            own,
            outside,
            bytes_max,
            value: String::new(),
            warnings: Vec::new(),
        }
    }

    pub(super) fn finish(self) -> (String, Vec<Reason>) {
        (self.value, self.warnings)
    }

    pub(super) fn warn(&mut self, reason: Reason) {
        if self.warnings.len() < WARNINGS_MAX && !self.warnings.contains(&reason) {
            self.warnings.push(reason);
        }
    }

    /// Appends literal text.
    pub(super) fn push(&mut self, text: &str) -> Result<(), Reason> {
        if self.value.len() + text.len() > self.bytes_max {
            return Err(Reason::TooLarge);
        }
        self.value.push_str(text);
        Ok(())
    }

    /// Appends a value that has no quotes, or had double quotes.
    pub(super) fn expand(&mut self, text: &str, is_quoted: bool) -> Result<(), Reason> {
        let context = Context {
            is_quoted,
            is_used: true,
            depth: 0,
        };
        self.text(text, context).map(drop)
    }

    /// Reads to the end, or past the `}` that closes the enclosing `${`. Returns the rest, as do the functions below.
    fn text<'t>(&mut self, mut rest: &'t str, context: Context) -> Result<&'t str, Reason> {
        let mut open_braces = 0_usize;
        while let Some(c) = rest.chars().next() {
            let mut literal;
            (literal, rest) = rest.split_at(c.len_utf8());
            match c {
                '$' if rest.starts_with('{') => {
                    (literal, rest) = ("", self.braced(&rest[1..], context)?)
                }
                '$' if rest.starts_with(begins_name) => {
                    (literal, rest) = ("", self.bare(rest, context)?)
                }
                '$' if rest.starts_with('$') => {
                    self.warn(Reason::DoubleDollar);
                    rest = &rest[1..];
                }
                '$' if rest.starts_with('(') => self.warn(Reason::Command),
                '\\' => (literal, rest) = self.escape(rest, context)?,
                '{' => open_braces += 1,
                '}' if open_braces == 0 && context.depth > 0 => return Ok(rest),
                '}' => open_braces = open_braces.saturating_sub(1),
                _ => {}
            }
            if context.is_used {
                self.push(literal)?;
            }
        }
        match context.depth {
            0 => Ok(rest),
            _ => Err(Reason::UnsupportedForm),
        }
    }

    /// What a `\` before `rest` stands for.
    fn escape<'t>(
        &mut self,
        rest: &'t str,
        context: Context,
    ) -> Result<(&'t str, &'t str), Reason> {
        match (context.is_quoted, rest.chars().next()) {
            (true, Some('n')) => return Ok(("\n", &rest[1..])),
            (true, Some('r')) => return Ok(("\r", &rest[1..])),
            (true, Some('t')) => return Ok(("\t", &rest[1..])),
            (true, Some('\\' | '"' | '$')) => return Ok(rest.split_at(1)),
            // Compose makes control characters of these without documenting it.
            (true, Some('a' | 'b' | 'f' | 'v' | '0')) => return Err(Reason::UnsupportedEscape),
            (_, None | Some(' ' | '\n' | '\\' | '$' | '"' | '\'' | 'n')) => {
                self.warn(Reason::BackslashKept)
            }
            _ => {}
        }
        Ok(("\\", rest))
    }

    fn bare<'t>(&mut self, text: &'t str, context: Context) -> Result<&'t str, Reason> {
        let (name, rest) = split_name(text);
        if context.is_used && !self.push_variable(name, false)? {
            return Err(Reason::UndefinedWord);
        }
        Ok(rest)
    }

    fn braced<'t>(&mut self, text: &'t str, context: Context) -> Result<&'t str, Reason> {
        if context.depth == DEPTH_MAX {
            return Err(Reason::TooDeep);
        }
        if !text.starts_with(begins_name) {
            return Err(Reason::UnsupportedForm);
        }
        let (name, rest) = split_name(text);
        if let Some(rest) = rest.strip_prefix('}') {
            if context.is_used && !self.push_variable(name, false)? {
                return Err(Reason::Undefined(name.to_owned()));
            }
            return Ok(rest);
        }
        let empty_is_unset = rest.starts_with(':');
        let rest = &rest[usize::from(empty_is_unset)..];
        let uses_text = match rest.chars().next() {
            Some('-' | '+' | '?') if !context.is_used => false,
            Some('-') => !self.push_variable(name, empty_is_unset)?,
            Some('+') => self.look_up(name, empty_is_unset).is_some(),
            Some('?') if self.push_variable(name, empty_is_unset)? => false,
            Some('?') => return Err(Reason::Required(name.to_owned())),
            _ => return Err(Reason::UnsupportedForm),
        };
        let inner = Context {
            is_used: uses_text,
            depth: context.depth + 1,
            ..context
        };
        self.text(&rest[1..], inner)
    }

    /// Returns whether the variable is set.
    fn push_variable(&mut self, name: &str, empty_is_unset: bool) -> Result<bool, Reason> {
        let value = self.look_up(name, empty_is_unset);
        value.map_or(Ok(false), |value| self.push(&value).map(|()| true))
    }

    fn look_up(&mut self, name: &str, empty_is_unset: bool) -> Option<Cow<'a, str>> {
        let value = match self.own.get(name).or(self.outside.earlier_files.get(name)) {
            Some(value) => Cow::from(value),
            None => {
                let value = (self.outside.shell)(name)?;
                self.warn(Reason::FromShell(name.to_owned()));
                Cow::from(value)
            }
        };
        (!empty_is_unset || !value.is_empty()).then_some(value)
    }
}

fn begins_name(c: char) -> bool {
    c.is_ascii_alphabetic() || c == '_'
}

fn split_name(text: &str) -> (&str, &str) {
    let end = text.find(|c: char| !begins_name(c) && !c.is_ascii_digit());
    text.split_at(end.unwrap_or(text.len()))
}
