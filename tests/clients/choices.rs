//! Random requests to the gateway, from a seed.

use serde_json::{Value, json};

use crate::clients::caller::bytes;

/// How many transactions contain each other.
const NESTED: u64 = 2;

/// Few keys, so that most requests concern existing ones.
pub(crate) const KEYS: [&str; 8] = ["a", "a/", "a/b", "a/b/c", "a-b", "b", "/a", "\u{e4}"];

/// The ends of ranges. The empty one stands for a single key, the zero byte for all from the key on.
const ENDS: [&str; 6] = ["", "", "\0", "a0", "b", "c"];

/// A reproducible source of choices.
pub(crate) struct Choices(pub(crate) u64);

impl Choices {
    pub(crate) fn below(&mut self, max: u64) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0 % max
    }

    pub(crate) fn one_in(&mut self, count: u64) -> bool {
        self.below(count) == 0
    }

    pub(crate) fn of<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[usize::try_from(self.below(choices.len() as u64)).unwrap()]
    }

    fn key(&mut self) -> Value {
        let key = self.of(&KEYS);
        json!(bytes(if self.one_in(50) { "" } else { key }))
    }

    pub(crate) fn range(&mut self, revision: u64) -> Value {
        let mut range = json!({"key": self.key(), "range_end": bytes(self.of(&ENDS))});
        let mut maybe = |name: &str, value: Value, one_in: u64| {
            if self.one_in(one_in) {
                range[name] = value;
            }
        };
        maybe("limit", json!(2), 4);
        maybe("keys_only", json!(true), 6);
        maybe("count_only", json!(true), 6);
        maybe("revision", json!(revision.saturating_sub(3)), 4);
        maybe("revision", json!(revision + 5), 40);
        maybe("min_mod_revision", json!(revision.saturating_sub(9)), 8);
        maybe("max_create_revision", json!(revision.saturating_sub(2)), 8);
        if self.one_in(3) {
            range["sort_order"] = json!(self.of(&["NONE", "ASCEND", "DESCEND"]));
            range["sort_target"] = json!(self.of(&["KEY", "VERSION", "CREATE", "MOD", "VALUE"]));
        }
        range
    }

    pub(crate) fn put(&mut self) -> Value {
        let mut put = json!({"key": self.key()});
        if self.one_in(12) {
            put["ignore_value"] = json!(true);
        } else {
            put["value"] = json!(bytes(self.of(&["", "1", "2", "\u{1F600}"])));
        }
        if self.one_in(12) {
            put["ignore_lease"] = json!(true);
        } else if self.one_in(3) && put.get("ignore_value").is_none() {
            // Of two faults in one request, etcd does not always name the same one.
            put["lease"] = json!(1 + self.below(4));
        }
        put["prev_kv"] = json!(self.one_in(2));
        put
    }

    pub(crate) fn delete(&mut self) -> Value {
        json!({"key": self.key(), "range_end": bytes(self.of(&ENDS)), "prev_kv": self.one_in(2)})
    }

    fn compare(&mut self, revision: u64) -> Value {
        let (target, field) = self.of(&[
            ("VERSION", "version"),
            ("CREATE", "create_revision"),
            ("MOD", "mod_revision"),
            ("VALUE", "value"),
            ("LEASE", "lease"),
        ]);
        let expected = match target {
            "VALUE" => json!(bytes(self.of(&["", "1", "2"]))),
            "CREATE" | "MOD" => json!(revision.saturating_sub(self.below(6))),
            _ => json!(self.below(4)),
        };
        let result = self.of(&["EQUAL", "GREATER", "LESS", "NOT_EQUAL"]);
        let end = if self.one_in(4) { self.of(&ENDS) } else { "" };
        let mut compare = json!({"key": self.key(), "target": target, "result": result});
        compare["range_end"] = json!(bytes(end));
        compare[field] = expected;
        compare
    }

    fn txn(&mut self, revision: u64, levels: u64) -> Value {
        let compare: Vec<_> = (0..self.below(3)).map(|_| self.compare(revision)).collect();
        let mut branch = || -> Vec<_> {
            let count = self.below(4);
            let operation = |_| match self.below(if levels > 0 { 7 } else { 6 }) {
                2..=4 => json!({"request_put": self.put()}),
                // etcd overlooks a key that one nested transaction puts and a later one deletes.
                5 if levels == NESTED => {
                    let mut delete = self.delete();
                    // etcd overlooks that such a range contains keys that are put.
                    if delete["range_end"] == bytes("\0") {
                        delete["range_end"] = json!(bytes("z"));
                    }
                    json!({"request_delete_range": delete})
                }
                6 => json!({"request_txn": self.txn(revision, levels - 1)}),
                _ => json!({"request_range": self.range(revision)}),
            };
            (0..count).map(operation).collect()
        };
        json!({"compare": compare, "success": branch(), "failure": branch()})
    }

    pub(crate) fn request(&mut self, revision: u64) -> (&'static str, Value) {
        match self.below(100) {
            0..=24 => ("kv/range", self.range(revision)),
            25..=54 => ("kv/put", self.put()),
            55..=64 => ("kv/deleterange", self.delete()),
            65..=89 => ("kv/txn", self.txn(revision, NESTED)),
            90..=93 => ("lease/grant", json!({"ID": 1 + self.below(4), "TTL": 10_000})),
            94..=95 => ("lease/revoke", json!({"ID": 1 + self.below(4)})),
            97 if self.one_in(5) => ("kv/compaction", json!({"revision": -1})),
            96..=97 => ("lease/leases", json!({})),
            _ => ("kv/compaction", json!({"revision": revision.saturating_sub(self.below(20))})),
        }
    }

    /// Returns a range that is not empty.
    pub(crate) fn keys(&mut self) -> Value {
        let (key, end) = (self.of(&KEYS), self.of(&ENDS));
        let end = if end == "\0" || key < end { end } else { "" };
        json!({"key": bytes(key), "range_end": bytes(end)})
    }

    /// Returns a permission on a range.
    pub(crate) fn permission(&mut self) -> Value {
        let mut permission = self.keys();
        permission["permType"] = json!(self.of(&["READ", "WRITE", "READWRITE"]));
        permission
    }

    /// Returns a request about users or roles. It never deletes `alice`, or changes her password.
    pub(crate) fn account_request(&mut self) -> (&'static str, Value) {
        let (user, role) = (self.of(&["alice", "alice", "bob"]), self.of(&["dev", "ops"]));
        match self.below(20) {
            0 => ("auth/user/add", json!({"name": "bob", "options": {"no_password": true}})),
            1 => ("auth/user/delete", json!({"name": self.of(&["bob", "root"])})),
            2 => ("auth/user/get", json!({"name": user})),
            3 => ("auth/user/list", json!({})),
            4..=6 => ("auth/user/grant", json!({"user": user, "role": role})),
            7 => ("auth/user/revoke", json!({"name": user, "role": role})),
            8..=9 => ("auth/role/add", json!({"name": role})),
            10 => ("auth/role/delete", json!({"role": self.of(&[role, "root"])})),
            11 => ("auth/role/get", json!({"role": role})),
            12 => ("auth/role/list", json!({})),
            13..=14 => {
                let mut request = self.keys();
                request["role"] = json!(role);
                ("auth/role/revoke", request)
            }
            _ => ("auth/role/grant", json!({"name": role, "perm": self.permission()})),
        }
    }
}
