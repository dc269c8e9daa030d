//! A small store for shelves of cookies that speaks Redis' protocol (RESP), and its client:
//!
//! - `pantry serve [ADDRESS]` keeps what it is told in memory, for any number of clients at once. It knows PING, SET,
//!   GET, INCR, DEL and QUIT;
//! - `pantry HOST:PORT COMMAND...` asks it once and prints the answer.
//!
//! Plain Rust: `std::net`, and `poll` of the C library, which waits for many connections at once.

mod client;
mod poll;
mod resp;
mod shelf;

use poll::Interest;
use resp::Request;
use shelf::Shelf;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::fd::AsRawFd;

const ADDRESS: &str = "0.0.0.0:6379";
/// The limit on buffered responses. Beyond it, nothing is read from the client until it reads them.
const ANSWERS_MAX: usize = 256 << 10;

struct Client {
    stream: TcpStream,
    asked: Vec<u8>,
    answers: Vec<u8>,
    /// Nothing more is read from this client.
    ended: bool,
}

fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let result = match arguments.first().map(String::as_str) {
        Some("serve") => serve(arguments.get(1).map_or(ADDRESS, String::as_str)),
        Some(address) if arguments.len() > 1 => client::ask(address, &arguments[1..]),
        _ => Err(io::Error::other(
            "usage: pantry serve [ADDRESS] | pantry HOST:PORT COMMAND...",
        )),
    };
    if let Err(error) = result {
        eprintln!("pantry: {error}");
        std::process::exit(1);
    }
}

fn serve(address: &str) -> io::Result<()> {
    let listener = TcpListener::bind(address)?;
    listener.set_nonblocking(true)?;
    println!("listening on {}", listener.local_addr()?);
    let mut shelf = Shelf::default();
    let mut clients: Vec<Client> = Vec::new();
    loop {
        let mut interests = vec![Interest::read(listener.as_raw_fd())];
        interests.extend(clients.iter().map(|client| Interest {
            fd: client.stream.as_raw_fd(),
            read: !client.ended && client.answers.len() < ANSWERS_MAX,
            write: !client.answers.is_empty(),
        }));
        let ready = poll::wait(&interests)?;
        for (client, ready) in clients.iter_mut().zip(&ready[1..]) {
            if *ready && client.serve(&mut shelf).is_err() {
                // The connection is broken.
                client.ended = true;
                client.answers.clear();
            }
        }
        clients.retain(|client| !client.ended || !client.answers.is_empty());
        while ready[0] {
            match listener.accept() {
                Ok((stream, _)) => {
                    stream.set_nonblocking(true)?;
                    clients.push(Client {
                        stream,
                        asked: Vec::new(),
                        answers: Vec::new(),
                        ended: false,
                    });
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) => {
                    eprintln!("pantry: cannot accept: {error}");
                    break;
                }
            }
        }
    }
}

impl Client {
    fn serve(&mut self, shelf: &mut Shelf) -> io::Result<()> {
        let mut buffer = [0; 16 << 10];
        while !self.ended && self.answers.len() < ANSWERS_MAX {
            match self.stream.read(&mut buffer) {
                Ok(0) => self.ended = true,
                Ok(length) => self.asked.extend_from_slice(&buffer[..length]),
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) => return Err(error),
            }
            self.answer(shelf);
        }
        while !self.answers.is_empty() {
            match self.stream.write(&self.answers) {
                Ok(length) => drop(self.answers.drain(..length)),
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    fn answer(&mut self, shelf: &mut Shelf) {
        loop {
            match resp::read(&mut self.asked) {
                Request::Words(words) => {
                    self.ended |= shelf.answer(&words, &mut self.answers);
                }
                Request::Partial => return,
                Request::Bad(why) => {
                    self.answers
                        .extend_from_slice(format!("-ERR {why}\r\n").as_bytes());
                    self.ended = true;
                    return;
                }
            }
        }
    }
}
