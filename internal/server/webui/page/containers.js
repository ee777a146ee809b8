// The containers and replicas, grouped by member, with the buttons of their actions.

import { evacuate, move, moveTargets, qualified, restore, snapshot, start, stop } from "./actions.js";
import { get } from "./api.js";
import { isWitness, memberStatus } from "./members.js";
import { replicaTable } from "./replicas.js";
import { element, find, maxRows, note, show, sortedBy, status, table } from "./view.js";

/** @typedef {import("./types.js").Cluster} Cluster */
/** @typedef {import("./types.js").Container} Container */
/** @typedef {import("./types.js").Member} Member */
/** @typedef {import("./types.js").Replica} Replica */

/** @type {Cluster} */
let cluster = { members: [], restricted: true };
/** @type {Container[] | null} null until the first list has arrived */
let containers = null;
/** @type {Replica[]} */
let replicas = [];
/** Counts the requested lists, so that an older response never replaces a newer one. */
let requested = 0;

/**
 * The action of each button, by its accessible name. Buttons have no listeners of their own, because show keeps an equal
 * element, whose listener would act on outdated objects.
 * @type {Map<string, () => Promise<void>>}
 */
const actions = new Map();

/** @type {(verb: string, subject: string, action: () => Promise<void>) => Node} */
function button(verb, subject, action) {
  const name = `${verb} ${subject}`;
  actions.set(name, action);
  return element("button", { "aria-label": name }, verb);
}

/** @param {Container} c */
function containerButtons(c) {
  const name = qualified(c.project, c.name);
  return element("span", {},
    c.status === "Stopped" ? button("Start", name, () => start(c)) : button("Stop", name, () => stop(c)),
    button("Snapshot", name, () => snapshot(c)),
    moveTargets(c, cluster.members).length ? button("Move", name, () => move(c, cluster.members)) : "");
}

/** @type {(list: Container[], none: string) => Node} */
const containerTable = (list, none) => table(list, {
  Name: (c) => c.name,
  Status: (c) => status(c.status, { Running: "good", Ready: "good", Stopped: "quiet", Error: "bad" }[c.status] ?? "doubt"),
  Project: (c) => c.project,
  Description: (c) => c.description || c.config["image.description"] || "",
  "": containerButtons,
}, none);

/** @param {Member} m */
function memberButton(m) {
  if (cluster.restricted) return "";
  return ["Evacuated", "Restoring"].includes(m.status) ? button("Restore", m.server_name, () => restore(m)) : button("Evacuate", m.server_name, () => evacuate(m));
}

/**
 * @param {string} name the member's name; after a restore from a backup it may not have rejoined yet
 * @param {Container[]} own
 * @param {Replica[]} held
 */
function memberGroup(name, own, held) {
  const m = cluster.members.find((member) => member.server_name === name);
  const head = element("header", {}, element("h3", {}, name), m ? memberStatus(m) : status("Not a member", "bad"), m ? memberButton(m) : "");
  return element("article", { "aria-label": name }, head, containerTable(own, "No containers."), replicaTable(held));
}

/** @param {Replica[]} list replicas that no member holds */
const unassignedGroup = (list) => (list.length ? element("article", {}, element("header", {}, element("h3", {}, "No holder")), replicaTable(list)) : "");

function draw() {
  if (!containers) return;
  const words = find("#containers input").value.toLowerCase().split(" ").filter(Boolean);
  /** @param {string[]} texts */
  const matches = (...texts) => words.every((word) => texts.join(" ").toLowerCase().includes(word));
  const matching = containers.filter((c) => matches(c.name, c.project, c.status, c.location));
  const none = containers.length ? "No container matches." : "There are no containers. Create one with: incus launch images:debian/12 web1";
  actions.clear();
  if (cluster.members.length === 0) return show("#containers .rows", containerTable(matching, none));

  const shown = matching.slice(0, maxRows);
  const matchingReplicas = replicas.filter((r) => matches(r.instance, r.project, r.state, r.holder));
  const shownReplicas = matchingReplicas.slice(0, maxRows);
  const omitted = matching.length - shown.length + matchingReplicas.length - shownReplicas.length;
  /** @param {string} name */
  const heldBy = (name) => shownReplicas.filter((r) => r.holder === name);
  const hosts = cluster.members.filter((m) => !isWitness(m) && !omitted && matches(m.server_name)).map((m) => m.server_name);
  const names = sortedBy(new Set([...hosts, ...shown.map((c) => c.location), ...shownReplicas.map((r) => r.holder).filter(Boolean)]), String);
  show("#containers .rows", element("div", {},
    matching.length ? "" : note(none),
    ...names.map((name) => memberGroup(name, shown.filter((c) => c.location === name), heldBy(name))),
    unassignedGroup(heldBy("")),
    omitted ? note(`${omitted} more are not shown; use the filter.`) : ""));
}

/**
 * setCluster supplies the members and the client's permissions.
 * @param {Cluster} next
 */
export function setCluster(next) {
  cluster = next;
}

export async function refreshContainers() {
  const mine = ++requested;
  const [list, replicated] = await Promise.all(["instances", "replicas"].map((kind) => get(`/1.0/${kind}?recursion=1&all-projects=true`)));
  if (mine !== requested) return;
  replicas = replicated;
  containers = sortedBy(list, (c) => `${c.location} ${c.project} ${c.name}`);
  draw();
}

find("#containers input").addEventListener("input", draw);
find("#containers .rows").addEventListener("click", async ({ target }) => {
  const action = target instanceof HTMLButtonElement && actions.get(target.getAttribute("aria-label"));
  if (!action) return;
  await action();
  await refreshContainers().catch(() => {}); // the periodic refresh shows the error
});
