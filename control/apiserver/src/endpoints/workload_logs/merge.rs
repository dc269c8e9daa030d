//! Parses a request for a workload's recent output, and merges the responses of nodes. Pure.

use std::collections::BTreeMap;

use euston_api::logs::{Line, Logs, NodeLogs, TRAPS_MAX};
use euston_model::error::{ApiError, Result};
use jiff::Timestamp;

use crate::endpoints::request::Query;

/// A response has the newest lines up to this count, and up to this size of text.
const LINES_MAX: usize = 10_000;
const TEXT_BYTES_MAX: usize = 4 << 20;

/// The position of each node that has a record of the workload. As text: `NODE:POSITION,...`.
type Cursor = BTreeMap<String, i64>;

/// The parameters of a request.
#[derive(Debug)]
pub struct Options {
    tail: usize,
    /// Nanoseconds since 1970.
    since: i64,
    /// `None` in the first request of a client.
    pub(super) cursor: Option<Cursor>,
}

impl Options {
    /// Parses a query string.
    ///
    /// # Errors
    /// 400 for an unknown or invalid parameter.
    pub fn parse(query: &str) -> Result<Self> {
        let mut options = Self {
            tail: LINES_MAX,
            since: 0,
            cursor: None,
        };
        for (name, text) in Query::parse(Some(query)).pairs() {
            let invalid = |why| ApiError::bad_request(format!("query parameter {name:?}: {why}"));
            match name.as_str() {
                "tailLines" => {
                    let tail = text.parse().ok().filter(|tail| *tail <= LINES_MAX);
                    options.tail = tail.ok_or_else(|| invalid("must be from 0 to 10000"))?;
                }
                "sinceTime" => {
                    let time = text.parse::<Timestamp>();
                    let time = time.map_err(|_| invalid("must be an RFC 3339 time"))?;
                    options.since = time.as_nanosecond().max(0).try_into().unwrap_or(i64::MAX);
                }
                "cursor" => {
                    let why = "must be the cursor of an earlier response";
                    options.cursor = Some(parse_cursor(text).ok_or_else(|| invalid(why))?);
                }
                _ => return Err(invalid("expected tailLines, sinceTime or cursor")),
            }
        }
        Ok(options)
    }

    /// The query string for a node. One of 0.3.0 knows only `after`, and compares it with its own clock.
    pub(super) fn node_query(&self, node: &str) -> String {
        let position = self.cursor.as_ref().and_then(|cursor| cursor.get(node));
        let after = position.map_or(self.since, |position| self.since.max(*position));
        let (tail, since, position) = (self.tail, self.since, position.unwrap_or(&0));
        format!("after={after}&tailLines={tail}&since={since}&position={position}")
    }
}

fn parse_cursor(text: &str) -> Option<Cursor> {
    let parts = text.split_terminator(',').map(|part| {
        let (node, position) = part.split_once(':')?;
        Some((node.to_owned(), position.parse().ok()?))
    });
    parts.collect()
}

/// A response under construction. Its size is bounded however many nodes are added.
pub struct Merge<'a> {
    options: &'a Options,
    cursor: Cursor,
    logs: Logs,
}

impl<'a> Merge<'a> {
    /// Starts with no lines.
    pub fn new(options: &'a Options) -> Self {
        Self {
            options,
            cursor: Cursor::new(),
            logs: Logs::default(),
        }
    }

    /// Adds a node's response, or `None` if there was none.
    pub fn add(&mut self, node: &str, response: Option<NodeLogs>) {
        let (logs, previous) = (&mut self.logs, self.options.cursor.as_ref());
        let Some(response) = response else {
            logs.unavailable.push(node.to_owned());
            let position = previous.and_then(|cursor| cursor.get(node));
            self.cursor
                .extend(position.map(|at| (node.to_owned(), *at)));
            return;
        };
        self.cursor
            .extend(response.position.map(|at| (node.to_owned(), at)));
        logs.traps.extend(response.traps);
        logs.traps.sort_by_key(|trap| trap.time);
        logs.traps
            .drain(..logs.traps.len().saturating_sub(TRAPS_MAX));
        logs.lines.extend(response.lines);
        logs.lines.sort_by_key(|line| line.time);
        let mut bytes = 0;
        let fits = |line: &&Line| {
            bytes += line.text.len();
            bytes <= TEXT_BYTES_MAX
        };
        let newest = logs.lines.iter().rev().take(self.options.tail);
        let excess = logs.lines.len() - newest.take_while(fits).count();
        logs.lines.drain(..excess);
        logs.gap |= response.gap || excess > 0;
    }

    /// The response.
    pub fn finish(mut self) -> Logs {
        let parts = self.cursor.iter().map(|(node, at)| format!("{node}:{at}"));
        self.logs.cursor = Vec::from_iter(parts).join(",");
        self.logs.gap &= self.options.cursor.is_some() || self.logs.lines.len() < self.options.tail;
        self.logs.unavailable.sort();
        self.logs
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(seconds: &[i64], text: &str) -> Option<NodeLogs> {
        let line = |second: &i64| Line {
            time: Timestamp::from_second(*second).unwrap(),
            pod: String::new(),
            container: String::new(),
            standby: false,
            stream: "stdout".to_owned(),
            text: text.to_owned(),
        };
        Some(NodeLogs {
            lines: seconds.iter().map(line).collect(),
            position: seconds.last().copied(),
            ..NodeLogs::default()
        })
    }

    fn merge(query: &str, nodes: Vec<(&str, Option<NodeLogs>)>) -> Logs {
        let options = Options::parse(query).unwrap();
        let mut merge = Merge::new(&options);
        for (name, response) in nodes {
            merge.add(name, response);
        }
        merge.finish()
    }

    #[test]
    fn the_newest_lines_of_all_nodes_are_returned_in_order() {
        let nodes = vec![
            ("b", node(&[1, 4], "b")),
            ("a", node(&[2, 3, 5], "a")),
            ("unrelated", node(&[], "")),
        ];
        let logs = merge("tailLines=3", nodes);
        let texts: String = logs.lines.iter().map(|line| line.text.as_str()).collect();
        assert_eq!((&*texts, &*logs.cursor), ("aba", "a:5,b:4"));
        assert!(!logs.gap);
    }

    #[test]
    fn a_follower_resumes_on_a_node_that_failed_and_learns_of_dropped_lines() {
        let long = "x".repeat(TEXT_BYTES_MAX / 2);
        let nodes = vec![("a", node(&[6, 7, 8], &long)), ("b", None)];
        let logs = merge("cursor=a:5,b:4,deleted:1", nodes);
        assert_eq!((logs.lines.len(), logs.gap), (2, true));
        assert_eq!(logs.cursor, "a:8,b:4");
        assert_eq!(logs.unavailable, ["b"]);
        let next = Options::parse("cursor=a:8,b:4&sinceTime=1970-01-01T00:00:00.000000006Z");
        let queries = ["a", "b", "c"].map(|node| next.as_ref().unwrap().node_query(node));
        assert_eq!(
            queries,
            [(8, 8), (6, 4), (6, 0)]
                .map(|(after, at)| format!("after={after}&tailLines=10000&since=6&position={at}"))
        );
    }

    #[test]
    fn unknown_and_invalid_parameters_are_rejected() {
        for query in [
            "follow=true",
            "tailLines=-1",
            "tailLines=10001",
            "sinceTime=5m",
            "cursor=a",
            "cursor=a:b",
        ] {
            assert_eq!(Options::parse(query).unwrap_err().code, 400, "{query}");
        }
    }
}
