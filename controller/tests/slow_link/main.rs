//! A controller and a broker on a simulated network that is slow and has large buffers. The clock is simulated, too.

#![expect(clippy::unwrap_used, reason = "helpers of tests stand outside of test functions")]

use std::{
    io,
    net::SocketAddr,
    path::Path,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use milena_controller::{Controller, ControllerConfig, ListenAddress, VoterAddress};
use milena_metadata::{Record, record::ConfigRecord};
use milena_net::socket::{self, Accept, Connection, Later, Network};
use milena_storage::{
    disk::{Disk, SimDisk},
    env::{DiskJob, DiskThreads, Env, ManualClock},
};
use tokio::{
    io::{AsyncBufRead, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader, DuplexStream, ReadBuf, duplex},
    sync::{Mutex, mpsc},
    time::{Instant, sleep, timeout},
};
use uuid::Uuid;

const HOST: &str = "127.0.0.1";
const PORT: u16 = 9093;
const BYTES_PER_SECOND: usize = 2_000;
/// The sender's last write returns long before the bytes arrive.
const BUFFER_BYTES: usize = 100_000;
const METADATA_BYTES: usize = 300_000;

/// Bytes that have reached the broker.
static DELIVERED: AtomicUsize = AtomicUsize::new(0);
/// Set to let the next connection that carries a large message go silent without closing.
static SWALLOWS: AtomicBool = AtomicBool::new(false);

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

/// A network with one listener. Only the direction from it is slow.
#[derive(Debug, Clone)]
struct Slow {
    connected: mpsc::UnboundedSender<End>,
    waiting: Arc<Mutex<mpsc::UnboundedReceiver<End>>>,
}

impl Network for Slow {
    fn bind(&self, _: SocketAddr) -> io::Result<Box<dyn Accept>> {
        Ok(Box::new(self.clone()))
    }

    fn connect(&self, _: &str, _: u16) -> Later<'static, Box<dyn Connection>> {
        let ((broker, near), (far, controller)) = (duplex(BUFFER_BYTES), duplex(BUFFER_BYTES));
        self.connected.send(End(BufReader::new(controller))).unwrap();
        tokio::spawn(carry(near, far));
        Box::pin(async move { Ok(Box::new(End(BufReader::new(broker))) as Box<dyn Connection>) })
    }
}

impl Accept for Slow {
    fn local_address(&self) -> io::Result<SocketAddr> {
        Ok(address())
    }

    fn accept(&self) -> Later<'_, (Box<dyn Connection>, SocketAddr)> {
        Box::pin(async {
            let end: Box<dyn Connection> = Box::new(self.waiting.lock().await.recv().await.unwrap());
            Ok((end, address()))
        })
    }
}

async fn carry(near: DuplexStream, far: DuplexStream) -> io::Result<()> {
    let ((mut from_broker, mut to_broker), (mut from_controller, mut to_controller)) =
        (tokio::io::split(near), tokio::io::split(far));
    let slowly = async {
        let mut piece = [0; BYTES_PER_SECOND];
        while let bytes @ 1.. = from_controller.read(&mut piece).await? {
            sleep(Duration::from_secs_f64(bytes as f64 / BYTES_PER_SECOND as f64)).await;
            to_broker.write_all(&piece[..bytes]).await?;
            DELIVERED.fetch_add(bytes, Ordering::Relaxed);
            if bytes == piece.len() && SWALLOWS.swap(false, Ordering::Relaxed) {
                std::future::pending::<()>().await;
            }
        }
        Ok(())
    };
    tokio::select! {
        ended = slowly => ended,
        ended = tokio::io::copy(&mut from_broker, &mut to_controller) => ended.map(drop),
    }
}

fn address() -> SocketAddr {
    SocketAddr::new(HOST.parse().unwrap(), PORT)
}

/// Lets a controller run on the test's runtime, and so on its clock.
#[derive(Debug)]
struct NoThreads;

impl DiskThreads for NoThreads {
    fn run(&self, _: usize, job: DiskJob) {
        job();
    }

    fn are_there(&self) -> bool {
        false
    }
}

async fn start(id: i32, adjust: impl FnOnce(&mut ControllerConfig)) -> Controller {
    let mut config = ControllerConfig::new(id, Uuid::from_u128(100 + id as u128), None, "/data");
    config.voters = vec![VoterAddress { node_id: 1, host: HOST.to_owned(), port: PORT }];
    adjust(&mut config);
    let disk = SimDisk::new(0);
    disk.create_dir_all(Path::new("/data")).unwrap();
    let env = Env { clock: Arc::new(ManualClock::new(0)), disk_threads: Arc::new(NoThreads), seed: 0 };
    Controller::start(config, Arc::new(disk), env).await.unwrap()
}

/// The transfer had a time limit for its size, and began again and again on a link that was too slow for it.
#[tokio::test(start_paused = true)]
async fn a_snapshot_arrives_over_a_slow_link_and_a_silent_transfer_begins_again() {
    let (connected, waiting) = mpsc::unbounded_channel();
    socket::replace(Box::new(Slow { connected, waiting: Arc::new(Mutex::new(waiting)) }));
    let large = |index: usize| {
        let (name, value) = (index.to_string().into(), Some("x".repeat(10_000).into()));
        Record::Config(ConfigRecord { resource_type: 4, resource_name: "".into(), name, value })
    };
    let controller = start(1, |config| {
        config.listeners = vec![ListenAddress { hosts: vec![HOST.to_owned()], port: PORT, access: Default::default() }];
        config.bootstrap_records = (0..METADATA_BYTES / 10_000).map(large).collect();
        config.snapshot_bytes = 1_000;
    })
    .await;
    // The controller makes its snapshot and removes the entries.
    sleep(Duration::from_secs(5)).await;

    SWALLOWS.store(true, Ordering::Relaxed);
    let began = Instant::now();
    let broker = start(2, |config| config.is_controller = false).await;
    let caught_up = async {
        while broker.image() != controller.image() {
            sleep(Duration::from_secs(1)).await;
        }
    };
    timeout(Duration::from_mins(10), caught_up).await.expect("the snapshot arrives");

    assert!(!SWALLOWS.load(Ordering::Relaxed), "a transfer was cut off");
    assert!(broker.was_receiving(began + Duration::from_mins(2)), "a start would not give up meanwhile");
    let delivered = DELIVERED.load(Ordering::Relaxed);
    assert!((METADATA_BYTES..2 * METADATA_BYTES).contains(&delivered), "{delivered} bytes");
}
