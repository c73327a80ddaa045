//! Serves scrapes and health checks on one port.

use std::io::{self, BufWriter, Write};
use std::sync::Arc;
use std::time::Duration;

use flate2::Compression;
use flate2::write::GzEncoder;
use milena_config::ServerConfig;
use milena_http::{Bound, Chunks, Limits, Request, Response, Server};
use milena_metrics::{Dialect, Scrape};
use tokio::sync::{Mutex, Semaphore};

use super::collect::Facts;
use super::ports::{Detail, MetricsPort, Origin};
use super::{Watched, health, readiness, report};
use crate::port_keys;

const TEXT_FORMAT: &str = "text/plain; version=0.0.4; charset=utf-8";
const CHUNK_BYTES: usize = 64 * 1024;
/// Maximum reports in progress. Each waits for the voters, and the probes need a free connection meanwhile.
const REPORTS_MAX: usize = 4;

struct Port {
    watched: Arc<Watched>,
    /// The naming scheme. Its lock allows one scrape at a time.
    dialect: Arc<Mutex<Dialect>>,
    detail: Detail,
    origin: Origin,
    reports: Semaphore,
}

/// Opens a port. A failure is an error for `metrics.listener` and in a pod; otherwise this logs it and returns `None`.
pub(super) fn open(port: MetricsPort, config: &ServerConfig, watched: &Arc<Watched>) -> Result<Option<Server>, String> {
    let is_jmx_exporter = port.is_jmx_exporter();
    let MetricsPort { mut address, origin, dialect, detail } = port;
    let port = Arc::new(Port::new(Arc::clone(watched), dialect, detail, origin));
    // The write timeout is short, because a stalled scraper keeps the others waiting.
    let limits = Limits { write_time: Duration::from_secs(5), ..Limits::default() };
    let served = port_keys::tls(config, &address, "metrics.listener").and_then(|tls| {
        let bound = if is_jmx_exporter {
            Bound::for_jmx_exporter(&address.host, address.port)
        } else {
            Bound::new(&address.host, address.port, tls)
        };
        let bound = bound
            .or_else(|error| if origin == Origin::Default { Bound::new(&address.host, 0, None) } else { Err(error) });
        let served =
            bound.and_then(|it| it.serve("metrics", limits, || move |request| Arc::clone(&port).respond(request)));
        served.map_err(|error| format!("the metrics server cannot listen on {address}: {error}"))
    });

    match served {
        Ok(server) if origin == Origin::Pod => Ok(Some(server)),
        Ok(server) => {
            address.port = server.address().port();
            tracing::info!(target: "milena", "Metrics: {address}/metrics");
            Ok(Some(server))
        }
        Err(reason) if matches!(origin, Origin::OwnKey | Origin::Pod) => Err(reason),
        Err(reason) => {
            tracing::warn!(target: "milena", "{reason}");
            Ok(None)
        }
    }
}

impl Port {
    fn new(watched: Arc<Watched>, dialect: Dialect, detail: Detail, origin: Origin) -> Self {
        Self { watched, dialect: Arc::new(Mutex::new(dialect)), detail, origin, reports: Semaphore::new(REPORTS_MAX) }
    }

    async fn respond(self: Arc<Self>, request: Request) -> Response {
        if !["GET", "HEAD"].contains(&request.method.as_str()) {
            return Response::text(405, "only GET is supported\n").with_header("allow", "GET, HEAD");
        }
        let verdict = match request.path.trim_end_matches('/') {
            "/healthz" | "/-/healthy" => health::makes_progress(&self.watched).await,
            "/readyz" | "/v1/ready" => self.is_ready(&request).await,
            "/report" if self.origin == Origin::Pod => return self.report().await,
            _ if self.origin == Origin::Pod => return Response::text(404, "this port serves /healthz and /readyz\n"),
            "/safe-to-stop" => health::is_safe_to_stop(&self.watched).await,
            // A Java exporter serves the metrics at every path.
            path if path == "/metrics" || self.origin == Origin::Java => return self.scrape(&request).await,
            _ => return Response::text(404, "this port serves /metrics, /healthz, /readyz and /safe-to-stop\n"),
        };
        verdict.map_or_else(|reason| Response::text(503, reason + "\n"), |()| Response::text(200, "ok\n"))
    }

    async fn is_ready(&self, request: &Request) -> Result<(), String> {
        let node = health::serving(&self.watched)?;
        if request.parameter("caught-up").is_some() {
            readiness::has_caught_up(node, &self.watched).await?;
        }
        if request.parameter("in-sync").is_some() {
            readiness::is_in_sync(node).await?;
        }
        Ok(())
    }

    async fn report(&self) -> Response {
        let Ok(_turn) = self.reports.try_acquire() else {
            return Response::text(503, "too many concurrent report requests\n");
        };
        let report = report::gather(&self.watched).await;
        Response::new(200, "application/json", serde_json::to_vec(&report).expect("a report is plain data"))
    }

    async fn scrape(&self, request: &Request) -> Response {
        let mut dialect = Arc::clone(&self.dialect).lock_owned().await;
        // Gather on the broker's runtime, which owns the connections to other brokers.
        let Ok(facts) = self.watched.runtime.spawn(Facts::gather(Arc::clone(&self.watched), self.detail)).await else {
            return Response::text(503, "the node is shutting down\n");
        };

        let is_zipped = request.header("accept-encoding").is_some_and(|accepted| accepted.contains("gzip"));
        let (response, chunks) = Response::streamed(TEXT_FORMAT);
        // Write on a separate thread, so that health checks are still served. An error means that the scraper has
        // disconnected.
        tokio::task::spawn_blocking(move || {
            let mut body = BufWriter::with_capacity(CHUNK_BYTES, Body(chunks));
            let mut write = |out: &mut dyn Write| {
                let mut scrape = Scrape::new(&mut dialect, out);
                facts.write(&mut scrape);
                scrape.finish().map(drop)
            };
            if is_zipped {
                let mut zipped = GzEncoder::new(&mut body, Compression::fast());
                write(&mut zipped)?;
                zipped.finish()?;
            } else {
                write(&mut body)?;
            }
            body.flush()
        });
        if is_zipped { response.with_header("content-encoding", "gzip") } else { response }
    }
}

struct Body(Chunks);

impl Write for Body {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let chunk = &bytes[..bytes.len().min(CHUNK_BYTES)];
        self.0.blocking_send(chunk.to_vec()).map_err(|_| io::ErrorKind::BrokenPipe)?;
        Ok(chunk.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::monitoring::ports::Partitions;

    #[tokio::test]
    async fn a_report_beyond_the_limit_is_refused_at_once() {
        let detail = Detail { partitions: Partitions::None, has_exporter: false };
        let port = Port::new(Arc::new(Watched::new()), Dialect::Default, detail, Origin::Pod);
        let in_progress = port.reports.try_acquire_many(u32::try_from(REPORTS_MAX).unwrap()).unwrap();
        assert_eq!(port.report().await.status, 503);
        drop(in_progress);
        assert_eq!(port.report().await.status, 200);
    }
}
