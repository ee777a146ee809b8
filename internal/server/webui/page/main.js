// Keeps the page up to date.

import { call, get, repeat } from "./api.js";
import { refreshContainers, setCluster } from "./containers.js";
import { showMembers } from "./members.js";
import { refreshTokens } from "./tokens.js";
import { find, note, show, sortedBy, status, table } from "./view.js";

async function refreshCluster() {
  const { value: server, headers } = await call("GET", "/1.0");
  const trusted = server.auth === "trusted";
  find("#stranger").hidden = trusted;
  find("main").hidden = !trusted;
  if (!trusted) return showMembers([]);
  const { server_name: name, server_clustered: clustered } = server.environment;
  const restricted = !headers.has("ETag"); // it is that of the configuration, which only administrators get
  find("#warnings").hidden = restricted;
  find("#tokens").hidden = restricted || !clustered;
  show("#server", `as seen by ${name}`);
  const members = clustered ? await call("GET", "/1.0/cluster/members?recursion=1") : { value: [] };
  showMembers(members.value);
  setCluster({ members: members.value, restricted });
  return members.headers?.has("X-Incus-Stale") && `${name} cannot reach a leader: changes are rejected, and this page may be out of date. Find the cause with: incus cluster doctor`;
}

async function refreshHead() {
  let answered = true;
  const problem = await refreshCluster().catch((error) => {
    answered = false;
    show("#summary", status("Not connected", "bad"));
    return error.message;
  });
  show("#problem", problem || "");
  find("main").classList.toggle("outdated", !answered);
}

async function refreshWarnings() {
  const all = await get("/1.0/warnings?recursion=1");
  show("#warnings .rows", table(sortedBy(all.filter((warning) => warning.status === "new"), (warning) => warning.first_seen_at).reverse(), {
    Severity: (warning) => status(warning.severity, warning.severity === "high" ? "bad" : "doubt"),
    Type: (warning) => warning.type,
    Message: (warning) => warning.last_message,
  }, "There are no warnings."));
}

// keep refreshes a section while it is shown and the server answers. Each has a pace of its own, so that a slow list
// holds up no other.
function keep(section, pause, refresh) {
  repeat(pause, async () => {
    if (find(section).closest("[hidden], .outdated")) return;
    await refresh().catch((error) => show(`${section} .rows`, note(error.message)));
  });
}

await refreshHead();
repeat(1000, refreshHead);
keep("#warnings", 2000, refreshWarnings);
keep("#tokens", 2000, refreshTokens);
keep("#containers", 3000, refreshContainers);
