//! A key of etcd, with the unsigned numbers of this store.

use etcd_base::v3_messages::KeyValue;

/// A version of a key. etcd stores and sends it as a [`KeyValue`].
#[derive(Debug, Default)]
pub struct KeyRecord {
    pub key: Vec<u8>,
    pub created: u64,
    pub modified: u64,
    pub version: u64,
    pub value: Vec<u8>,
    pub lease: u64,
}

impl From<KeyValue> for KeyRecord {
    fn from(message: KeyValue) -> Self {
        Self {
            key: message.key,
            created: message.create_revision.cast_unsigned(),
            modified: message.mod_revision.cast_unsigned(),
            version: message.version.cast_unsigned(),
            value: message.value.into(),
            lease: message.lease.cast_unsigned(),
        }
    }
}
