// Example: keys, watches, leases, locks and transactions. docs/develop/javascript.md explains it.
//
// Start a machine with `etcd`. Then install the library, and run this:
//
//     npm install etcd3
//     node example.mjs
//
// For a cluster with TLS and users:
//
//     export ENDPOINTS=10.0.0.1:2379,10.0.0.2:2379,10.0.0.3:2379 CA_FILE=ca.crt TOKEN_FILE=token

import { once } from "node:events";
import { readFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { Etcd3 } from "etcd3";

function connect() {
  const { ENDPOINTS = "127.0.0.1:2379", CA_FILE, TOKEN_FILE } = process.env;
  const token = TOKEN_FILE && readFileSync(TOKEN_FILE, "utf8").trim();

  return new Etcd3({
    hosts: ENDPOINTS.split(","),
    credentials: CA_FILE ? { rootCertificate: readFileSync(CA_FILE) } : undefined,
    defaultCallOptions: (call) => (call.isStream ? {} : { deadline: Date.now() + 10_000 }),
    grpcOptions: {
      // Without pings, a watch would not notice that its machine has lost power.
      "grpc.keepalive_time_ms": 10_000,
      // Node.js 26 refuses an IP address as the name of a TLS server.
      "grpc.ssl_target_name_override": "localhost",
      /** @param {{ metadata: import("@grpc/grpc-js").Metadata }} call */
      callInvocationTransformer(call) {
        if (token) call.metadata.set("token", token);
        return call;
      },
    },
  });
}

/** @param {Etcd3} client */
async function putAndGet(client) {
  await client.put("/shop/db").value("10.0.0.5");
  console.log("/shop/db is", await client.get("/shop/db").string());
}

/** @param {Etcd3} client */
async function watch(client) {
  const { header } = await client.getAll().prefix("/shop/stock/").exec();
  let revision = Number(header.revision);

  // These changes happen before the watch starts.
  await client.put("/shop/stock/apples").value("5");
  await client.delete().key("/shop/stock/apples");

  const start = String(revision + 1);
  const watcher = client.watch().prefix("/shop/stock/").startRevision(start).watcher();
  watcher.on("connecting", () => {
    watcher.request.start_revision = revision + 1;
  });
  watcher.on("put", (kv) => {
    revision = Number(kv.mod_revision);
    console.log(`${kv.key} was set to ${kv.value}`);
  });
  watcher.on("delete", (kv) => {
    revision = Number(kv.mod_revision);
    console.log(`${kv.key} was deleted`);
  });

  await once(watcher, "delete"); // This throws if the watcher emits "error".
  await watcher.cancel();
}

/** @param {Etcd3} client */
async function register(client) {
  const lease = client.lease(15);
  lease.on("lost", (error) => console.error("the lease was lost:", error.message));
  await lease.put("/shop/workers/a").value("10.0.0.7");
  console.log("workers with the lease:", await client.getAll().prefix("/shop/workers/").count());

  await lease.revoke();
  console.log("workers without it:", await client.getAll().prefix("/shop/workers/").count());
}

/** @param {Etcd3} client */
async function writeReport(client) {
  const lease = client.lease(15);
  const lost = new AbortController();
  const timer = setTimeout(() => lost.abort(new Error("the lease was not renewed")), 12_000);
  lease.on("keepaliveSucceeded", () => timer.refresh());
  lease.on("lost", (error) => lost.abort(error));

  try {
    const token = await acquire(client, "/locks/report", await lease.grant());
    for (const page of [1, 2]) {
      lost.signal.throwIfAborted();
      console.log(`writing page ${page} with fencing token ${token}`);
    }
  } finally {
    clearTimeout(timer);
    await lease.revoke(); // This releases the lock.
  }
}

/**
 * Waits until the key belongs to the lease, and returns the fencing token.
 * @param {Etcd3} client
 * @param {string} key
 * @param {string} leaseId
 */
async function acquire(client, key, leaseId) {
  for (;;) {
    const create = client.put(key).value("").lease(leaseId);
    await client.if(key, "Create", "==", 0).then(create).commit();
    const { kvs } = await client.get(key).exec();
    if (kvs[0]?.lease === leaseId) return kvs[0].create_revision;
    await sleep(1000);
  }
}

/** @param {Etcd3} client */
async function switchDatabase(client) {
  const { kvs } = await client.get("/shop/db").exec();
  const old = kvs[0];
  for (const attempt of [1, 2]) {
    const { succeeded } = await client
      .if("/shop/db", "Mod", "==", old.mod_revision)
      .then(client.put("/shop/db").value("10.0.0.6"), client.put("/shop/standby").value(old.value))
      .commit();
    console.log(`attempt ${attempt} succeeded: ${succeeded}`);
  }
}

const client = connect();
try {
  await putAndGet(client);
  await watch(client);
  await register(client);
  await writeReport(client);
  await switchDatabase(client);
} finally {
  client.close();
}
