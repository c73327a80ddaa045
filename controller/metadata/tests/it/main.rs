//! The metadata crate as the controller and the handlers see it.

#[cfg(test)]
mod adopted;
#[cfg(test)]
#[path = "../../../../protocol/tests/guard/allocations.rs"]
mod allocations;
#[cfg(test)]
mod alter_partition;
#[cfg(test)]
mod authorizer;
#[cfg(test)]
mod awaited;
#[cfg(test)]
mod best_log;
#[cfg(test)]
mod configs;
#[cfg(test)]
mod deleted;
#[cfg(test)]
mod directories;
mod elections;
#[cfg(test)]
mod features;
#[cfg(test)]
mod image;
#[cfg(test)]
mod integrity;
#[cfg(test)]
mod lifecycle;
#[cfg(test)]
mod mirror_acls;
#[cfg(test)]
mod mirrors;
#[cfg(test)]
mod older_levels;
#[cfg(test)]
mod planned_elections;
#[cfg(test)]
mod properties;
#[cfg(test)]
mod reassignments;
#[cfg(test)]
mod records;
#[cfg(test)]
mod recovery;
#[cfg(test)]
mod replicas;
#[cfg(test)]
mod restores;
#[cfg(test)]
mod second_outage;
#[cfg(test)]
mod security;
#[cfg(test)]
mod support;
mod sweep;
#[cfg(test)]
mod tiers;
#[cfg(test)]
mod topics;
#[cfg(test)]
mod witnesses;
