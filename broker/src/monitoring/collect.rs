//! Collects the values of one scrape from the broker's components. It takes no append lock and touches no disk.

mod cluster;
mod groups;
mod mirrors;
mod process;
mod replicas;
mod requests;
mod schemas;
mod scrubbing;
mod shares;
mod tiering;

use std::io::Write;
use std::sync::Arc;

use milena_metrics::activity::Certificate;
use milena_metrics::{Scrape, table};

use super::Watched;
use super::ports::Detail;
use groups::Groups;

type Out<'a, 'w> = Scrape<'a, &'w mut dyn Write>;

/// Kafka's numbers for the state of a broker.
const STARTING: i32 = 1;
const RUNNING: i32 = 3;
const PENDING_CONTROLLED_SHUTDOWN: i32 = 6;

/// The data of a scrape that is gathered asynchronously, before writing begins.
pub(super) struct Facts {
    watched: Arc<Watched>,
    detail: Detail,
    groups: Groups,
    certificates: Vec<Certificate>,
}

impl Facts {
    pub(super) async fn gather(watched: Arc<Watched>, detail: Detail) -> Self {
        let (groups, certificates) = match watched.node.get() {
            Some(node) => (Groups::gather(node, detail).await, node.certificates().await),
            None => (Groups::default(), Vec::new()),
        };
        Self { watched, detail, groups, certificates }
    }

    pub(super) fn write(&self, out: &mut Out<'_, '_>) {
        let Self { watched, detail, groups, certificates } = self;
        process::write(out);
        let Some(node) = watched.node.get() else { return out.put(&table::BROKER_STATE, &[], STARTING) };

        let image = node.image();
        requests::write(out, node, &watched.sampled);
        for certificate in certificates {
            out.put(&table::CERTIFICATE_EXPIRY, &[&certificate.listener], certificate.expires_ms / 1000);
        }
        cluster::write(out, node, &watched.sampled, *detail);
        if node.config.process_roles.broker {
            out.put(
                &table::BROKER_STATE,
                &[],
                if watched.is_stopping() { PENDING_CONTROLLED_SHUTDOWN } else { RUNNING },
            );
            replicas::write(out, node, &image, *detail);
            replicas::write_log_dirs(out, node, &watched.sampled);
            scrubbing::write(out, node, *detail);
            tiering::write(out, node);
            mirrors::write(out, node, *detail);
            schemas::write(out, node);
            groups.write(out, *detail);
            let dropped_series = groups.dropped_series + shares::write(out, node, *detail);
            out.put(&table::DROPPED_SERIES, &[], dropped_series);
        }
    }
}
