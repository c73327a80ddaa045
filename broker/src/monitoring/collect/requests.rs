//! Collects the metrics of requests, connections and the threads that serve them.

use std::collections::BTreeMap;

use milena_metrics::{Rates, Value, table};
use milena_protocol::errors::name as error_name;
use milena_server::metrics::clients::REFUSAL_KINDS;
use milena_server::node::Node;

use super::Out;
use crate::monitoring::sampler::Sampled;

/// Maximum distinct software names, which clients choose. Connections with additional names count as `other`.
const SOFTWARE_MAX: usize = 100;

pub(super) fn write(out: &mut Out<'_, '_>, node: &Node, sampled: &Sampled) {
    let counters = &node.counters;
    for (api, completed) in counters.requests.all() {
        for (version, meter) in completed.versions.iter().enumerate().filter(|(_, meter)| meter.count() > 0) {
            out.put(&table::REQUESTS, &[api, &version.to_string()], meter.rates());
        }
    }
    for (api, completed) in counters.requests.all() {
        // Copy the rates first, because writing may wait for the scraper while requests need this lock.
        let errors: Vec<_> = completed.errors.lock().iter().map(|(code, meter)| (*code, meter.rates())).collect();
        for (code, rates) in
            [(0, completed.without_error.rates())].into_iter().chain(errors).filter(|(_, it)| it.count > 0)
        {
            out.put(&table::ERRORS, &[api, error_name(code)], rates);
        }
    }
    for metric in [&table::REQUEST_TIME, &table::REQUEST_DURATION] {
        for (api, completed) in counters.requests.all() {
            out.put(metric, &[api], Value::Durations(&completed.durations.total(), &completed.durations.recent()));
        }
    }
    out.put(&table::REQUEST_MEMORY, &[], counters.memory.get().map_or(0, |memory| memory.used()));

    // Before the first sample the threads count as idle.
    let idle = sampled.idle.rates();
    let share = |nanos: f64| if idle.count == 0 { 1.0 } else { (nanos / 1e9).min(1.0) };
    out.put(&table::NETWORK_IDLE, &[], share(idle.averages[0]));
    out.put(&table::HANDLER_IDLE, &[], Rates { mean: share(idle.mean), averages: idle.averages.map(share), ..idle });

    write_clients(out, node);
}

fn write_clients(out: &mut Out<'_, '_>, node: &Node) {
    let (clients, config) = (&node.counters.clients, &node.config);
    let open = clients.open();
    for listener in config.listeners.iter().chain(&config.controller_listeners) {
        let count = open.iter().filter(|connected| *connected.listener == listener.name).count();
        out.put(&table::CONNECTIONS, &[&listener.name, "0"], count);
    }

    let mut by_software: BTreeMap<String, usize> = BTreeMap::new();
    for connected in &open {
        let name = connected.software().map_or_else(|| "unknown".to_owned(), |words| words.join(" "));
        let is_within_limit = by_software.len() < SOFTWARE_MAX || by_software.contains_key(&name);
        *by_software.entry(if is_within_limit { name } else { "other".to_owned() }).or_default() += 1;
    }
    for (software, count) in by_software {
        out.put(&table::CLIENT_SOFTWARE, &[&software], count);
    }

    for ((_, kind), refused) in REFUSAL_KINDS.iter().zip(&clients.refused) {
        out.put(&table::REFUSALS, &[kind], refused.count());
    }
}
