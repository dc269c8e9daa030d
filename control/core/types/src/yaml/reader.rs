//! Builds JSON values from the parser's events: aliases, merge keys and duplicate keys, within limits.

use std::collections::{HashMap, HashSet};

use serde_json::{Map, Value};
use serde_saphyr::granit_parser::{self, Event, Parser, ScalarStyle, ScanError, StrInput, Tag};

use super::DEPTH_MAX;
use super::scalar::Scalar;
use crate::scan::FINDINGS_MAX;

/// Values that aliases may add to a document. A few hundred bytes of nested aliases could otherwise expand to gigabytes.
const ALIASED_VALUES_MAX: usize = 50_000;

/// Memory that anchors and aliases may copy in a document.
const COPIED_BYTES_MAX: usize = 32 << 20;

/// One document of a stream.
#[derive(Debug, PartialEq)]
pub struct Document {
    /// Its content; null if it is empty.
    pub value: Value,
    /// A message for each key that repeats an earlier one of its mapping. The last value applies.
    pub duplicates: Vec<String>,
}

#[derive(Clone, Copy, Default)]
struct Size {
    values: usize,
    bytes: usize,
}

struct Anchor {
    value: Value,
    size: Size,
    /// Levels of nesting in the value.
    height: usize,
}

/// The state of the current document.
#[derive(Default)]
struct State {
    anchors: HashMap<usize, Anchor>,
    duplicates: Vec<String>,
    /// Of everything built so far.
    size: Size,
    /// The deepest level reached within the current node.
    deepest: usize,
    aliased_values: usize,
    copied_bytes: usize,
}

/// Reads a stream of documents. Errors name the line.
pub(super) struct Reader<'a> {
    parser: Parser<'a, StrInput<'a>>,
    line: usize,
    state: State,
    /// The cause, if the parser has failed.
    pub(super) syntax_error: Option<ScanError>,
}

impl<'a> Reader<'a> {
    pub(super) fn new(text: &'a str) -> Self {
        let options = granit_parser::options! {
            emit_comments: false,
            bom_inside_document_as_content: true,
            block_scalar_eof_without_line_feed: true,
        };
        Self {
            parser: Parser::new_from_str_with_options(text, options),
            line: 1,
            state: State::default(),
            syntax_error: None,
        }
    }

    /// The next document, or `None` at the end of the stream.
    pub(super) fn document(&mut self) -> Result<Option<Document>, String> {
        loop {
            match self.event()? {
                Event::StreamEnd => return Ok(None),
                event if event.is_node() => {
                    let value = self.node(event, 0)?;
                    // Reading the document's end attributes trailing text to this document.
                    self.event()?;
                    let duplicates = std::mem::take(&mut self.state).duplicates;
                    return Ok(Some(Document { value, duplicates }));
                }
                _ => {}
            }
        }
    }

    fn event(&mut self) -> Result<Event<'a>, String> {
        match self.parser.next_event() {
            Some(Ok((event, span))) => {
                self.line = span.start.line();
                Ok(event)
            }
            Some(Err(error)) => {
                let message = format!("line {}: {}", error.marker().line(), error.info());
                self.syntax_error = Some(error);
                Err(message)
            }
            None => Ok(Event::StreamEnd),
        }
    }

    fn at_line(&self, message: impl std::fmt::Display) -> String {
        format!("line {}: {message}", self.line)
    }

    /// The value that starts with `event`, inside `depth` collections.
    fn node(&mut self, event: Event<'a>, depth: usize) -> Result<Value, String> {
        let (anchor, before) = (event.anchor_id(), self.state.size);
        let outer = std::mem::replace(&mut self.state.deepest, depth);
        self.state.size.values += 1;
        self.state.size.bytes += size_of::<Value>();
        let value = match event {
            Event::Scalar(text, style, _, tag) => {
                let scalar = self.scalar(&text, style, tag.as_deref())?;
                scalar.into_value().map_err(|why| self.at_line(why))?
            }
            Event::Alias(id) => self.alias(id, depth)?,
            Event::SequenceStart(..) => self.sequence(depth + 1)?,
            Event::MappingStart(..) => self.mapping(depth + 1)?,
            _ => return Err(self.at_line("expected a value")),
        };
        if let Some(id) = anchor {
            let size = Size {
                values: self.state.size.values - before.values,
                bytes: self.state.size.bytes - before.bytes,
            };
            self.copy(size)?;
            let anchor = Anchor {
                value: value.clone(),
                size,
                height: self.state.deepest - depth,
            };
            self.state.anchors.insert(id, anchor);
        }
        self.state.deepest = self.state.deepest.max(outer);
        Ok(value)
    }

    fn scalar(
        &mut self,
        text: &str,
        style: ScalarStyle,
        tag: Option<&Tag>,
    ) -> Result<Scalar, String> {
        self.state.size.bytes += text.len();
        match tag {
            Some(tag) => {
                let name = tag.suffix_in_namespace(STANDARD_TAGS).unwrap_or_default();
                Scalar::tagged(&name, text).map_err(|why| self.at_line(why))
            }
            None if style == ScalarStyle::Plain => Ok(Scalar::plain(text)),
            None => Ok(Scalar::Text(text.to_owned())),
        }
    }

    fn reach(&mut self, depth: usize) -> Result<(), String> {
        if depth > DEPTH_MAX {
            return Err(self.at_line(format_args!("nested deeper than {DEPTH_MAX} levels")));
        }
        self.state.deepest = self.state.deepest.max(depth);
        Ok(())
    }

    fn copy(&mut self, size: Size) -> Result<(), String> {
        self.state.copied_bytes += size.bytes;
        if self.state.copied_bytes > COPIED_BYTES_MAX
            || self.state.aliased_values > ALIASED_VALUES_MAX
        {
            return Err(self.at_line(format_args!(
                "aliases expand to more than {ALIASED_VALUES_MAX} values or {COPIED_BYTES_MAX} bytes"
            )));
        }
        Ok(())
    }

    fn alias(&mut self, id: usize, depth: usize) -> Result<Value, String> {
        // The parser rejects unknown names, so a missing anchor is one that is still being read.
        let Some(&Anchor { size, height, .. }) = self.state.anchors.get(&id) else {
            return Err(self.at_line("an anchor's value contains an alias of itself"));
        };
        self.state.aliased_values += size.values;
        self.copy(size)?;
        self.reach(depth + height)?;
        self.state.size.values += size.values;
        self.state.size.bytes += size.bytes;
        Ok(self.state.anchors[&id].value.clone())
    }

    fn sequence(&mut self, depth: usize) -> Result<Value, String> {
        self.reach(depth)?;
        let mut items = Vec::new();
        loop {
            match self.event()? {
                Event::SequenceEnd => return Ok(items.into()),
                event => items.push(self.node(event, depth)?),
            }
        }
    }

    fn mapping(&mut self, depth: usize) -> Result<Value, String> {
        self.reach(depth)?;
        let mut map = Map::new();
        // Overriding these is the purpose of a merge, and not a duplicate.
        let mut merged = HashSet::new();
        loop {
            let key = match self.event()? {
                Event::MappingEnd => return Ok(map.into()),
                event if is_merge_key(&event) => {
                    let entries = self.merge(depth)?;
                    merged.extend(entries.keys().cloned());
                    // Unlike in the specification, they also replace earlier keys of the mapping.
                    map.extend(entries);
                    continue;
                }
                event => self.key(event, depth)?,
            };
            if map.contains_key(&key)
                && !merged.remove(&key)
                && self.state.duplicates.len() < FINDINGS_MAX
            {
                let duplicate = self.at_line(format_args!("key {key:?} already set in map"));
                self.state.duplicates.push(duplicate);
            }
            let event = self.event()?;
            map.insert(key, self.node(event, depth)?);
        }
    }

    fn key(&mut self, event: Event<'a>, depth: usize) -> Result<String, String> {
        let scalar = match event {
            Event::Scalar(text, style, 0, tag) => self.scalar(&text, style, tag.as_deref())?,
            event => match self.node(event, depth)? {
                Value::Null => Scalar::Null,
                Value::String(text) => Scalar::Text(text),
                Value::Array(_) | Value::Object(_) => {
                    return Err(self.at_line("a key cannot be a list or a mapping"));
                }
                other => Scalar::Text(other.to_string()),
            },
        };
        scalar.into_key().map_err(|why| self.at_line(why))
    }

    /// The entries of the value of a merge key. In a list, earlier mappings take precedence.
    fn merge(&mut self, depth: usize) -> Result<Map<String, Value>, String> {
        let event = self.event()?;
        let sources = match self.node(event, depth)? {
            Value::Array(items) => items,
            other => vec![other],
        };
        let mut entries = Map::new();
        for source in sources.into_iter().rev() {
            let Value::Object(source) = source else {
                return Err(self.at_line("the value of << must be a mapping or a list of mappings"));
            };
            entries.extend(source);
        }
        Ok(entries)
    }
}

/// The prefix that `!!` stands for.
const STANDARD_TAGS: &str = "tag:yaml.org,2002:";

fn is_merge_key(event: &Event<'_>) -> bool {
    event.scalar().is_some_and(|(text, style)| {
        text == "<<"
            && event.tag().map_or(style == ScalarStyle::Plain, |tag| {
                tag.suffix_in_namespace(STANDARD_TAGS).as_deref() == Some("merge")
            })
    })
}
