// Join tokens: the open ones, and the forms that issue and revoke them.

import { call, get } from "./api.js";
import { date, element, find, show, sortedBy, table } from "./view.js";

let open = []; // the operations of the open tokens
let chosen = ""; // the ID of the one whose text is shown
let asked = 0; // counts the lists that were asked for, so that an older answer never replaces a newer one

function text({ serverName, fingerprint, addresses, secret, expiresAt }) {
  const json = JSON.stringify({ server_name: serverName, fingerprint, addresses, secret, expires_at: expiresAt });
  return btoa(String.fromCharCode(...new TextEncoder().encode(json)));
}

const button = (name, token) => element("button", { name, value: token.id, "aria-label": `${name} the token of ${token.metadata.serverName}` }, name);

function draw() {
  const shown = open.find((token) => token.id === chosen);
  find("#issued").hidden = !shown;
  show("#issued b", shown?.metadata.serverName ?? "");
  show("#token", shown ? text(shown.metadata) : "");
  show("#tokens .rows", table(open, {
    Name: (token) => token.metadata.serverName,
    Expires: ({ metadata }) => (metadata.expiresAt.startsWith("0001") ? "never" : date(metadata.expiresAt)),
    "": (token) => element("span", {}, button("Show", token), button("Revoke", token)),
  }, "No active tokens."));
}

export async function refreshTokens() {
  const mine = ++asked;
  const { running = [] } = await get("/1.0/operations?recursion=1");
  if (mine !== asked) return;
  open = sortedBy(running.filter((op) => op.class === "token" && op.metadata.serverName), (token) => token.metadata.serverName);
  draw();
}

// act makes a change once, however often its button is clicked meanwhile, and shows a refusal.
async function act(pressed, change) {
  pressed.disabled = true;
  show("#refusal", "");
  try {
    await change();
    await refreshTokens();
  } catch (error) {
    show("#refusal", error.message);
  }
  pressed.disabled = false;
}

function choose(id) {
  chosen = id;
  show("#issued button", "Copy");
  draw();
}

find("#tokens form").addEventListener("submit", (event) => {
  event.preventDefault();
  const form = event.target;
  const name = form.member.value.trim();
  const replaces = open.some((token) => token.metadata.serverName === name);
  if (replaces && !confirm(`${name} already has a token, which a new one revokes. Issue a new token?`)) return;
  act(form.querySelector("button"), async () => {
    choose((await call("POST", "/1.0/cluster/members", { server_name: name })).value.id);
    form.reset();
  });
});

find("#tokens .rows").addEventListener("click", ({ target }) => {
  if (target.name === "Show") choose(target.value);
  if (target.name === "Revoke") act(target, () => call("DELETE", `/1.0/operations/${target.value}`));
});

find("#issued button").addEventListener("click", () => {
  find("#token").select();
  navigator.clipboard.writeText(find("#token").value).then(() => "Copied", () => "Press Ctrl-C").then((said) => show("#issued button", said));
});
