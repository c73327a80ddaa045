//! Finds out which permissions a request needs, without knowing them.
//!
//! For each operation on each type of resource there are two clients: one has only this permission, the other has all but this
//! one. All of them send the first and the last version of a request. A client with nothing and one with everything send every
//! version. The first one's answer is recorded in full, and of the others the error codes. A request must therefore get the
//! same codes however often it is sent.

use std::{collections::BTreeMap, fmt::Debug, net::Ipv4Addr, ops::RangeInclusive};

use kafka_protocol::protocol::Request;
use serde_json::{Value, json};

use super::{allow_everything, enforce_acls};
use crate::{
    Outcome,
    context::{Context, call_by_hand},
    raw::{
        Connection,
        acls::{
            May::{
                self, Alter, AlterConfigs, ClusterAction, Create, Delete, Describe, DescribeConfigs, IdempotentWrite,
                Read, Write,
            },
            On, allow, deny,
        },
        fields::Body,
    },
};

const PERMISSIONS: [(On, &[May]); 4] = [
    (On::Topic, &[Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs]),
    (On::Group, &[Read, Delete, Describe, DescribeConfigs, AlterConfigs]),
    (On::Cluster, &[Create, Delete, Alter, Describe, ClusterAction, DescribeConfigs, AlterConfigs, IdempotentWrite]),
    (On::TransactionalId, &[Write, Describe]),
];

/// The clients, each with its connection.
pub(super) struct PermissionMatrix<'a, 'b> {
    pub(super) context: &'a mut Context<'b>,
    nothing: Connection,
    everything: Connection,
    /// A permission, the client with only this one, and the client without it.
    pairs: Vec<(String, Connection, Connection)>,
}

impl<'a, 'b> PermissionMatrix<'a, 'b> {
    /// Creates the ACLs and connects to the brokers.
    pub(super) fn new(context: &'a mut Context<'b>) -> Outcome<Self> {
        let addresses = context.cluster.addresses();
        Self::at(context, &addresses)
    }

    /// As `new`, with other listeners.
    pub(super) fn at(context: &'a mut Context<'b>, addresses: &[String]) -> Outcome<Self> {
        let connect = |host| Connection::open_all_from(host, addresses);
        let (mut acls, mut pairs) = (Vec::new(), Vec::new());
        for (resource, operations) in PERMISSIONS {
            for &operation in operations {
                let [only, without] = [1, 2].map(|net| Ipv4Addr::new(127, net, resource as u8, operation as u8));
                acls.extend(allow_everything(without));
                acls.extend([allow(only, operation, resource, "*"), deny(without, operation, resource, "*")]);
                pairs.push((format!("{operation:?}-{resource:?}"), connect(only)?, connect(without)?));
            }
        }
        enforce_acls(context, &acls)?;
        let (nothing, everything) = (connect(Ipv4Addr::new(127, 0, 0, 2))?, connect(Ipv4Addr::LOCALHOST)?);
        Ok(Self { context, nothing, everything, pairs })
    }

    /// Probes a request in these versions.
    pub(super) fn ask<R>(&mut self, step: &str, versions: RangeInclusive<i16>, request: impl Fn(i16) -> R) -> Outcome
    where
        R: Request<Response: Debug>,
    {
        self.probe(step, versions, |connection, version| Ok(connection.call(version, &request(version))?.to_json()))
    }

    /// Probes a request for a list, which other scenarios add to: only whether it has `name` counts.
    pub(super) fn list<R>(
        &mut self,
        step: &str,
        versions: RangeInclusive<i16>,
        name: &str,
        request: impl Fn(i16) -> R,
    ) -> Outcome
    where
        R: Request<Response: Debug>,
    {
        self.probe(step, versions, |connection, version| {
            let response = connection.call(version, &request(version))?.response().ok_or("no list")?;
            Ok(json!({"listed": format!("{response:?}").contains(&format!("{name:?}"))}))
        })
    }

    /// Probes a version that the message structs do not know.
    pub(super) fn by_hand(&mut self, step: &str, (key, version): (i16, i16), body: &Body, layout: &str) -> Outcome {
        self.probe(step, version..=version, |connection, _| {
            Ok(call_by_hand(connection, (key, version), body, layout)?.0)
        })
    }

    /// Records which single permissions change the answer, if they are added to nothing or taken from everything.
    pub(super) fn probe(
        &mut self,
        step: &str,
        versions: RangeInclusive<i16>,
        call: impl Fn(&mut Connection, i16) -> Outcome<Value>,
    ) -> Outcome {
        for version in versions.clone() {
            let denied = call(&mut self.nothing, version)?;
            let (least, most) = (verdict(&denied), verdict(&call(&mut self.everything, version)?));
            let mut seen = BTreeMap::from([("nothing".to_owned(), denied), ("everything".to_owned(), json!(most))]);
            let is_edge = version == *versions.start() || version == *versions.end();
            for (permission, only, without) in self.pairs.iter_mut().filter(|_| is_edge) {
                for (word, connection, usual) in [("only", only, &least), ("without", without, &most)] {
                    let verdict = verdict(&call(connection, version)?);
                    if verdict != *usual {
                        seen.insert(format!("{word}:{permission}"), json!(verdict));
                    }
                }
            }
            self.context.record(format!("{step}:v{version}"), json!(seen));
        }
        Ok(())
    }
}

/// The error codes and the authorized operations of an answer.
fn verdict(answer: &Value) -> Vec<Value> {
    let field = |(name, value): (&String, &Value)| {
        let ends = ["error", "error_code", "authorized_operations", "listed", "undecodable"];
        match value {
            _ if ends.iter().any(|end| name.ends_with(end)) && *value != i32::MIN => vec![value.clone()],
            Value::Array(rows) => rows.iter().filter(|row| row.is_object()).flat_map(verdict).collect(),
            _ => Vec::new(),
        }
    };
    answer.as_object().map_or_else(|| vec![answer.clone()], |fields| fields.iter().flat_map(field).collect())
}
