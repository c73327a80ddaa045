//! What a partition calls flushed is on stable storage; with `flush.messages=1` all that is committed is so on its leader.

use milena_partition_core::Standing;

use crate::broker::Broker;
use crate::profile::Profile;

pub(super) fn check(profile: &Profile, brokers: &mut [Broker]) -> Result<(), String> {
    for broker in brokers {
        let Some(process) = &broker.process else { continue };
        let (published, recovery_point) = (process.core.published(), process.log.recovery_point());
        let on_disk = broker.contents.note_flushed(recovery_point);
        let id = broker.id;
        if published.flushed > recovery_point {
            return Err(format!("broker {id}: {} are called flushed, {recovery_point} are", published.flushed));
        }
        let leads = published.standing == Standing::Led;
        if leads && profile.flushes_each_message && published.high_watermark > on_disk {
            return Err(format!("broker {id}: {} are committed, {on_disk} flushed", published.high_watermark));
        }
    }
    Ok(())
}
