//! A minimal HTTP client for tests: one request per connection, over HTTP/1.0, so that an answer ends with its
//! connection.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::Instant;

use serde_json::Value;

use crate::support::PATIENCE;

/// An answer.
#[derive(Debug)]
pub(crate) struct Reply {
    pub(crate) status: u16,
    pub(crate) head: String,
    pub(crate) body: String,
}

impl Reply {
    /// Returns the body as JSON.
    pub(crate) fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }

    /// Returns the value of a header, whose name is in lower case.
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        let mut lines = self.head.lines();
        lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
    }
}

/// A request to the server at `address`.
#[derive(Debug, Clone)]
pub(crate) struct Request {
    address: String,
    start: String,
    host: String,
    headers: String,
    body: String,
}

impl Request {
    pub(crate) fn new(address: &str, method: &str, target: &str) -> Self {
        Self {
            address: address.to_owned(),
            start: format!("{method} {target} HTTP/1.0\r\n"),
            host: address.to_owned(),
            headers: String::new(),
            body: String::new(),
        }
    }

    /// Replaces the header `Host`.
    pub(crate) fn host(mut self, host: &str) -> Self {
        host.clone_into(&mut self.host);
        self
    }

    pub(crate) fn header(mut self, name: &str, value: &str) -> Self {
        self.headers += &format!("{name}: {value}\r\n");
        self
    }

    pub(crate) fn json(mut self, body: &Value) -> Self {
        self.body = body.to_string();
        let len = self.body.len().to_string();
        self.header("Content-Type", "application/json")
            .header("Content-Length", &len)
    }

    /// Returns the bytes of the request.
    pub(crate) fn text(&self) -> String {
        let Self {
            start,
            host,
            headers,
            body,
            ..
        } = self;
        format!("{start}Host: {host}\r\n{headers}\r\n{body}")
    }

    /// Sends the request and returns the answer.
    pub(crate) fn send(&self) -> Reply {
        let mut stream = connect(&self.address);
        self.exchange(&mut stream)
    }

    /// Sends the request over a connection and returns the answer.
    pub(crate) fn exchange(&self, stream: &mut (impl Read + Write)) -> Reply {
        stream.write_all(self.text().as_bytes()).unwrap();
        reply(stream)
    }
}

/// Reads an answer up to the end of the connection.
pub(crate) fn reply(stream: &mut impl Read) -> Reply {
    let mut bytes = Vec::new();
    stream.read_to_end(&mut bytes).unwrap();
    let text = String::from_utf8(bytes).unwrap();
    let (head, body) = text.split_once("\r\n\r\n").expect("an answer has a head");
    let status = head.split(' ').nth(1).expect("a status");
    Reply {
        status: status.parse().unwrap(),
        head: head.to_owned(),
        body: body.to_owned(),
    }
}

pub(crate) fn connect(address: &str) -> TcpStream {
    let stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    stream
}

pub(crate) fn get(address: &str, target: &str) -> Reply {
    Request::new(address, "GET", target).send()
}

/// Registers an encoded name.
pub(crate) fn put(address: &str, name: &str, body: &Value) -> Reply {
    Request::new(address, "PUT", &format!("/api/v1/names/{name}"))
        .json(body)
        .send()
}

/// Percent-encodes every byte but letters, digits and dots.
pub(crate) fn encoded(text: &str) -> String {
    let mut encoded = String::new();
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() {
            encoded.push(char::from(byte));
        } else {
            encoded += &format!("%{byte:02X}");
        }
    }
    encoded
}

/// A server-sent event.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Event {
    pub(crate) id: String,
    pub(crate) kind: String,
    pub(crate) data: Value,
}

/// A stream of events.
pub(crate) struct Events(BufReader<TcpStream>);

impl Events {
    /// Opens the stream that `request` asks for, and returns its first event as well.
    pub(crate) fn open(request: &Request) -> (Self, Event) {
        let mut stream = connect(&request.address);
        stream.write_all(request.text().as_bytes()).unwrap();
        let mut events = Self(BufReader::new(stream));
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            assert!(events.0.read_line(&mut head).unwrap() > 0, "{head}");
        }
        assert!(head.contains(" 200 "), "{head}");
        assert!(head.contains("text/event-stream"), "{head}");
        let hello = events.next();
        assert_eq!(hello.kind, "hello");
        (events, hello)
    }

    /// Waits until the server ends the stream.
    pub(crate) fn wait_for_end(mut self) {
        let deadline = Instant::now() + PATIENCE;
        while self.0.read_line(&mut String::new()).unwrap() > 0 {
            assert!(Instant::now() < deadline, "the stream stays open");
        }
    }

    /// Waits for the next event.
    pub(crate) fn next(&mut self) -> Event {
        let (mut id, mut kind, mut data) = (String::new(), String::new(), String::new());
        loop {
            let mut line = String::new();
            assert!(self.0.read_line(&mut line).unwrap() > 0, "the stream ended");
            let line = line.trim_end();
            match line.split_once(": ") {
                Some(("id", value)) => value.clone_into(&mut id),
                Some(("event", value)) => value.clone_into(&mut kind),
                Some(("data", value)) => value.clone_into(&mut data),
                // The end of an event, or of a comment.
                None if line.is_empty() && !data.is_empty() => {
                    let data = serde_json::from_str(&data).unwrap();
                    return Event { id, kind, data };
                }
                _ => {}
            }
        }
    }
}
