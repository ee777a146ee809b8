// Actions on containers and members. Each asks for confirmation, and resolves when it has ended or was cancelled.

import { track } from "./activity.js";
import { call, get } from "./api.js";
import { confirmed } from "./dialog.js";
import { isWitness } from "./members.js";
import { element, note, table } from "./view.js";

/** @typedef {import("./types.js").Container} Container */
/** @typedef {import("./types.js").Member} Member */

/**
 * qualified returns a container's name, with its project unless that is the default one.
 * @param {string} project
 * @param {string} name
 */
export const qualified = (project, name) => (project === "default" ? name : `${project}/${name}`);

/** @param {Container} c */
const label = (c) => qualified(c.project, c.name);

/** @type {(c: Container, suffix: string, query?: Record<string, string>) => string} */
const containerURL = (c, suffix, query) => `/1.0/instances/${encodeURIComponent(c.name)}${suffix}?${new URLSearchParams({ project: c.project, ...query })}`;

/** @type {(text: string, ...rest: (Node | string)[]) => Node} */
const explanation = (text, ...rest) => element("div", {}, element("p", {}, text), ...rest);

/** @param {Container} c */
export async function start(c) {
  const title = `Start ${label(c)}`;
  if (await confirmed(`${title}?`, "Start", explanation("The container boots."))) {
    await track(title, call("PUT", containerURL(c, "/state"), { action: "start" }));
  }
}

/** @param {Container} c */
export async function stop(c) {
  const title = `Stop ${label(c)}`;
  const force = element("label", {}, element("input", { type: "checkbox", name: "force" }), " Kill it without a shutdown");
  const effect = c.ephemeral ? "The container is ephemeral: stopping deletes it and its data." : "The container shuts down.";
  const fields = await confirmed(`${title}?`, "Stop", explanation(effect, force));
  if (fields) await track(title, call("PUT", containerURL(c, "/state"), { action: "stop", force: fields.has("force") }));
}

/** @param {Container} c */
export async function snapshot(c) {
  const title = `Snapshot ${label(c)}`;
  const name = element("label", {}, "Name ", element("input", { name: "snapshot", placeholder: "Automatic", autocomplete: "off" }));
  const fields = await confirmed(`${title}?`, "Snapshot", explanation("The snapshot has the root volume and the configuration.", name));
  if (fields) await track(title, call("POST", containerURL(c, "/snapshots"), { name: String(fields.get("snapshot")).trim() }));
}

/**
 * moveTargets returns the members that a container might move to. The server checks pools, networks and restrictions.
 * @param {Container} c
 * @param {Member[]} members
 */
export const moveTargets = (c, members) => members.filter((m) => m.server_name !== c.location && m.status === "Online" && !isWitness(m));

/**
 * @param {Container} c
 * @param {Member[]} members
 */
export async function move(c, members) {
  const options = moveTargets(c, members).map((m) => element("option", {}, m.server_name));
  const choice = element("label", {}, "Target ", element("select", { name: "target", required: "" }, ...options));
  const effect = "A running container is copied while it runs, then stopped, and started on the target.";
  const fields = await confirmed(`Move ${label(c)} from ${c.location}?`, "Move", explanation(effect, choice));
  if (!fields) return;
  const target = String(fields.get("target"));
  await track(`Move ${label(c)} to ${target}`, call("POST", containerURL(c, "", { target }), { migration: true, refresh: true }));
}

/** @type {(m: Member, action: string) => ReturnType<typeof call>} */
const setMemberState = (m, action) => call("POST", `/1.0/cluster/members/${encodeURIComponent(m.server_name)}/state`, { action });

/**
 * evacuate shows the plan of the evacuation in its dialog.
 * @param {Member} m
 */
export async function evacuate(m) {
  const title = `Evacuate ${m.server_name}`;
  const plan = element("div", { class: "rows" }, note("Planning…"));
  /** @param {import("./types.js").EvacuationStep[] | null} steps */
  const planTable = (steps) => table(steps ?? [], {
    Container: (step) => qualified(step.project, step.instance),
    Action: (step) => step.action,
    Target: (step) => step.target,
    Reason: (step) => step.reason,
  }, "The member has no containers to move or stop.");
  get(`/internal/cluster/members/${encodeURIComponent(m.server_name)}/evacuation`)
    .then(planTable, (error) => note(`No plan is available: ${error.message}`))
    .then((content) => plan.replaceChildren(content));
  const effect = "Its containers move to other members with a restart, or stop. It accepts no new ones until it is restored.";
  if (await confirmed(`${title}?`, "Evacuate", explanation(effect, plan))) await track(title, setMemberState(m, "evacuate"));
}

/** @param {Member} m */
export async function restore(m) {
  const title = `Restore ${m.server_name}`;
  const effect = "The containers that its evacuation stopped start again, and those that it moved return with a restart.";
  if (await confirmed(`${title}?`, "Restore", explanation(effect))) await track(title, setMemberState(m, "restore"));
}
