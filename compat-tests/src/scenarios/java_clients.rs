//! The Java clients 2.8.2, 3.9.1, 4.3.1 and 4.4.0: the same program against each. With the newest one a group changes its
//! protocol, and the AdminClient asks this and that.

use super::{KEEPS_ALL, Scenario, shared, with};
use crate::{Outcome, context::Context};

pub(crate) const SCENARIOS: &[Scenario] = &[
    with("java_clients/2.8.2", KEEPS_ALL, |context| run(context, "JavaClient", "2.8.2")).with_clients(),
    with("java_clients/3.9.1", KEEPS_ALL, |context| run(context, "JavaClient", "3.9.1")).with_clients(),
    with("java_clients/4.3.1", KEEPS_ALL, |context| run(context, "JavaClient", "4.3.1")).with_clients(),
    with("java_clients/4.4.0", KEEPS_ALL, |context| run(context, "JavaClient", "4.4.0")).with_clients(),
    shared("java_clients/group_migration", |context| run(context, "GroupMigration", "4.4.0")).with_clients(),
    shared("java_clients/admin_calls", |context| run(context, "AdminCalls", "4.4.0")).with_clients(),
];

fn run(context: &mut Context<'_>, program: &str, version: &str) -> Outcome {
    let bootstrap = context.cluster.bootstrap();
    let prefix = format!("{program}-{}", version.replace('.', "-"));
    context.java_client(version, &[program], &[&bootstrap, &prefix])
}
