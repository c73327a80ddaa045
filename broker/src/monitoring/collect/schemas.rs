//! Collects the metrics of this broker's schema registry.

use milena_metrics::table;
use milena_server::node::Node;

use super::Out;

pub(super) fn write(out: &mut Out<'_, '_>, node: &Node) {
    let Some(registry) = node.schema_registry.lock().clone() else { return };
    let is_available = registry.is_loaded && registry.failure.is_none();
    out.put(&table::REGISTRY_AVAILABLE, &[], i32::from(is_available));
    out.put(
        &table::REGISTRY_READ_ONLY,
        &[],
        i32::from(registry.unfitness.or(registry.other_writer).or(registry.lost_ids).is_some()),
    );
    out.put(&table::REGISTRY_SUBJECTS, &[], registry.subjects);
    out.put(&table::REGISTRY_SCHEMAS, &[], registry.schemas);
    out.put(&table::REGISTRY_SKIPPED, &["unknown_key"], registry.unknown_keys);
    out.put(&table::REGISTRY_SKIPPED, &["bad"], registry.bad_records);
    out.put(&table::REGISTRY_CONFLICTS, &[], registry.conflicts);
    out.put(&table::REGISTRY_STORED, &[], registry.stored_bytes);
    out.put(&table::REGISTRY_STORED_MAX, &[], registry.stored_bytes_max);
}
