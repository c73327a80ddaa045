//! A simulated network with one listener and large buffers. Only the direction from the listener is slow.

use std::{
    collections::VecDeque,
    io,
    net::SocketAddr,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use milena_net::socket::{self, Accept, Connection, Later, Network};
use parking_lot::Mutex;
use tokio::{
    io::{AsyncBufRead, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader, DuplexStream, ReadBuf, duplex},
    sync::Notify,
    time::sleep,
};

pub(crate) const HOST: &str = "127.0.0.1";
pub(crate) const PORT: u16 = 9093;
const BYTES_PER_SECOND: usize = 2_000;
/// The sender's last write returns long before the bytes arrive.
const BUFFER_BYTES: usize = 100_000;

/// What a test sees and changes of its network.
#[derive(Debug, Default)]
pub(crate) struct Link {
    /// Bytes that have reached the broker.
    pub(crate) delivered: AtomicUsize,
    /// Connections that were opened.
    pub(crate) connections: AtomicUsize,
    /// Set to let the next connection that carries a large message go silent without closing.
    pub(crate) swallows: AtomicBool,
    connect_time: Mutex<Duration>,
    reset: Notify,
    waiting: Mutex<VecDeque<End>>,
    connected: Notify,
}

impl Link {
    /// Closes all connections. New ones take so long to open.
    pub(crate) fn reset(&self, connect_time: Duration) {
        *self.connect_time.lock() = connect_time;
        self.reset.notify_waiters();
    }
}

/// The network of the calling test, whose runtime has one thread.
pub(crate) fn link() -> Arc<Link> {
    thread_local!(static LINK: Arc<Link> = Arc::default());
    socket::replace(Box::new(OfThread));
    LINK.with(Arc::clone)
}

#[derive(Debug)]
struct End(BufReader<DuplexStream>);

impl AsyncRead for End {
    fn poll_read(mut self: Pin<&mut Self>, task: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(task, buffer)
    }
}

impl AsyncWrite for End {
    fn poll_write(mut self: Pin<&mut Self>, task: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(task, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(task)
    }
}

impl Connection for End {
    fn local_address(&self) -> io::Result<SocketAddr> {
        Ok(address())
    }

    fn poll_peek(&mut self, task: &mut Context<'_>, _: &mut ReadBuf<'_>) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_fill_buf(task).map_ok(<[u8]>::len)
    }
}

/// The network of the test that runs on this thread.
#[derive(Debug)]
struct OfThread;

impl Network for OfThread {
    fn bind(&self, _: SocketAddr) -> io::Result<Box<dyn Accept>> {
        Ok(Box::new(Self))
    }

    fn connect(&self, _: &str, _: u16) -> Later<'static, Box<dyn Connection>> {
        Box::pin(async {
            let link = link();
            let connect_time = *link.connect_time.lock();
            sleep(connect_time).await;
            link.connections.fetch_add(1, Ordering::Relaxed);
            let ((broker, near), (far, controller)) = (duplex(BUFFER_BYTES), duplex(BUFFER_BYTES));
            link.waiting.lock().push_back(End(BufReader::new(controller)));
            link.connected.notify_one();
            tokio::spawn(carry(link, near, far));
            Ok(Box::new(End(BufReader::new(broker))) as Box<dyn Connection>)
        })
    }
}

impl Accept for OfThread {
    fn local_address(&self) -> io::Result<SocketAddr> {
        Ok(address())
    }

    fn accept(&self) -> Later<'_, (Box<dyn Connection>, SocketAddr)> {
        Box::pin(async {
            let link = link();
            loop {
                if let Some(end) = link.waiting.lock().pop_front() {
                    return Ok((Box::new(end) as Box<dyn Connection>, address()));
                }
                link.connected.notified().await;
            }
        })
    }
}

async fn carry(link: Arc<Link>, near: DuplexStream, far: DuplexStream) -> io::Result<()> {
    let ((mut from_broker, mut to_broker), (mut from_controller, mut to_controller)) =
        (tokio::io::split(near), tokio::io::split(far));
    let slowly = async {
        let mut piece = [0; BYTES_PER_SECOND];
        while let bytes @ 1.. = from_controller.read(&mut piece).await? {
            sleep(Duration::from_secs_f64(bytes as f64 / BYTES_PER_SECOND as f64)).await;
            to_broker.write_all(&piece[..bytes]).await?;
            link.delivered.fetch_add(bytes, Ordering::Relaxed);
            if bytes == piece.len() && link.swallows.swap(false, Ordering::Relaxed) {
                std::future::pending::<()>().await;
            }
        }
        Ok(())
    };
    tokio::select! {
        ended = slowly => ended,
        () = link.reset.notified() => Ok(()),
        ended = tokio::io::copy(&mut from_broker, &mut to_controller) => ended.map(drop),
    }
}

fn address() -> SocketAddr {
    SocketAddr::new(HOST.parse().unwrap(), PORT)
}
