// The least that a reader of an exported log does: it parses each line, and keeps the value of each key.

import { createReadStream } from "node:fs";
import { argv } from "node:process";
import { createInterface } from "node:readline";

/** @type {Map<string, string>} */
const values = new Map();
let sets = 0;

for await (const line of createInterface({ input: createReadStream(argv[2]) })) {
  for (const command of JSON.parse(line).commands ?? []) {
    // A command from a client is wrapped in one that names its address.
    const { set } = command.from?.do ?? command;
    if (!set) continue;
    values.set(set.key, set.value);
    sets += 1;
  }
}
console.log(`${sets} sets of ${values.size} keys`);
