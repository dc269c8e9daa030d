//! HTTP/1.1 with one connection at a time, and one request on each.

use std::env;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};

pub fn serve(host: &str) -> io::Result<()> {
    let port = env::var("PORT").map_err(io::Error::other)?;
    for stream in TcpListener::bind(format!("{host}:{port}"))?.incoming() {
        if let Err(error) = respond(&stream?) {
            eprintln!("wires: {error}");
        }
    }
    Ok(())
}

fn respond(mut stream: &TcpStream) -> io::Result<()> {
    let (mut reader, mut head) = (BufReader::new(stream), String::new());
    while reader.read_line(&mut head)? > 2 {}
    println!("{}", head.lines().next().unwrap_or_default());
    let length = head
        .lines()
        .find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    io::copy(&mut reader.take(length.unwrap_or(0)), &mut io::sink())?;
    let status = env::var("STATUS").unwrap_or("200 OK".into());
    let body = env::var("NAME").unwrap_or_default();
    let length = body.len();
    let response =
        format!("HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}");
    stream.write_all(response.as_bytes())
}

pub fn get(to: &str) -> io::Result<()> {
    let mut stream = TcpStream::connect(to)?;
    write!(
        stream,
        "GET / HTTP/1.1\r\nhost: {to}\r\nconnection: close\r\n\r\n"
    )?;
    println!("{}", io::read_to_string(stream)?);
    Ok(())
}
