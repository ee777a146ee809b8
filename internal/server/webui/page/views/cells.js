// Columns and cells that several views share.

import { isClustered, memberStatus } from "../core/cluster.js";
import { containerPage, isActive } from "../core/containers.js";
import { ago, duration, isTime, qualified } from "../core/format.js";
import { html } from "../core/html.js";
import { crashCode } from "../core/inventory.js";
import { useResource } from "../core/resource.js";
import { pageURL } from "../core/router.js";
import { memberResources, memberState } from "../core/sources.js";
import { badge, gauge, inline, link } from "../widgets/parts.js";

/** @import {Content} from "../core/html.js" */
/** @import {Item} from "../core/inventory.js" */
/** @import {Member, MemberState, Replica} from "../core/types.js" */
/** @import {Column} from "../widgets/table.js" */

/** @type {(name: string) => Content} */
export const memberLink = (name) => isClustered() && name && link(pageURL("members", name), name);

/** @type {(c: {project: string, name: string}, ...tab: string[]) => Content} */
export const containerLink = (c, ...tab) => link(containerPage(c, ...tab), qualified(c));

/** @param {Item} item */
export function statusOf({ container, usage, shutdown }) {
  if (container.status === "Error") return "Unknown"; // its member is not responding, or its runtime is broken
  if (shutdown && isActive(container)) return shutdown.action === "stop" ? "Stopping" : "Restarting";
  if (crashCode(container)) return `Exited (${crashCode(container)})`;
  const health = usage?.state.health?.status;
  if (health && health !== "healthy") return health;
  return usage?.state.restarts && container.status === "Stopped" ? "Restarting" : container.status;
}

/** @type {(replica: Replica | undefined) => string} */
export function protectionOf(replica) {
  if (!replica) return "";
  if (replica.state !== "current") return replica.state;
  return ["manual", "inactive"].includes(replica.failover) ? "replicated" : replica.failover;
}

/** @param {Replica} replica */
export const replicaAge = (replica) => (replica.age_seconds < 0 ? "no data yet" : `${duration(replica.age_seconds)} ago`);

/** @param {Item["backup"]} backup */
function backupCell(backup) {
  if (backup?.problem) return badge("Failing");
  if (backup?.omitted_disks) return badge("Incomplete", "doubt");
  return isTime(backup?.last_backup_at) && html`<time>${ago(backup.last_backup_at)}</time>`;
}

/** @type {Record<"name" | "status" | "replica" | "backup", Column<Item>>} */
export const itemColumns = {
  name: { name: "Name", value: (item) => qualified(item.container), cell: (item) => containerLink(item.container) },
  status: { name: "Status", value: statusOf, cell: (item) => badge(statusOf(item)) },
  replica: {
    name: "Replica",
    value: (item) => protectionOf(item.replica),
    cell: ({ replica, origins }) => inline(origins.replica, () => replica && badge(protectionOf(replica))),
  },
  backup: {
    name: "Backup",
    value: ({ backup }) => Date.parse(backup?.last_backup_at ?? "") || 0,
    cell: ({ backup, origins }) => inline(origins.backup, () => backupCell(backup)),
  },
};

/** @type {(m: Member) => Content} */
export const memberBadge = (m) => badge(memberStatus(m));

/**
 * Measured shows a part of a member's state. Several of them share one request.
 * @param {{name: string, show: (state: MemberState) => Content}} props
 */
export const Measured = ({ name, show }) => inline(useResource(memberState(name)), show);

/** @type {(state: MemberState) => Content} */
export const loadOf = ({ sysinfo }) => sysinfo.load_averages.map((load) => load.toFixed(2)).join(" · ");

/**
 * MemberMemory does not use the member's state, in which the page cache counts as used.
 * @param {{name: string}} props
 */
export const MemberMemory = ({ name }) => inline(useResource(memberResources(name)), ({ memory }) => gauge(memory.used, memory.total));

/** @type {(state: MemberState) => Content} */
export const poolsOf = (state) =>
  Object.entries(state.storage_pools ?? {}).map(([name, { space }]) => gauge(space.used ?? 0, space.total, name));
