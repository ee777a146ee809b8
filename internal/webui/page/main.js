// Keeps the page up to date.

import { call, get, repeat } from "./api.js";
import { showMembers } from "./members.js";
import { refreshTokens } from "./tokens.js";
import { find, note, show, sortedBy, status, table } from "./view.js";

let containers = [];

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

function showContainers() {
  const words = find("#containers input").value.toLowerCase().split(" ");
  const matches = (c) => words.every((word) => `${c.name} ${c.project} ${c.status} ${c.location}`.toLowerCase().includes(word));
  show("#containers .rows", table(containers.filter(matches), {
    Name: (c) => c.name,
    Status: (c) => status(c.status, { Running: "good", Ready: "good", Stopped: "quiet", Error: "bad" }[c.status] ?? "doubt"),
    Project: (c) => c.project,
    Member: (c) => (c.location === "none" ? "" : c.location),
    Description: (c) => c.description || c.config["image.description"] || "",
  }, containers.length ? "No container matches." : "There are no containers. Create one with: incus launch images:debian/12 web1"));
}

async function refreshContainers() {
  containers = sortedBy(await get("/1.0/instances?recursion=1&all-projects=true"), (c) => `${c.project} ${c.name}`);
  showContainers();
}

// keep refreshes a section while it is shown and the server answers. Each has a pace of its own, so that a slow list
// holds up no other.
function keep(section, pause, refresh) {
  repeat(pause, async () => {
    if (find(section).closest("[hidden], .outdated")) return;
    await refresh().catch((error) => show(`${section} .rows`, note(error.message)));
  });
}

find("#containers input").addEventListener("input", showContainers);
await refreshHead();
repeat(1000, refreshHead);
keep("#warnings", 2000, refreshWarnings);
keep("#tokens", 2000, refreshTokens);
keep("#containers", 3000, refreshContainers);
