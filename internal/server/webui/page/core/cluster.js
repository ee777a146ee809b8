// What every view needs to know: the members, the client's permissions, and whether changes are possible.

import { asAPIError, call, noResponse } from "./api.js";
import { credential, loadCredential } from "./credential.js";
import { refreshAll, watchEvents } from "./resource.js";
import { Store } from "./store.js";

/** @import {Member, Server} from "./types.js" */

/**
 * @typedef {object} Cluster
 * @property {"unknown" | "untrusted" | "restricted" | "administrator"} access
 * @property {string} user the fingerprint of the client's certificate, or its name on the Unix socket
 * @property {boolean} isLocal the client uses the daemon's Unix socket
 * @property {string} self the name of the server that answers
 * @property {Member[]} members empty on a standalone server
 * @property {boolean} hasQuorum
 * @property {Date} [loadedAt]
 * @property {import("./api.js").APIError} [error] why the other properties may be out of date
 */

/** Milliseconds between two loads of up to membersPerPause members. */
const pause = 2000;
const membersPerPause = 25;

/** Milliseconds. Their sum is how long data can look current after the server has fallen silent. */
const maxPause = 4000;
const silenceLimit = 5000;

/** Milliseconds. The next request through incus webui or a load balancer may reach another member. */
const heartbeatTimeout = 15_000;

/** @type {Cluster} */
const untrusted = { access: "untrusted", user: "", isLocal: false, self: "", members: [], hasQuorum: true };

/** @type {Store<Cluster>} */
export const cluster = new Store(/** @type {Cluster} */ ({ ...untrusted, access: "unknown" }));

/** @type {{user: string, key?: string} | undefined} the login whose data and terminals the page holds */
let owner;

/**
 * heartbeat marks the data as stale if the server is silent. It keeps waiting, so that the page also loads over a slow link.
 * @template T
 * @param {string} url
 * @returns {Promise<{value: T, headers: Headers}>}
 */
function heartbeat(url) {
  const timer = setTimeout(() => cluster.set({ ...cluster.value, error: noResponse("GET") }), silenceLimit);
  return call("GET", url, undefined, undefined, heartbeatTimeout).finally(() => clearTimeout(timer));
}

/** @returns {Promise<Cluster>} */
async function load() {
  /** @type {{value: Server, headers: Headers}} */
  const { value: server, headers } = await heartbeat("/1.0");
  if (server.auth !== "trusted") return untrusted;
  await watchEvents();
  /** @type {{value: Member[], headers?: Headers}} */
  const members = server.environment.server_clustered ? await heartbeat("/1.0/cluster/members?recursion=1") : { value: [] };
  return {
    access: headers.has("ETag") ? "administrator" : "restricted", // only administrators get the configuration's ETag
    user: server.auth_user_name,
    isLocal: server.auth_user_method === "unix",
    self: server.environment.server_name,
    members: members.value,
    hasQuorum: !members.headers?.has("X-Incus-Stale"),
    loadedAt: new Date(),
  };
}

/** @param {Cluster} c */
const signature = (c) => JSON.stringify([c.access, c.hasQuorum, c.error?.message, c.members.map((m) => [m.server_name, memberStatus(m)])]);

/**
 * reloadPage discards the data, tasks and terminals of a login, so that the next user finds none. It never resolves.
 * @returns {Promise<never>}
 */
export function reloadPage() {
  cluster.set({ ...untrusted, access: "unknown" });
  location.reload();
  return new Promise(() => {});
}

/** update loads cluster, and reloads all other data when a member has come or gone. */
async function update() {
  await loadCredential();
  if (owner?.key && !credential) await reloadPage(); // another tab has logged out
  if (document.hidden) return;
  const next = await load().catch((error) => ({ ...cluster.value, error: asAPIError(error) }));
  if (next.user) {
    owner ??= { user: next.user, key: credential?.fingerprint };
    if (owner.user !== next.user) await reloadPage();
  }
  const previous = cluster.value;
  cluster.set(next);
  if (previous.access !== "unknown" && signature(previous) !== signature(next)) refreshAll();
}

let lastUpdate = Promise.resolve();

/** refreshCluster serializes the updates, so that a late response cannot undo a login. */
export function refreshCluster() {
  lastUpdate = lastUpdate.then(update);
  return lastUpdate;
}

/** watchCluster keeps cluster up to date. It never returns. */
export async function watchCluster() {
  for (;;) {
    await refreshCluster();
    const scaled = pause * Math.max(1, cluster.value.members.length / membersPerPause);
    await new Promise((resolve) => setTimeout(resolve, Math.min(maxPause, scaled)));
  }
}

export const isTrusted = () => isAdministrator() || cluster.value.access === "restricted";

/** wasTrusted reports whether the server has trusted the browser since the page was loaded. */
export const wasTrusted = () => owner !== undefined;

export const isAdministrator = () => cluster.value.access === "administrator";

export const isClustered = () => cluster.value.members.length > 0;

/** @param {string} name */
export const findMember = (name) => cluster.value.members.find((m) => m.server_name === name);

/** @param {Member} m */
export const isWitness = (m) => m.roles.includes("witness");

/** targets returns the names of the members that accept containers. */
export const targets = () => cluster.value.members.filter((m) => memberStatus(m) === "Online" && !isWitness(m)).map((m) => m.server_name);

/**
 * memberStatus tells a silent member from a responsive one. The API calls both online until the offline threshold. It also shows a
 * maintenance in place of "Offline".
 * @param {Member} m
 */
export function memberStatus(m) {
  if (m.offline) return `Offline (${m.status.toLowerCase()})`;
  return m.silent ? "No response" : m.status;
}

/** @param {Member} m */
export const isOffline = (m) => Boolean(m.offline) || m.status === "Offline";

/** @param {Member} m */
export const isDown = (m) => isOffline(m) || Boolean(m.silent);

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
