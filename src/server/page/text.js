// Text for editing. What the user does not change stays as it is, byte for byte.

/** A string, an empty object or array, punctuation, or a literal of JSON. */
const TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|[[{]\s*[\]}]|[[\]{},:]|[^\s[\]{},:]+/g;

/** Returns whether a text is an object or an array of JSON. */
export const isJson = (text) => /^\s*[[{]/.test(text) && syntaxError(text) === null;

/** Indents JSON; other text is unchanged. Tokens are copied: parsed ones would lose digits, escapes, order and repeated names. */
export function pretty(text) {
  if (text.length > 500_000 || !isJson(text)) return text;
  let depth = 0;
  const newline = (step) => `\n${"  ".repeat(Math.min(depth += step, 50))}`;
  const laidOut = (token) => {
    if (/^[[{]/.test(token)) return token[0] + (token.length > 1 ? token.at(-1) : newline(1));
    if (/^[\]}]/.test(token)) return newline(-1) + token;
    return token === "," ? `,${newline(0)}` : token === ":" ? ": " : token;
  };
  return text.match(TOKEN).map(laidOut).join("") + (text.endsWith("\n") ? "\n" : "");
}

function syntaxError(text) {
  try {
    JSON.parse(text);
    return null;
  } catch (error) {
    return error.message;
  }
}

/** Returns why a text is not JSON, although it begins like that or replaces an object or an array; otherwise null. */
export function brokenJson(text, before = "") {
  const isMeant = /^\s*(\[\s*)*\{\s*"|^\s*\[\s*"/.test(text) || isJson(before);
  return isMeant ? syntaxError(text) : null;
}

/** Puts a value into a text area, which turns each CR into LF. Returns a function that reads it with its CRs. */
export function load(area, value) {
  area.value = value;
  if (!value.includes("\r")) return () => area.value;
  if (!/\r(?!\n)|(?<!\r)\n/.test(value)) return () => area.value.replaceAll("\n", "\r\n");
  // Among mixed newlines, a CR is shown as a symbol, or as the next one that the value lacks.
  let mark = "↵";
  while (value.includes(mark)) mark = String.fromCodePoint(mark.codePointAt(0) + 1);
  area.value = value.replaceAll("\r", mark);
  return () => area.value.replaceAll(mark, "\r");
}
