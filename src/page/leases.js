// Keys with a lease or a deadline. A write in the v1 API replaces both, so these use the gateway of etcd v3.

import { ask, bytes, latin1 } from "./api.js";

const encodedValue = (value) => btoa(latin1(bytes(value)));

/** In a key, ␛ and two digits stand for a byte that is not UTF-8. */
const encodedKey = (key) => btoa(latin1(new TextEncoder().encode(key)).replace(/\xe2\x90\x9b([89A-F][\dA-F])/g, (_, hex) => latin1([parseInt(hex, 16)])));

const call = async (name, message) => (await ask("POST", `/v3/kv/${name}`, message)).json();

/** Returns the id of a key's lease; undefined if it has none. */
export const leaseOf = async (key) => (await call("range", { key: encodedKey(key), keys_only: true })).kvs?.[0].lease;

/** Replaces a value, and keeps the lease and the deadline. If `from` is null, it creates the key with a lease. */
export async function swap(name, from, to, lease = undefined) {
  const key = encodedKey(name);
  const condition = from === null ? { key, target: "CREATE", create_revision: 0 } : { key, target: "VALUE", value: encodedValue(from) };
  const put = { key, value: encodedValue(to), lease, ignore_lease: !lease };
  const { succeeded } = await call("txn", { compare: [condition], success: [{ request_put: put }] });
  if (!succeeded) throw new Error("Test Failed: The Key Has Changed");
}
