//! A server on loopback for the unit tests. It stands in for a store or for a service that issues tokens.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpListener;
use std::sync::mpsc::{self, Receiver};

const HEADERS: &str = "Connection: close\r\nETag: x\r\nLast-Modified: Thu, 01 Jan 2026 00:00:00 GMT";

pub(crate) struct Mock {
    pub(crate) port: u16,
    requests: Receiver<String>,
}

impl Mock {
    /// Responds to one request with each status and body, and then stops.
    pub(crate) fn start(responses: &[(u16, &str)]) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let (port, (sender, requests)) = (listener.local_addr().unwrap().port(), mpsc::channel());
        let response = |(status, body): &(u16, &str)| {
            format!("HTTP/1.1 {status} X\r\n{HEADERS}\r\nContent-Length: {}\r\n\r\n{body}", body.len())
        };
        let responses: Vec<String> = responses.iter().map(response).collect();

        std::thread::spawn(move || {
            for response in responses {
                let (mut socket, _) = listener.accept().unwrap();
                let mut reader = BufReader::new(&socket);
                let lines = (&mut reader).lines().map(Result::unwrap);
                let head = lines.take_while(|line| !line.is_empty()).collect::<Vec<_>>().join("\n");
                let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
                let mut body = vec![0; length.unwrap_or(0)];
                reader.read_exact(&mut body).unwrap();

                _ = sender.send(format!("{head}\n\n{}", String::from_utf8_lossy(&body)));
                socket.write_all(response.as_bytes()).unwrap();
            }
        });
        Self { port, requests }
    }

    pub(crate) fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    /// The heads and bodies of the requests since the last call.
    pub(crate) fn requests(&self) -> Vec<String> {
        self.requests.try_iter().collect()
    }

    /// Checks the number of requests since the last call, and that each contains its parts.
    #[track_caller]
    pub(crate) fn check(&self, expected: &[&[&str]]) {
        let requests = self.requests();
        assert_eq!(requests.len(), expected.len(), "{requests:#?}");
        for (request, parts) in requests.iter().zip(expected) {
            assert!(parts.iter().all(|part| request.contains(part)), "{parts:?} in {request}");
        }
    }
}

pub(crate) fn environment(variables: &[(&str, &str)]) -> BTreeMap<String, String> {
    variables.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}
