//! Reads Go's syntax, and writes the same pattern for the `regex` crate. Every character is written as an explicit
//! set and every repetition as a count, so that nothing depends on where the two syntaxes differ.

use std::collections::BTreeMap;
use std::fmt::Write;

use regex_syntax::hir::{ClassUnicode, ClassUnicodeRange};

use super::{COMPILED_BYTES_MAX, SET_STEPS_MAX, TOO_LARGE, sets};

/// Go's limit on a count, and on the product of nested counts.
const REPEAT_MAX: u32 = 1000;

/// The longest pattern. It bounds the time to read one.
const SOURCE_BYTES_MAX: usize = 64 << 10;

const BAD_RANGE: &str = "invalid character class range";
const BAD_COUNT: &str = "invalid repeat count";

type Result<T> = std::result::Result<T, String>;

/// A valid pattern.
pub(super) struct Parsed {
    pieces: Vec<Piece>,
    /// The distinct character sets.
    pub(super) sets: Vec<ClassUnicode>,
}

enum Piece {
    /// Text in the syntax of the `regex` crate.
    Syntax(&'static str),
    /// An index into the sets.
    Set(usize),
    Repeat {
        min: u32,
        max: Option<u32>,
        lazy: bool,
    },
}

impl Parsed {
    /// The pattern for the `regex` crate, with `sets` in place of its own. `None` if it is too long to compile.
    pub(super) fn write(&self, sets: &[ClassUnicode]) -> Option<String> {
        let mut out = String::new();
        for piece in &self.pieces {
            match piece {
                Piece::Syntax(text) => out.push_str(text),
                Piece::Set(index) if sets[*index].ranges().is_empty() => out.push_str("[a&&b]"),
                Piece::Set(index) => {
                    out.push('[');
                    for range in sets[*index].iter() {
                        let (from, to) = (u32::from(range.start()), u32::from(range.end()));
                        write!(out, r"\x{{{from:x}}}-\x{{{to:x}}}").ok()?;
                    }
                    out.push(']');
                }
                Piece::Repeat { min, max, lazy } => {
                    let max = max.map(|max| max.to_string()).unwrap_or_default();
                    write!(out, "{{{min},{max}}}{}", if *lazy { "?" } else { "" }).ok()?;
                }
            }
            if out.len() > COMPILED_BYTES_MAX {
                return None;
            }
        }
        Some(out)
    }
}

#[derive(Clone, Copy, Default)]
struct Flags {
    fold_case: bool,
    multi_line: bool,
    dot_matches_newline: bool,
    lazy: bool,
}

/// A group, or the whole pattern.
#[derive(Default)]
struct Group {
    flags: Flags,
    /// The product of the nested counts in the last operand; `None` if there is no operand to repeat.
    last: Option<u32>,
    /// The largest such product in earlier operands.
    earlier: u32,
}

impl Group {
    /// Starts the next operand, or with `None` the next alternative.
    fn advance(&mut self, next: Option<u32>) {
        self.earlier = self.earlier.max(self.last.unwrap_or(1));
        self.last = next;
    }
}

#[derive(Default)]
struct Parser<'a> {
    rest: &'a str,
    group: Group,
    enclosing: Vec<Group>,
    pieces: Vec<Piece>,
    sets: Vec<ClassUnicode>,
    set_indexes: BTreeMap<Vec<ClassUnicodeRange>, usize>,
    set_steps: usize,
}

pub(super) fn parse(source: &str) -> Result<Parsed> {
    if source.len() > SOURCE_BYTES_MAX {
        return Err(TOO_LARGE.to_owned());
    }
    let mut parser = Parser {
        rest: source,
        ..Parser::default()
    };
    let mut previous_repeat = None;
    while !parser.rest.is_empty() {
        let start = parser.rest;
        previous_repeat = match parser.count() {
            Some((min, max)) => {
                parser.repeat(min, max, start, previous_repeat)?;
                Some(start)
            }
            None => parser.item(source).map(|()| None)?,
        };
    }
    if !parser.enclosing.is_empty() {
        return Err(error("missing closing )", source));
    }
    let Parser { pieces, sets, .. } = parser;
    Ok(Parsed { pieces, sets })
}

fn error(what: &str, text: &str) -> String {
    format!("{what}: `{text}`")
}

/// A count without leading zeros.
fn number(digits: &str) -> Option<u32> {
    let decimal = !digits.is_empty() && digits.bytes().all(|b| b.is_ascii_digit());
    let canonical = digits == "0" || !digits.starts_with('0');
    (decimal && canonical).then(|| digits.parse().unwrap_or(u32::MAX))
}

impl<'a> Parser<'a> {
    fn next(&mut self) -> Option<char> {
        let c = self.rest.chars().next()?;
        self.rest = &self.rest[c.len_utf8()..];
        Some(c)
    }

    fn eat(&mut self, prefix: &str) -> bool {
        let rest = self.rest.strip_prefix(prefix);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    /// The text before the next `end`, which is consumed too.
    fn until(&mut self, end: &str) -> Option<&'a str> {
        let (text, rest) = self.rest.split_once(end)?;
        self.rest = rest;
        Some(text)
    }

    /// An error that quotes what was read since `start`.
    fn error_since(&self, what: &str, start: &str) -> String {
        error(what, &start[..start.len() - self.rest.len()])
    }

    /// The bounds of a repetition operator, if one follows. A `{` that starts none is a literal.
    fn count(&mut self) -> Option<(u32, Option<u32>)> {
        for (operator, bounds) in [("*", (0, None)), ("+", (1, None)), ("?", (0, Some(1)))] {
            if self.eat(operator) {
                return Some(bounds);
            }
        }
        let inner = self.rest.strip_prefix('{')?;
        let end = inner.find(|c: char| !c.is_ascii_digit() && c != ',')?;
        let (bounds, rest) = (&inner[..end], inner[end..].strip_prefix('}')?);
        let (min, max) = bounds.split_once(',').unwrap_or((bounds, bounds));
        let bounds = match max {
            "" => (number(min)?, None),
            max => (number(min)?, Some(number(max)?)),
        };
        self.rest = rest;
        Some(bounds)
    }

    /// `previous` is where the preceding repetition operator starts, if there is one directly before this one.
    fn repeat(
        &mut self,
        min: u32,
        max: Option<u32>,
        start: &str,
        previous: Option<&str>,
    ) -> Result<()> {
        let count = max.unwrap_or(min.max(1));
        if count > REPEAT_MAX || min > count {
            return Err(self.error_since(BAD_COUNT, start));
        }
        let lazy = self.eat("?") != self.group.flags.lazy;
        if let Some(previous) = previous {
            return Err(self.error_since("invalid nested repetition operator", previous));
        }
        let Some(inner) = self.group.last else {
            return Err(self.error_since("missing argument to repetition operator", start));
        };
        if inner * count > REPEAT_MAX {
            return Err(self.error_since(BAD_COUNT, start));
        }
        self.group.last = Some((inner * count).max(1));
        self.pieces.push(Piece::Repeat { min, max, lazy });
        Ok(())
    }

    /// Anything but a repetition operator.
    fn item(&mut self, source: &str) -> Result<()> {
        let (start, flags) = (self.rest, self.group.flags);
        for (escape, assertion) in [
            (r"\A", r"\A"),
            (r"\z", r"\z"),
            (r"\b", r"(?-u:\b)"),
            (r"\B", r"(?-u:\B)"),
            ("^", if flags.multi_line { "(?m:^)" } else { r"\A" }),
            ("$", if flags.multi_line { "(?m:$)" } else { r"\z" }),
        ] {
            if self.eat(escape) {
                self.operand(Piece::Syntax(assertion));
                return Ok(());
            }
        }
        if self.eat("(?") {
            self.extended_group(start)?;
        } else if self.eat("(") {
            self.open(flags);
        } else if self.eat("|") {
            self.group.advance(None);
            self.pieces.push(Piece::Syntax("|"));
        } else if self.eat(")") {
            let mut outer = (self.enclosing.pop()).ok_or_else(|| error("unexpected )", source))?;
            self.group.advance(None);
            outer.advance(Some(self.group.earlier));
            self.group = outer;
            self.pieces.push(Piece::Syntax(")"));
        } else if self.eat(".") {
            let mut set = sets::range(0, char::MAX.into());
            if !flags.dot_matches_newline {
                set.difference(&sets::range(0x0a, 0x0a));
            }
            self.set(set);
        } else if self.eat("[") {
            let set = self.class(start)?;
            self.set(set);
        } else if self.eat(r"\Q") {
            let quoted = self.until(r"\E");
            let quoted = quoted.unwrap_or_else(|| std::mem::take(&mut self.rest));
            for c in quoted.chars() {
                self.literal(c.into())?;
            }
        } else if let Some(set) = self.escaped_class()? {
            self.set(set);
        } else {
            let c = self.character(start)?;
            self.literal(c)?;
        }
        Ok(())
    }

    fn operand(&mut self, piece: Piece) {
        self.group.advance(Some(1));
        self.pieces.push(piece);
    }

    fn set(&mut self, set: ClassUnicode) {
        let index = self.set_indexes.entry(set.ranges().to_vec());
        let index = *index.or_insert_with(|| {
            self.sets.push(set);
            self.sets.len() - 1
        });
        self.operand(Piece::Set(index));
    }

    fn literal(&mut self, c: u32) -> Result<()> {
        let set = self.finish_set(sets::range(c, c), false)?;
        self.set(set);
        Ok(())
    }

    /// Applies case folding, and then negation.
    fn finish_set(&mut self, mut set: ClassUnicode, negated: bool) -> Result<ClassUnicode> {
        self.set_steps += set.ranges().len();
        if self.group.flags.fold_case {
            self.set_steps += sets::fold(&mut set);
        }
        if self.set_steps > SET_STEPS_MAX {
            return Err(TOO_LARGE.to_owned());
        }
        if negated {
            set.negate();
        }
        Ok(set)
    }

    /// Opens a group. Nothing reads captures, so no group captures.
    fn open(&mut self, flags: Flags) {
        self.enclosing.push(std::mem::take(&mut self.group));
        self.group.flags = flags;
        self.pieces.push(Piece::Syntax("(?:"));
    }

    /// What follows `(?`: a named group, a group with flags, or flags for the rest of the current group.
    fn extended_group(&mut self, start: &str) -> Result<()> {
        let mut flags = self.group.flags;
        if self.eat("P<") || self.eat("<") {
            let is_word = |c: char| c.is_ascii_alphanumeric() || c == '_';
            return match self.until(">") {
                Some(name) if !name.is_empty() && name.chars().all(is_word) => {
                    self.open(flags);
                    Ok(())
                }
                Some(_) => Err(self.error_since("invalid named capture", start)),
                None => Err(error("invalid named capture", start)),
            };
        }
        let (mut on, mut after_minus) = (true, false);
        loop {
            let next = self.next();
            match next {
                Some('i') => flags.fold_case = on,
                Some('m') => flags.multi_line = on,
                Some('s') => flags.dot_matches_newline = on,
                Some('U') => flags.lazy = on,
                Some('-') if on => on = false,
                Some(':') if !after_minus => {
                    self.open(flags);
                    return Ok(());
                }
                Some(')') if !after_minus => {
                    self.group.flags = flags;
                    return Ok(());
                }
                _ => return Err(self.error_since("invalid or unsupported Perl syntax", start)),
            }
            after_minus = next == Some('-');
        }
    }

    /// What follows `[`. Classes do not nest and have no set operators. `]` is a literal in the first position, and
    /// `-` wherever it cannot form a range.
    fn class(&mut self, class_start: &str) -> Result<ClassUnicode> {
        let negated = self.eat("^");
        let mut ranges = Vec::new();
        loop {
            let start = self.rest;
            let posix = start.strip_prefix("[:").and_then(|s| s.split_once(":]"));
            let part = if let Some((name, rest)) = posix {
                self.rest = rest;
                let positive = name.strip_prefix('^');
                let set = sets::posix(positive.unwrap_or(name));
                let set = set.ok_or_else(|| self.error_since(BAD_RANGE, start))?;
                self.finish_set(set, positive.is_some())?
            } else if let Some(set) = self.escaped_class()? {
                set
            } else {
                let from = self.character(class_start)?;
                let to = match !self.rest.starts_with("-]") && self.rest != "-" && self.eat("-") {
                    true => self.character(class_start)?,
                    false => from,
                };
                if to < from {
                    return Err(self.error_since(BAD_RANGE, start));
                }
                self.finish_set(sets::range(from, to), false)?
            };
            ranges.extend_from_slice(part.ranges());
            if self.eat("]") {
                break;
            }
        }
        let mut set = ClassUnicode::new(ranges);
        if negated {
            set.negate();
        }
        Ok(set)
    }

    /// `\d`, `\pL`, `\P{Greek}` and the like, if one follows.
    fn escaped_class(&mut self) -> Result<Option<ClassUnicode>> {
        let start = self.rest;
        let Some(letter) = start.strip_prefix('\\').and_then(|s| s.chars().next()) else {
            return Ok(None);
        };
        let negated = letter.is_ascii_uppercase();
        if let Some(set) = sets::perl(letter) {
            self.rest = &start[2..];
            return self.finish_set(set, negated).map(Some);
        }
        if !self.eat(r"\p") && !self.eat(r"\P") {
            return Ok(None);
        }
        let name = match self.next() {
            Some('{') => self.until("}").ok_or_else(|| error(BAD_RANGE, start))?,
            _ => &start[2..start.len() - self.rest.len()],
        };
        let positive = name.strip_prefix('^');
        let set = sets::unicode(positive.unwrap_or(name));
        let set = set.ok_or_else(|| self.error_since(BAD_RANGE, start))?;
        self.finish_set(set, negated != positive.is_some())
            .map(Some)
    }

    /// One code point, plain or escaped. The pattern can end here only inside the class at `class_start`.
    fn character(&mut self, class_start: &str) -> Result<u32> {
        let start = self.rest;
        match self.next() {
            None => return Err(error("missing closing ]", class_start)),
            Some('\\') => {}
            Some(c) => return Ok(c.into()),
        }
        let is_octal = |b: &u8| (b'0'..=b'7').contains(b);
        let digits = self.rest.bytes().take(3).take_while(is_octal).count();
        // A single digit other than 0 would be a backreference.
        if digits > 1 || self.rest.starts_with('0') {
            let octal;
            (octal, self.rest) = self.rest.split_at(digits);
            return Ok(octal.bytes().fold(0, |n, b| n * 8 + u32::from(b - b'0')));
        }
        let code = match self.next() {
            None => return Err(error("trailing backslash at end of expression", "")),
            Some('a') => Some(0x07),
            Some('t') => Some(0x09),
            Some('n') => Some(0x0a),
            Some('v') => Some(0x0b),
            Some('f') => Some(0x0c),
            Some('r') => Some(0x0d),
            Some('x') => self.hexadecimal(),
            Some(c) => (c.is_ascii() && !c.is_ascii_alphanumeric()).then_some(c.into()),
        };
        code.ok_or_else(|| self.error_since("invalid escape sequence", start))
    }

    /// What follows `\x`: two digits, or any number of them in braces.
    fn hexadecimal(&mut self) -> Option<u32> {
        if !self.eat("{") {
            let (high, low) = (self.next()?, self.next()?);
            return Some(high.to_digit(16)? * 16 + low.to_digit(16)?);
        }
        let digits = self.until("}").filter(|digits| !digits.starts_with('+'))?;
        let code = u32::from_str_radix(digits, 16).ok();
        code.filter(|code| *code <= char::MAX.into())
    }
}
