// Uses the client that OpenAPI Generator has generated. Its argument is the URL of an empty machine.
import assert from "node:assert/strict";

import { Configuration, EntryFromJSON, EventFromJSON, HistoryApi, KeysApi, ResponseError, WatchesApi } from "./generated";

const configuration = new Configuration({ basePath: process.argv[2] });
const keys = new KeysApi(configuration);
const watches = new WatchesApi(configuration);
const history = new HistoryApi(configuration);

async function main(): Promise<void> {
  // Set and get.
  const created = await keys.setKeyRaw({ key: "app/port", value: "80" });
  assert.equal((await created.value()).newKey, true);
  await keys.setKey({ key: "app/port", value: "443", prevValue: "80" });
  await keys.setKey({ key: "app/db/name", value: "a & b", ttl: 600 });
  const port = await keys.getKey({ key: "app/port" });
  assert(!Array.isArray(port));
  assert.equal(port.value, "443");

  // List a directory, and a subtree.
  const children = await keys.getKey({ key: "app" });
  assert(Array.isArray(children));
  assert.deepEqual(children.map((child) => child.key), ["/app/db", "/app/port"]);
  const entries = await parseLines(await keys.listKeys({ prefix: "/app/" }), EntryFromJSON);
  assert.deepEqual(entries.map((entry) => entry.value), ["a & b", "443"]);

  // Watch from the first write, and then from now.
  const after = Number(created.raw.headers.get("X-Etcd-Event"));
  const change = await watches.watch({ key: "app", after, action: "delete,set", timeout: 5 });
  assert.equal(change?.value, "443");
  assert.equal(await watches.watch({ key: "app", timeout: 0.1 }), null);

  // Delete.
  const deleted = await keys.deleteKey({ key: "app/port" });
  assert.equal(deleted.prevValue, "443");
  await assert.rejects(keys.getKey({ key: "app/port" }), isKeyNotFound);

  // Read the history.
  const events = await parseLines(await history.getHistory({ key: "app/port" }), EventFromJSON);
  assert.deepEqual(events.map((event) => event.action), ["SET", "SET", "DELETE"]);

  console.log("the TypeScript client works");
}

async function parseLines<T>(body: Blob, fromJson: (json: unknown) => T): Promise<T[]> {
  const text = await body.text();
  return text.trimEnd().split("\n").map((line) => fromJson(JSON.parse(line)));
}

function isKeyNotFound(error: unknown): boolean {
  return error instanceof ResponseError && error.response.headers.get("X-Etcd-Error") === "key-not-found";
}

void main();
