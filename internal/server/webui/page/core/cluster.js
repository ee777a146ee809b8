// What every view needs to know: the members, the client's permissions, and whether changes are possible.

import { asAPIError, call } from "./api.js";
import { refreshAll, watchEvents } from "./resource.js";
import { Store } from "./store.js";

/** @import {Member, Server} from "./types.js" */

/**
 * @typedef {object} Cluster
 * @property {"unknown" | "untrusted" | "restricted" | "administrator"} access
 * @property {boolean} isLocal the client uses the daemon's Unix socket
 * @property {string} self the name of the server that answers
 * @property {Member[]} members empty on a standalone server
 * @property {boolean} hasQuorum
 * @property {import("./api.js").APIError} [error] why the other properties may be out of date
 */

/** Milliseconds between two loads of up to membersPerPause members. */
const pause = 2000;
const membersPerPause = 25;

/** @type {Store<Cluster>} */
export const cluster = new Store(/** @type {Cluster} */ ({ access: "unknown", isLocal: false, self: "", members: [], hasQuorum: true }));

/** @returns {Promise<Cluster>} */
async function load() {
  /** @type {{value: Server, headers: Headers}} */
  const { value: server, headers } = await call("GET", "/1.0");
  if (server.auth !== "trusted") return { access: "untrusted", isLocal: false, self: "", members: [], hasQuorum: true };
  watchEvents();
  /** @type {{value: Member[], headers?: Headers}} */
  const members = server.environment.server_clustered ? await call("GET", "/1.0/cluster/members?recursion=1") : { value: [] };
  return {
    access: headers.has("ETag") ? "administrator" : "restricted", // only administrators get the configuration's ETag
    isLocal: server.auth_user_method === "unix",
    self: server.environment.server_name,
    members: members.value,
    hasQuorum: !members.headers?.has("X-Incus-Stale"),
  };
}

/** @param {Cluster} c */
const signature = (c) => JSON.stringify([c.access, c.hasQuorum, c.error?.message, c.members.map((m) => [m.server_name, memberStatus(m)])]);

/** watchCluster keeps cluster up to date, and reloads all other data when a member comes or goes. It never returns. */
export async function watchCluster() {
  for (;;) {
    if (!document.hidden) {
      const previous = cluster.value;
      cluster.set(await load().catch((error) => ({ ...previous, error: asAPIError(error) })));
      if (previous.access !== "unknown" && signature(previous) !== signature(cluster.value)) refreshAll();
    }
    await new Promise((resolve) => setTimeout(resolve, pause * Math.max(1, cluster.value.members.length / membersPerPause)));
  }
}

export const isAdministrator = () => cluster.value.access === "administrator";

export const isClustered = () => cluster.value.members.length > 0;

/** @param {string} name */
export const findMember = (name) => cluster.value.members.find((m) => m.server_name === name);

/** @param {Member} m */
export const isWitness = (m) => m.roles.includes("witness");

/** targets returns the names of the members that accept containers. */
export const targets = () => cluster.value.members.filter((m) => memberStatus(m) === "Online" && !isWitness(m)).map((m) => m.server_name);

/**
 * memberStatus tells a silent member from a responsive one. The API calls both online until the offline threshold.
 * @param {Member} m
 */
export const memberStatus = (m) => (m.status === "Online" && m.message.startsWith("No answer") ? "No response" : m.status);

/** @param {Member} m */
export const isDown = (m) => ["Offline", "No response"].includes(memberStatus(m));

// The following functions return why an action cannot work, or "".

export function needsConnection() {
  return cluster.value.error ? "The page is not connected to the server." : "";
}

export function needsQuorum() {
  return needsConnection() || (cluster.value.hasQuorum ? "" : "The cluster has no quorum, so it accepts no changes.");
}

export function needsAdministrator() {
  return isAdministrator() ? needsQuorum() : "Only administrators can do this.";
}

/** @param {string} name */
export function needsMember(name) {
  if (!isClustered()) return needsConnection();
  const m = findMember(name);
  if (!m) return `${name} is not a member of the cluster.`;
  return needsConnection() || (isDown(m) ? `The member ${name} is not responding.` : "");
}
