// The user: the name in the header, logging in and out, and the keys that the page can show.

import { ask, isLoggedIn, logIn, logOut } from "./api.js";
import { isReplay } from "./clock.js";
import { button, byId, el, fill, mark } from "./dom.js";
import { loadMirror, mirror } from "./mirror.js";
import { detectReplay } from "./replay.js";
import { mayDiscard } from "./unsaved.js";

/** The last response of /v1/auth/whoami. Without one, the page offers everything, and the API refuses what is not permitted. */
export const account = { enabled: false, user: null, root: true, writes: true, readable: [""], isLoggedIn: false };

/** Returns whether the user may read only some directories below `/`, or none. */
export const isLimited = () => !account.readable.some((key) => key === "" || key === "/");

/** Returns the user who has logged in, as `--user` takes it; otherwise false. */
export const login = () => account.isLoggedIn && account.user?.replace(/[%:]/g, encodeURIComponent);

/** Loads the account, and the state of a mirror, on which no user writes. Returns whether the account or the gaps have changed. */
export async function loadAccount() {
  const state = () => JSON.stringify([account, mirror.gaps]);
  const before = state();
  try {
    const response = await ask("GET", "/v1/auth/whoami");
    const own = await response.json();
    detectReplay(response);
    // On a replay, even root can neither write nor undo.
    if (isReplay()) Object.assign(own, { root: false, writes: false });
    else await loadMirror();
    Object.assign(account, own, { writes: own.writes && !mirror.source });
  } catch (error) {
    if (error.status === 401) Object.assign(account, { enabled: true, user: null, root: false, writes: false, readable: [] });
  }
  account.isLoggedIn = isLoggedIn();
  if (state() === before) return false;
  const { enabled, user, writes, readable } = account;
  fill(byId("account"),
    enabled && user !== null ? el("span", { id: "user", title: user }, el("span.hidden", "User "), el("b", user)) : null,
    !enabled ? null : isLoggedIn() ? button({ id: "log-out", onclick: async () => (await mayDiscard()) && logOut() }, "Log out")
      : button({ id: "log-in", onclick: logIn }, "Log in"));
  mark("read-only", !writes);
  mark("several", isLimited() && readable.length > 1);
  mark("locked", readable.length === 0);
  const advice = [`${user} may not read any directory. An administrator can permit that with `, el("code", "etcd role grant ROLE read KEY"), "."];
  fill(byId("locked"), readable.length > 0 ? null
    : [el("h1", user === null ? "Not logged in" : "No permission"), el("p", user === null ? "Log in to see the keys." : advice)]);
  return true;
}
