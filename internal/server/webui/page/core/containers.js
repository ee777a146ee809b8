// Facts about containers that several views and actions derive from the API's objects.

import { path } from "./api.js";
import { pageURL } from "./router.js";

/** @import {Container, ContainerState} from "./types.js" */

/** @typedef {{project: string, name: string}} Identity */

/**
 * containerURL returns the API's URL of a container. It ends with a parameter, so that others can be appended.
 * @param {Identity} c
 * @param {string} [subresource] an escaped path that begins with a slash
 */
export const containerURL = (c, subresource = "") => path`/1.0/instances/${c.name}` + subresource + path`?project=${c.project}`;

/** @type {(c: Identity, ...tab: string[]) => string} */
export const containerPage = (c, ...tab) => pageURL("containers", c.project, c.name, ...tab);

/** @param {Identity} c */
export const containerKey = (c) => `${c.project}/${c.name}`;

/**
 * lifetimeKey tells a container from a later one of its name. An imported container keeps its time of creation, so that is not enough.
 * @param {Container} c
 */
export const lifetimeKey = (c) => `${containerKey(c)} ${c.created_at} ${c.config["volatile.uuid"]}`;

/** @type {(text: string) => Identity} the container that a URL of the API names */
export function containerAt(text) {
  const url = new URL(text, location.origin);
  return { project: url.searchParams.get("project") ?? "default", name: decodeURIComponent(url.pathname.split("/")[3]) };
}

/** @param {{project: string, instance: string}} object a replica or a step of a plan */
export const instanceOf = ({ project, instance }) => ({ project, name: instance });

/** @type {(c: Container, key: string) => string} */
export const setting = (c, key) => c.expanded_config?.[key] ?? "";

/** @type {(config?: Record<string, string>) => boolean} */
export const asksForReplica = (config = {}) => Boolean(config["replication.interval"]) || config["replication.failover"] === "auto";

/** @param {string} value */
export const isTrue = (value) => ["true", "1", "yes", "on"].includes(value.toLowerCase());

/** @param {Container} c */
export const isApplication = (c) => isTrue(setting(c, "volatile.container.oci"));

/**
 * isMonitored reports whether the state of a container can have a health status or automatic restarts. The image of an application
 * may have a health check that the configuration does not show.
 * @param {Container} c
 */
export const isMonitored = (c) =>
  isApplication(c) ||
  isTrue(setting(c, "boot.autorestart")) ||
  Object.keys(c.expanded_config ?? {}).some((key) => key.startsWith("healthcheck."));

/** @param {Container} c */
export const isRunning = (c) => c.status === "Running" || c.status === "Ready";

/** @param {Container} c */
export const isActive = (c) => isRunning(c) || c.status === "Frozen";

/**
 * attachedVolumes returns the custom volumes of a container as POOL/NAME.
 * @param {Container} c
 */
export function attachedVolumes(c) {
  const disks = Object.values(c.expanded_devices ?? {}).filter((device) => device.type === "disk" && device.pool && device.source);
  return [...new Set(disks.map((device) => `${device.pool}/${device.source.split("/")[0]}`))]; // a source may have a subdirectory
}

/**
 * addresses returns the global addresses of a container, those of IPv4 first.
 * @param {ContainerState | undefined} state
 */
export function addresses(state) {
  const all = Object.values(state?.network ?? {}).flatMap((nic) => nic.addresses ?? []);
  const global = all.filter((address) => address.scope === "global");
  return ["inet", "inet6"].flatMap((family) => global.filter((a) => a.family === family).map((a) => a.address));
}

/**
 * diskUsage returns the bytes of the root disk, or -1 if the storage driver cannot tell.
 * @param {ContainerState | undefined} state
 */
export const diskUsage = (state) => Object.values(state?.disk ?? {})[0]?.usage ?? -1;
