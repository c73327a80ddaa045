//! The records of share groups (types 10 to 15) and streams groups (17, 19 to 23).
//!
//! Both kinds have the same six keys, with values of their own. All values have version 0, which is flexible.

use std::fmt::Debug;
use std::ops::Deref;
use std::sync::Arc;

use bytes::{BufMut, BytesMut};
use milena_protocol::flexible_structs;
use milena_protocol::messages::flexible::{Field, Sink};
use milena_protocol::wire::{Encoding, Reader, StringTooLong, Writer};

use super::codec::read_value;
use crate::record::RecordError;
use crate::weight::Weigh;

/// Bytes of a value without its content, including its map entry and its member's timers.
const VALUE_WEIGHT: usize = 350;
/// Bytes of memory for each encoded byte, rounded up for lists of very short names.
const BYTE_WEIGHT: usize = 20;

/// The content of a record.
pub trait Content: Field + Clone + Debug + Default + PartialEq {}

impl<T: Field + Clone + Debug + Default + PartialEq> Content for T {}

/// The records of one kind of groups.
pub trait Schema: Clone + Debug + PartialEq {
    /// The record types, in the order of the variants of [`Entry`].
    const TYPES: [i16; 6];
    /// The group epoch, and the inputs whose change raises it.
    type Epoch: Content;
    /// The group's state partitions (share) or topology (streams).
    type Topics: Content;
    /// A member's metadata.
    type Metadata: Content;
    /// A member's part of the target assignment.
    type Target: Content;
    /// A member's epoch and current assignment.
    type Current: Content;

    /// A stored value of [`Schema::Epoch`] in today's layout, if it has an earlier one.
    fn upgrade_epoch(_value: &[u8]) -> Option<Vec<u8>> {
        None
    }
}

/// A record's content with its weight. Copies share it.
#[derive(Clone, Debug, PartialEq)]
pub struct Value<T>(Arc<(T, usize)>);

impl<T: Content> From<T> for Value<T> {
    fn from(content: T) -> Self {
        let mut bytes = BytesMut::new();
        content.write(&mut Sink::new(&mut bytes, 0));
        Self(Arc::new((content, VALUE_WEIGHT + BYTE_WEIGHT * bytes.len())))
    }
}

impl<T: Content> Default for Value<T> {
    fn default() -> Self {
        T::default().into()
    }
}

impl<T> Deref for Value<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0.0
    }
}

impl<T> Weigh for Value<T> {
    fn weight(&self) -> usize {
        self.0.1
    }
}

flexible_structs! {
    /// Types 12 and 20. The default belongs to a group that has had no member.
    pub struct TargetEpoch {
        assignment_epoch: i32 = 1,
    } + tagged {
        0 => assignment_timestamp: i64,
    }
}

/// A key without its group, and a value; `None` is a tombstone.
#[derive(Clone, Debug, PartialEq)]
pub enum Entry<K: Schema> {
    /// The group epoch. Its tombstone ends the group.
    Epoch(Option<Value<K::Epoch>>),
    /// The group's topics.
    Topics(Option<Value<K::Topics>>),
    /// The epoch of the target assignment.
    TargetEpoch(Option<Value<TargetEpoch>>),
    /// A member. Its tombstone ends the member.
    Member(Arc<str>, Option<Value<K::Metadata>>),
    /// A member's part of the target assignment.
    Target(Arc<str>, Option<Value<K::Target>>),
    /// A member's current assignment.
    Current(Arc<str>, Option<Value<K::Current>>),
}

impl<K: Schema> Entry<K> {
    pub(in crate::group) fn is_tombstone(&self) -> bool {
        matches!(
            self,
            Self::Epoch(None)
                | Self::Topics(None)
                | Self::TargetEpoch(None)
                | Self::Member(_, None)
                | Self::Target(_, None)
                | Self::Current(_, None)
        )
    }

    pub(super) fn write_key(&self, group: &str, key: &mut BytesMut) -> Result<(), StringTooLong> {
        let (index, member) = match self {
            Self::Epoch(_) => (0, None),
            Self::Topics(_) => (1, None),
            Self::TargetEpoch(_) => (2, None),
            Self::Member(member, _) => (3, Some(member)),
            Self::Target(member, _) => (4, Some(member)),
            Self::Current(member, _) => (5, Some(member)),
        };
        key.put_i16(K::TYPES[index]);
        let mut writer = Writer::new(key, Encoding::Plain);
        writer.string(group);
        if let Some(member) = member {
            writer.string(member);
        }
        writer.finish()
    }

    /// Returns false for a tombstone.
    pub(super) fn write_value(&self, bytes: &mut BytesMut) -> bool {
        fn write(content: Option<&impl Field>, bytes: &mut BytesMut) -> bool {
            let Some(content) = content else { return false };
            bytes.put_i16(0);
            content.write(&mut Sink::new(bytes, 0));
            true
        }
        match self {
            Self::Epoch(value) => write(value.as_deref(), bytes),
            Self::Topics(value) => write(value.as_deref(), bytes),
            Self::TargetEpoch(value) => write(value.as_deref(), bytes),
            Self::Member(_, value) => write(value.as_deref(), bytes),
            Self::Target(_, value) => write(value.as_deref(), bytes),
            Self::Current(_, value) => write(value.as_deref(), bytes),
        }
    }

    /// Reads the rest of a key, after its group. `record_type` is one of [`Schema::TYPES`].
    pub(super) fn read(record_type: i16, key: &mut Reader<'_>, value: Option<&[u8]>) -> Result<Self, RecordError> {
        fn read<T: Content>(value: Option<&[u8]>) -> Result<Option<Value<T>>, RecordError> {
            Ok(read_value(value, 0, T::read)?.map(Value::from))
        }
        Ok(match K::TYPES.iter().position(|known| *known == record_type) {
            Some(0) => Self::Epoch(read(value.and_then(K::upgrade_epoch).as_deref().or(value))?),
            Some(1) => Self::Topics(read(value)?),
            Some(2) => Self::TargetEpoch(read(value)?),
            Some(3) => Self::Member(key.string()?, read(value)?),
            Some(4) => Self::Target(key.string()?, read(value)?),
            _ => Self::Current(key.string()?, read(value)?),
        })
    }
}
