//! An HTTP client that sends exactly the headers that a test asks for.

use std::{
    io::{Read, Write},
    net::TcpStream,
};

use milena_console::Console;
use milena_test_nodes::PATIENCE;

#[derive(Clone)]
pub(crate) struct Http {
    pub(crate) port: u16,
    headers: Vec<(String, String)>,
}

#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) status: u16,
    head: String,
    pub(crate) body: String,
}

impl Http {
    /// Creates a client that sends the `Host` and `Origin` of the console's own pages.
    pub(crate) fn to(console: &Console) -> Self {
        Self::at(console.port())
    }

    pub(crate) fn at(port: u16) -> Self {
        let host = format!("127.0.0.1:{port}");
        Self { port, headers: Vec::new() }.with("host", &host).with("origin", &format!("http://{host}"))
    }

    /// Replaces a header. An empty value removes it.
    pub(crate) fn with(&self, name: &str, value: &str) -> Self {
        let mut headers = self.headers.clone();
        headers.retain(|(other, _)| other != name);
        headers.extend((!value.is_empty()).then(|| (name.to_owned(), value.to_owned())));
        Self { port: self.port, headers }
    }

    /// Returns a client that sends the cookie from this answer.
    pub(crate) fn after(&self, answer: &Answer) -> Self {
        assert_eq!(answer.status, 303, "{}", answer.body);
        self.with("cookie", answer.header("set-cookie").split(';').next().unwrap())
    }

    pub(crate) fn log_in(&self, user: &str, password: &str) -> Answer {
        self.post("login", &[("user", user), ("password", password)])
    }

    pub(crate) fn get(&self, target: &str) -> Answer {
        self.send(&mut self.connect(), "GET", target, "")
    }

    pub(crate) fn post(&self, target: &str, fields: &[(&str, &str)]) -> Answer {
        let body = form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish();
        self.send(&mut self.connect(), "POST", target, &body)
    }

    /// Previews an action, and submits it.
    pub(crate) fn act(&self, target: &str, fields: &[(&str, &str)]) -> Answer {
        let preview = self.post(target, &[fields, &[("preview", "1")]].concat());
        self.confirm(&preview, target, fields)
    }

    /// Submits an action with the hidden fields of its preview.
    pub(crate) fn confirm(&self, preview: &Answer, target: &str, fields: &[(&str, &str)]) -> Answer {
        let hidden = |name| preview.between(&format!("name=\"{name}\" value=\""), "\"").concat();
        self.post(target, &[fields, &[("shown", &hidden("shown")), ("pinned", &hidden("pinned"))]].concat())
    }

    pub(crate) fn connect(&self) -> TcpStream {
        let stream = TcpStream::connect(("127.0.0.1", self.port)).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        stream
    }

    /// Sends a request with HTTP/1.0, so that the response has no chunks and ends with the connection.
    pub(crate) fn send(&self, stream: &mut (impl Read + Write), method: &str, target: &str, body: &str) -> Answer {
        let headers: Vec<String> = self.headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect();
        let (target, headers, length) = (target.trim_start_matches("./"), headers.concat(), body.len());
        let request = format!("{method} /{target} HTTP/1.0\r\n{headers}content-length: {length}\r\n\r\n{body}");
        stream.write_all(request.as_bytes()).unwrap();

        let mut bytes = Vec::new();
        stream.read_to_end(&mut bytes).unwrap();
        let text = String::from_utf8_lossy(&bytes);
        let (head, body) = text.split_once("\r\n\r\n").unwrap_or_else(|| panic!("{method} {target} has no answer"));
        Answer { status: head[9..12].parse().unwrap(), head: head.to_owned(), body: body.to_owned() }
    }
}

impl Answer {
    /// Returns the value of a header, or an empty string.
    pub(crate) fn header(&self, name: &str) -> &str {
        self.head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": ")).unwrap_or_default()
    }

    /// Returns every part of the body between `start` and `end`.
    pub(crate) fn between(&self, start: &str, end: &str) -> Vec<String> {
        let parts = self.body.split(start).skip(1);
        parts.map(|part| part.split(end).next().unwrap().replace("&amp;", "&")).collect()
    }

    #[track_caller]
    pub(crate) fn expect(&self, status: u16, text: &str) {
        assert!(self.status == status && self.body.contains(text), "expected {status} with {text}: {self:?}");
    }
}
