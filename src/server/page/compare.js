// Values and their differences, as the machine decodes them: by field or by line, with Secrets masked.

import { ask } from "./api.js";
import { button, el, failure, faint, fill, shown, whileLoading } from "./dom.js";

/** The latest responses. Views are rendered again after each change of any key, and should neither flicker nor mask again. */
const cache = new Map();
const MAX_CACHED = 100;

/** Returns an element that gets the decoded lines once they arrive, or a note if there are none. */
function rendered(fields, note) {
  const [element, id] = [el("div"), JSON.stringify(fields)];
  const row = ({ sign, text }) => el("div", { className: { "-": "del", "+": "add" }[sign] }, fields.value ? "" : `${sign} `, shown(text || "\n"));
  const load = async (unmask) => {
    if (unmask || !cache.has(id)) cache.set(id, ask("POST", "/v1/decode", { ...fields, show_secrets: unmask }).then((response) => response.json()));
    try {
      const { lines, masked } = await whileLoading(element, cache.get(id));
      fill(element, lines.length > 0 ? el("pre", { tabIndex: 0 }, lines.map(row)) : faint("p", note),
        masked ? el("p", button({ onclick: () => load(true) }, "Show secrets")) : null);
    } catch (error) {
      cache.delete(id);
      fill(element, failure(error));
    }
  };
  if (cache.size > MAX_CACHED) cache.delete(cache.keys().next().value);
  load(false);
  return element;
}

/** Renders a value that is not empty. */
export const decoded = (value) => el("div", { id: "decoded" }, rendered({ value }));

/** Renders the differences of two values; `undefined` stands for a missing one. */
export function difference(before, after) {
  return before === after ? faint("p", "No difference.") : rendered({ from: before, to: after }, "The value is empty.");
}
