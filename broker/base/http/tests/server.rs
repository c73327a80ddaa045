//! Tests the server and its limits over real sockets.

#![expect(clippy::unwrap_used, reason = "the helpers of a test may panic, too")]

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::sync::mpsc;
use std::time::Duration;

use milena_http::{Address, Bound, Limits, Request, Response, Server};

const SHORT: Duration = Duration::from_millis(50);

/// Starts a server. Its path `/endless` streams until the connection closes, and then notifies the receiver.
fn start(limits: Limits) -> (Server, mpsc::Receiver<()>) {
    let (report, ended) = mpsc::channel();
    let handler = move |request: Request| {
        let report = report.clone();
        async move {
            match request.path.as_str() {
                "/endless" => {
                    let (response, chunks) = Response::streamed("text/plain");
                    tokio::task::spawn_local(async move {
                        while chunks.send(vec![b'x'; 65_536]).await.is_ok() {}
                        _ = report.send(());
                    });
                    response
                }
                "/split" => Response::text(200, "").with_header("location", "a\r\nset-cookie: b"),
                _ => Response::text(200, format!("{} {:?} {:?}", request.method, request.parameter("q"), request.body)),
            }
        }
    };
    (Bound::new("127.0.0.1", 0, None).unwrap().serve("test", limits, move || handler).unwrap(), ended)
}

fn send(server: &Server, request: &str) -> TcpStream {
    let mut stream = TcpStream::connect(server.address()).unwrap();
    stream.set_read_timeout(Some(Duration::from_mins(1))).unwrap();
    stream.write_all(request.as_bytes()).unwrap();
    stream
}

/// Reads until the server closes the connection.
fn rest(mut stream: TcpStream) -> String {
    let mut bytes = Vec::new();
    if let Err(error) = stream.read_to_end(&mut bytes) {
        assert_eq!(error.kind(), ErrorKind::ConnectionReset);
    }
    String::from_utf8(bytes).unwrap()
}

#[test]
fn answers_requests_within_the_limits_and_refuses_others() {
    let (server, _) = start(Limits { body_bytes: 4, header_bytes: 1024, ..Limits::default() });
    let long = format!("GET / HTTP/1.0\r\nx: {}\r\n\r\n", "x".repeat(2000));
    for (request, expected) in [
        ("POST /?q=a+%26 HTTP/1.0\r\ncontent-length: 4\r\n\r\nfour", r#"POST Some("a &") b"four""#),
        ("POST / HTTP/1.1\r\ncontent-length: 5\r\n\r\n", " 413 "),
        ("POST / HTTP/1.1\r\ntransfer-encoding: chunked\r\n\r\n3\r\nabc\r\n3\r\nabc\r\n0\r\n\r\n", " 413 "),
        ("GET /split HTTP/1.0\r\n\r\n", " 500 "),
        ("\0\0\0\x10 no HTTP\r\n\r\n", " 400 "),
        (&long, " 431 "),
    ] {
        let response = rest(send(&server, request));
        assert!(response.contains(expected), "{request}: {response}");
    }
}

#[test]
fn a_handler_has_more_than_the_default_stack() {
    fn used_bytes(levels: usize) -> usize {
        let frame = [0_u8; 4096];
        let below = if levels > 1 { used_bytes(levels - 1) } else { 0 };
        below + std::hint::black_box(&frame).len()
    }
    let handler = |_: Request| std::future::ready(Response::text(200, used_bytes(600).to_string()));
    let bound = Bound::new("127.0.0.1", 0, None).unwrap();
    let server = bound.serve("test", Limits::default(), move || handler).unwrap();
    assert!(rest(send(&server, "GET / HTTP/1.0\r\n\r\n")).ends_with("2457600"));
}

#[test]
fn all_bodies_together_have_a_limit() {
    let (server, _) = start(Limits { body_bytes: 1 << 20, all_bodies_bytes: 200_000, ..Limits::default() });
    let post = |length: usize| {
        rest(send(&server, &format!("POST / HTTP/1.0\r\ncontent-length: {length}\r\n\r\n{}", "x".repeat(length))))
    };
    assert!(post(300_000).contains(" 503 "));
    for _ in 0..5 {
        assert!(post(90_000).contains(" 200 "), "each body frees its memory");
    }
}

#[test]
fn closes_connections_that_send_or_read_nothing() {
    let (server, _) = start(Limits { body_bytes: 4, read_time: SHORT, ..Limits::default() });
    for request in ["", "GET / HTTP/1.1\r\n", "POST / HTTP/1.1\r\ncontent-length: 4\r\n\r\nf"] {
        assert!(!rest(send(&server, request)).contains(" 200 "));
    }

    let (server, ended) = start(Limits { write_time: SHORT, ..Limits::default() });
    let _unread = send(&server, "GET /endless HTTP/1.1\r\n\r\n");
    ended.recv_timeout(Duration::from_mins(1)).unwrap();
}

#[test]
fn a_new_connection_displaces_an_idle_one_but_no_busy_one() {
    let (server, _) = start(Limits { connections: 1, read_time: Duration::from_mins(10), ..Limits::default() });
    let idle = send(&server, "");
    let mut busy = send(&server, "GET /endless HTTP/1.1\r\n\r\n");
    busy.read_exact(&mut [0; 1000]).unwrap();

    assert_eq!(rest(idle), "");
    assert_eq!(rest(send(&server, "")), "");
    busy.read_exact(&mut vec![0; 16 << 20]).unwrap();
}

#[test]
fn a_taken_port_is_an_error_and_a_drop_closes_the_connections() {
    let (server, _) = start(Limits { read_time: Duration::from_mins(10), ..Limits::default() });
    assert_eq!(Bound::new("127.0.0.1", server.address().port(), None).unwrap_err().kind(), ErrorKind::AddrInUse);

    let idle = send(&server, "");
    drop(server);
    assert_eq!(rest(idle), "");
}

#[test]
fn reads_addresses() {
    for text in ["http://:9404", "https://[::1]:0", "http://localhost:80"] {
        assert_eq!(text.parse::<Address>().unwrap().to_string(), text);
    }
    for text in ["", ":9404", "http://localhost", "ftp://a:1", "http://a:65536", "http://a:1/path"] {
        assert!(text.parse::<Address>().is_err(), "{text}");
    }
}
