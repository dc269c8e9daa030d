//! Reads Cargo's JSON. The build has no dependencies, so that rustc alone compiles it.

use std::ops::Index;

const DEPTH_MAX: usize = 128;

#[derive(Debug, PartialEq)]
pub enum Json {
    /// A number, a boolean, `null` or an absent field.
    Other,
    Text(String),
    List(Vec<Json>),
    Object(Vec<(String, Json)>),
}

impl Json {
    /// Empty for another type.
    pub fn text(&self) -> &str {
        match self {
            Self::Text(text) => text,
            _ => "",
        }
    }

    /// Empty for another type.
    pub fn items(&self) -> std::slice::Iter<'_, Self> {
        match self {
            Self::List(items) => items.iter(),
            _ => [].iter(),
        }
    }
}

impl Index<&str> for Json {
    type Output = Self;

    fn index(&self, name: &str) -> &Self {
        let Self::Object(fields) = self else {
            return &Self::Other;
        };
        let field = fields.iter().find(|(key, _)| key == name);
        field.map_or(&Self::Other, |(_, value)| value)
    }
}

pub fn parse(text: &str) -> Option<Json> {
    let mut parser = Parser(text);
    parser
        .value(DEPTH_MAX)
        .filter(|_| parser.0.trim().is_empty())
}

/// A string of JSON, which is also one of TOML.
pub fn quote(text: &str) -> String {
    let escape = |c: char| match c.is_control() || c == '"' || c == '\\' {
        true => format!("\\u{:04x}", u32::from(c)),
        false => c.to_string(),
    };
    format!("\"{}\"", String::from_iter(text.chars().map(escape)))
}

/// Holds the remaining input.
struct Parser<'a>(&'a str);

impl Parser<'_> {
    fn skip(&mut self, token: char) -> Option<()> {
        self.0 = self.0.trim_start().strip_prefix(token)?;
        Some(())
    }

    fn value(&mut self, depth: usize) -> Option<Json> {
        let depth = depth.checked_sub(1)?;
        self.0 = self.0.trim_start();
        if self.skip('[').is_some() {
            self.sequence(']', |parser| parser.value(depth))
                .map(Json::List)
        } else if self.skip('{').is_some() {
            let field = |parser: &mut Self| {
                let name = parser.string()?;
                parser.skip(':')?;
                Some((name, parser.value(depth)?))
            };
            self.sequence('}', field).map(Json::Object)
        } else if self.0.starts_with('"') {
            self.string().map(Json::Text)
        } else {
            let is_scalar = |c: char| c.is_ascii_alphanumeric() || "+-.".contains(c);
            self.0 = self
                .0
                .strip_prefix(is_scalar)?
                .trim_start_matches(is_scalar);
            Some(Json::Other)
        }
    }

    fn sequence<T>(&mut self, end: char, item: impl Fn(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        let mut items = Vec::new();
        while self.skip(end).is_none() {
            if !items.is_empty() {
                self.skip(',')?;
            }
            items.push(item(self)?);
        }
        Some(items)
    }

    /// Cargo escapes only control characters by number, so there are no surrogate pairs.
    fn string(&mut self) -> Option<String> {
        self.skip('"')?;
        let (mut text, mut input) = (String::new(), self.0.chars());
        loop {
            text.push(match input.next()? {
                '"' => break,
                '\\' => match input.next()? {
                    'b' => '\x08',
                    'f' => '\x0c',
                    'n' => '\n',
                    'r' => '\r',
                    't' => '\t',
                    'u' => {
                        let digits = String::from_iter(input.by_ref().take(4));
                        char::from_u32(u32::from_str_radix(&digits, 16).ok()?)?
                    }
                    other => other,
                },
                other => other,
            });
        }
        self.0 = input.as_str();
        Some(text)
    }
}
