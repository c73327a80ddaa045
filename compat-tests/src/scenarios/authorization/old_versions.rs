//! The permissions of the versions that Kafka 4 removed. Every array here has one element.

use super::matrix::PermissionMatrix;
use crate::{
    Outcome,
    context::Context,
    raw::{
        fields::Body,
        message_set::{encode, messages},
    },
    scenarios::{groups::until_coordinated, old_fetch, old_produce},
};

const NAME: &str = "guarded";
const ERRORS: &str = "topics[name:str partitions[index:i32 error:i16]]";

/// Adds the topic and the number of its partition.
fn partition(body: Body) -> Body {
    body.i32(1).string(NAME).i32(1).i32(0)
}

pub(super) fn guard_old_versions(context: &mut Context<'_>) -> Outcome {
    context.create_topic(NAME, 1, &[])?;
    until_coordinated(context, NAME)?;
    let mut matrix = PermissionMatrix::new(context)?;
    let set = [(0, Some(encode(&messages(0, -1, &["secret"]))))];
    for version in 0..=2 {
        matrix.by_hand(
            "Produce",
            (0, version),
            &old_produce::produce(1, NAME, &set),
            old_produce::response(version),
        )?;
    }
    for version in 0..=3 {
        let body = old_fetch::fetch(version, NAME, &[(0, 0, 200)]);
        matrix.by_hand("Fetch", (1, version), &body, old_fetch::response(version))?;
    }
    let (new, one) = (Body::default, || Body::default().i32(1));
    let create = one().string(NAME).i32(1).i16(1).i32(0).i32(0).i32(30_000);
    let acl = |body: Body, name| body.i8(3).string(name).string("User:other").string("*").i8(3).i8(3);
    let rows = |fields| format!("topics[name:str partitions[{fields}]]");
    let results = |fields| format!("throttle:i32 results[error:i16 {fields}]");
    for (step, api, body, layout) in [
        ("ListOffsets", (2, 0), partition(new().i32(-1)).i64(-1).i32(1), &*rows("index:i32 error:i16 offsets[:i64]")),
        ("OffsetCommit", (8, 1), partition(new().string(NAME).i32(-1).string("")).i64(5).i64(-1).string(""), ERRORS),
        ("CreateTopics", (19, 0), create.clone(), "topics[name:str error:i16]"),
        ("CreateTopics", (19, 1), create.i8(0), "topics[name:str error:i16 message:str]"),
        ("DeleteTopics", (20, 0), one().string("missing").i32(30_000), "topics[name:str error:i16]"),
        ("OffsetForLeaderEpoch", (23, 0), partition(new()).i32(0), &rows("error:i16 index:i32 end:i64")),
        ("OffsetForLeaderEpoch", (23, 1), partition(new()).i32(0), &rows("error:i16 index:i32 epoch:i32 end:i64")),
        ("WriteTxnMarkers", (27, 0), partition(one().i64(7).i16(0).i8(0)).i32(0), &format!("markers[id:i64 {ERRORS}]")),
        ("DescribeAcls", (29, 0), acl(new(), "missing"), "throttle:i32 error:i16 error_message:str resources:i32"),
        ("CreateAcls", (30, 0), acl(one(), "unused"), &results("error_message:str")),
        ("DeleteAcls", (31, 0), acl(one(), "missing"), &results("error_message:str matching:i32")),
        (
            "DescribeConfigs",
            (32, 0),
            one().i8(2).string("missing").i32(-1),
            &results("message:str type:i8 name:str configs:i32"),
        ),
        ("AlterReplicaLogDirs", (34, 0), partition(one().string("/missing")), &format!("throttle:i32 {ERRORS}")),
        ("DescribeLogDirs", (35, 0), new().i32(0), &results("dir:str topics:i32")),
    ] {
        matrix.by_hand(step, api, &body, layout)?;
    }
    Ok(())
}
