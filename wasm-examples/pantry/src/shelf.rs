//! The stored data, and the commands on it.

use std::collections::HashMap;

#[derive(Default)]
pub struct Shelf(HashMap<Vec<u8>, Vec<u8>>);

impl Shelf {
    /// Answers a request. `true` if the client wants to leave.
    pub fn answer(&mut self, words: &[Vec<u8>], out: &mut Vec<u8>) -> bool {
        let Some((command, rest)) = words.split_first() else {
            return false;
        };
        let command = String::from_utf8_lossy(command).to_ascii_uppercase();
        match (command.as_str(), rest) {
            ("PING", []) => out.extend_from_slice(b"+PONG\r\n"),
            ("PING", [text]) => bulk(text, out),
            ("SET", [key, value]) => {
                self.0.insert(key.clone(), value.clone());
                out.extend_from_slice(b"+OK\r\n");
            }
            ("GET", [key]) => match self.0.get(key) {
                Some(value) => bulk(value, out),
                None => out.extend_from_slice(b"$-1\r\n"),
            },
            ("INCR", [key]) => match self.increase(key) {
                Some(number) => integer(number, out),
                None => out.extend_from_slice(b"-ERR value is not an integer or out of range\r\n"),
            },
            ("DEL", keys) if !keys.is_empty() => {
                let gone = keys.iter().filter(|key| self.0.remove(*key).is_some());
                integer(gone.count() as i64, out);
            }
            ("QUIT", []) => {
                out.extend_from_slice(b"+OK\r\n");
                return true;
            }
            ("PING" | "SET" | "GET" | "INCR" | "DEL" | "QUIT", _) => {
                let why = format!("-ERR wrong number of arguments for '{command}'\r\n");
                out.extend_from_slice(why.as_bytes());
            }
            _ => {
                let why = format!("-ERR unknown command '{command}'\r\n");
                out.extend_from_slice(why.as_bytes());
            }
        }
        false
    }

    fn increase(&mut self, key: &[u8]) -> Option<i64> {
        let before = match self.0.get(key) {
            Some(value) => std::str::from_utf8(value).ok()?.parse().ok()?,
            None => 0_i64,
        };
        let number = before.checked_add(1)?;
        self.0.insert(key.to_vec(), number.to_string().into_bytes());
        Some(number)
    }
}

fn bulk(value: &[u8], out: &mut Vec<u8>) {
    out.extend_from_slice(format!("${}\r\n", value.len()).as_bytes());
    out.extend_from_slice(value);
    out.extend_from_slice(b"\r\n");
}

fn integer(number: i64, out: &mut Vec<u8>) {
    out.extend_from_slice(format!(":{number}\r\n").as_bytes());
}
