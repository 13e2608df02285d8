//! The rows of the benchmark: the loads of the Go program in `load/`.
//!
//! In some rows, the two stores do different work, or a cache helps:
//!
//! * `authenticate`: this store remembers a correct password for five minutes; etcd runs bcrypt each time.
//! * `compact` does not wait for etcd's work in the background, which counts as processor time. This store keeps
//!   the history.
//! * `list-old` always reads the same page, so its blocks are cached.
//! * `put-with-lists`: the lists run as fast as they can, and their processor time counts for the puts.

/// The name of a load on the command line and in `load/main.go`, and its title in the tables.
pub(crate) type Row = (&'static str, &'static str);

/// The loads with a fixed rate. Only their latency and their cost differ between stores.
pub(crate) const STEADY: Row =
    ("steady", "put 8 KiB 500 times a second, with watches and compaction");
pub(crate) const STEADY_RANDOM: Row =
    ("steady-random", "put 8 KiB of random bytes 500 times a second");
pub(crate) const STEADY_RENEWALS: Row =
    ("keep-alive-steady", "KeepAliveOnce 300 times a second, for 3,000 leases of 60 s");

/// The load for members that are far apart.
pub(crate) const MANY_PUTS: Row = ("put-256", "put 256 B, 256 clients");

/// All rows, in the order of the tables.
pub(crate) const ROWS: &[Row] = &[
    ("put-1", "put 256 B, one client"),
    MANY_PUTS,
    ("put-large", "put 64 KiB of random bytes, 8 clients"),
    ("put-with-lists", "put pods beside lists, 16 clients"),
    STEADY,
    STEADY_RANDOM,
    ("leases", "update node leases, 100 clients"),
    ("pods", "update pods, 100 clients"),
    ("deep-keys", "create 100 keys of six random parts in a transaction, 8 clients"),
    ("delete", "delete a key, 64 clients"),
    ("delete-prefix", "delete a prefix with 100 keys, one client"),
    ("delete-million", "delete a prefix with a million keys"),
    ("get-1", "get 4 KiB, one client"),
    ("get", "get 4 KiB, 64 clients"),
    ("get-serializable", "get 4 KiB, serializable, 64 clients"),
    ("get-old", "get 4 KiB at an old revision, 16 clients"),
    ("get-earlier", "get 1 KiB from before 20,000 overwrites, 16 clients"),
    ("txn-read", "read 4 keys in a transaction, 64 clients"),
    ("list", "list a page of 500 pods, 2 clients"),
    ("list-keys", "list a page of 500 keys without values, 2 clients"),
    ("list-old", "list the first page at an old revision, one client"),
    ("list-stream", "list 20,000 pods with RangeStream, one client"),
    ("count", "count 20,000 keys, 2 clients"),
    ("watches", "deliver an event to one of 1,000 watches"),
    ("watch-create", "create and cancel a watch, 16 clients"),
    ("watch-catch-up", "catch up with 5,000 events, 8 clients"),
    ("grant", "grant a lease, 64 clients"),
    ("revoke", "revoke a lease with 10 keys, 16 clients"),
    ("time-to-live", "read the time to live of a lease, 64 clients"),
    ("list-leases", "list 5,000 leases, 2 clients"),
    ("keep-alive-1", "KeepAliveOnce, 100 leases, one client"),
    ("keep-alive", "KeepAliveOnce, 5,000 leases, 64 clients"),
    STEADY_RENEWALS,
    ("keep-alive-stream", "keep a lease alive over a stream, 64 clients"),
    ("keep-alive-batch", "keep 100 leases alive over a stream, 4 clients"),
    ("lock", "lock and unlock, 16 clients with a lock each"),
    ("lock-contended", "lock and unlock, 8 clients with one lock"),
    ("authenticate", "authenticate with a password, 4 clients"),
    ("put-as-user", "put 256 B with a token, 64 clients"),
    ("get-as-user", "get 256 B with a token, 64 clients"),
    ("compact", "compact 100 changes, one client"),
    ("snapshot", "read a snapshot of 20,000 pods, one client"),
    ("hash", "HashKV of 20,000 pods after a put, one client"),
    ("status", "read the status, 16 clients"),
    ("members", "list the members, 16 clients"),
];
