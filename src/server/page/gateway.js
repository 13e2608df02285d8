// What only the gateway of etcd v3 does: read the revisions and the lease of a key, and keep a lease or a deadline in a write.

import { ask, bytes, inPath, latin1, lines } from "./api.js";
import { mirror } from "./mirror.js";
import { readsStale } from "./stale.js";

const DISABLED = "the JSON gateway, which this machine has disabled (--enable-grpc-gateway=false)";

/** Stands for the id of a lease that cannot be read. */
const UNKNOWN = "unknown";

const encodedValue = (value) => btoa(latin1(bytes(value)));

/** In a key, ␛ and two digits stand for a byte that is not UTF-8. */
const encodedKey = (key) => btoa(latin1(new TextEncoder().encode(key)).replace(/\xe2\x90\x9b([89A-F][\dA-F])/g, (_, hex) => latin1([parseInt(hex, 16)])));

class Disabled extends Error {}

/** Calls a method. Without the gateway, it throws an error with the text `otherwise`. */
async function call(name, message, otherwise, signal = undefined) {
  try {
    return await (await ask("POST", `/v3/kv/${name}`, message, signal)).json();
  } catch (error) {
    throw error.code === "unknown-path" ? new Disabled(otherwise) : error;
  }
}

/** Returns `create_revision`, `mod_revision`, `version` and `lease` of a key; undefined if it does not exist. */
export async function metadata(key, signal = undefined) {
  // For a linearizable read, a mirror needs its source.
  const request = { key: encodedKey(key), keys_only: true, serializable: mirror.source !== null || readsStale() };
  return (await call("range", request, `Revision, version and lease need ${DISABLED}.`, signal)).kvs?.[0];
}

/** Returns the id of a key's lease; undefined if it has none. `expires` is its own deadline. */
export async function leaseOf({ key, expires }) {
  try {
    return (await metadata(key))?.lease;
  } catch (error) {
    if (!(error instanceof Disabled)) throw error;
  }
  const found = await ask("GET", `/v1/keys${inPath(key)}`, { recursive: true, leases: true, limit: 1 }).then(lines, (error) => {
    if (error.status !== 404) throw error;
    return [];
  });
  return !expires && found.some((line) => line.key === key && line.expiration) ? UNKNOWN : undefined;
}

/** Replaces a value, and keeps the lease and the deadline. If `from` is null, it creates the key with a lease. */
export async function swap(name, from, to, lease = undefined) {
  const key = encodedKey(name);
  const condition = from === null ? { key, target: "CREATE", create_revision: 0 } : { key, target: "VALUE", value: encodedValue(from) };
  const put = { key, value: encodedValue(to), lease, ignore_lease: !lease };
  const otherwise = `Keeping a lease or a deadline needs ${DISABLED}. Enter a TTL to replace it.`;
  const { succeeded } = await call("txn", { compare: [condition], success: [{ request_put: put }] }, otherwise);
  if (!succeeded) throw Object.assign(new Error("test failed: the key has changed"), { code: "test-failed" });
}
