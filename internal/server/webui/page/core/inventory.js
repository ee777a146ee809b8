// Joins the lists of the API into what the page knows about each container.

import { attachedVolumes, containerKey, instanceOf, isRunning, isTrue } from "./containers.js";
import { ago, isTime } from "./format.js";
import { useOptional, useResource } from "./resource.js";
import * as sources from "./sources.js";
import { useShutdowns } from "./tasks.js";

/** @import {Resource} from "./resource.js" */
/** @import {BackupStatus, Container, Operation, Project, Replica} from "./types.js" */

/**
 * An Item is a container with what has been loaded about it so far.
 * @typedef {object} Item
 * @property {Container} container
 * @property {Record<"replica" | "backup", Resource<unknown>>} origins only with the value of its origin is a missing property absent
 * @property {sources.Usage} [usage]
 * @property {Replica} [replica]
 * @property {BackupStatus} [backup]
 * @property {Project} [project]
 * @property {Operation} [shutdown] a stop or restart in progress
 */

/** The age up to which a backup without a schedule counts as recent. With a schedule, the server says what is overdue. */
const recentDays = 7;

/** @type {<T>(list: T[] | undefined, key: (element: T) => string) => Map<string, T>} */
const indexed = (list, key) => new Map(list?.map((element) => [key(element), element]));

/**
 * useInventory returns all containers. isComplete says that their replicas, backups and usage are known too.
 * @param {{showsUsage?: boolean}} [options] without showsUsage, an item may lack its usage unless healthFaults needs that
 * @returns {Resource<Item[]> & {isComplete: boolean}}
 */
export function useInventory({ showsUsage = false } = {}) {
  const containers = useResource(sources.containers);
  const replicas = useResource(sources.replicasAmong(containers.value ?? []));
  const statuses = useResource(sources.backupStatuses);
  const projects = useOptional(useResource(sources.projects));
  const shutdowns = useShutdowns();
  const usageSource = showsUsage ? sources.usages : sources.monitoredUsages(containers.value ?? []);
  const usages = useResource(containers.value ? usageSource : null); // it must not delay the list

  const usageByKey = indexed(usages.value, (usage) => usage.key);
  const replicaOf = indexed(replicas.value, (replica) => containerKey(instanceOf(replica)));
  const backupOf = indexed(statuses.value?.filter(isOfContainer), containerKey);
  const projectOf = indexed(projects, (project) => project.name);
  const value = containers.value?.map((container) => {
    const key = containerKey(container);
    const usage = usageByKey.get(key);
    const isCurrent = usage?.state.status === container.status;
    const project = projectOf.get(container.project);
    return {
      container,
      origins: { replica: replicas, backup: statuses },
      usage: isCurrent ? usage : undefined,
      replica: replicaOf.get(key),
      backup: backupOf.get(key),
      project,
      shutdown: shutdowns.get(key),
    };
  });
  const details = [replicas, statuses, usages];
  const error = containers.error ?? details.find((resource) => resource.error)?.error;
  return { value, error, isComplete: details.every((resource) => resource.value) };
}

/** @param {BackupStatus} status */
export const isOfContainer = (status) => status.type === "instance";

/**
 * lastBackupText names the repository if it has no backup, because others may have some.
 * @param {BackupStatus} status
 */
export const lastBackupText = ({ last_backup_at: time, repository }) => (!isTime(time) && repository ? `none in ${repository}` : ago(time));

/**
 * excludesVolumes reports whether the backups of a container leave out one of its volumes.
 * @param {Item} item
 */
export const excludesVolumes = ({ container, backup }) =>
  backup !== undefined && attachedVolumes(container).length > (backup.volume_ids?.length ?? 0);

/**
 * incompleteText says which host paths the backups of a container lack, or returns "".
 * @param {{omitted_disks?: string[]} | undefined} status
 */
export const incompleteText = (status) =>
  status?.omitted_disks?.length
    ? `Incomplete: no backup has the host path of ${status.omitted_disks.join(", ")}. ` +
      "Move its data into a volume, or set backups.exclude=true on the disk."
    : "";

/**
 * needsPermission returns why a restricted project forbids an action, or "".
 * @param {Project | undefined} project
 * @param {string} key a restriction whose default is to block
 */
export function needsPermission(project, key) {
  const isBlocked = project && isTrue(project.config.restricted ?? "") && project.config[key] !== "allow";
  return isBlocked ? `The project ${project.name} does not allow this (${key}).` : "";
}

/** @param {Container} c */
const hasCrashed = (c) => c.status === "Stopped" && Boolean(c.config["volatile.last_state.crashed"]);

/**
 * crashCode returns the exit code of an application that is stopped because it has failed, or "".
 * @param {Container} c
 */
export const crashCode = (c) => (hasCrashed(c) && c.config["volatile.last_state.exit_code"]) || "";

/**
 * healthFaults describes each way in which a container can fail, by the kind of problem. A text is empty if it does not apply.
 * @param {Item} item
 */
export function healthFaults({ container, usage }) {
  const { health, restarts } = usage?.state ?? {};
  return {
    unknown: container.status === "Error" ? "its state is unknown" : "",
    instance_crashed: crashCode(container) ? `exited with code ${crashCode(container)}` : hasCrashed(container) ? "crashed" : "",
    instance_unhealthy: health?.status === "unhealthy" ? `unhealthy: ${health.failure || "its health check fails"}` : "",
    instance_restarted: restarts ? `restarted because ${restarts.cause}` : "",
  };
}

/** @param {Item} item */
const healthProblem = (item) => Object.values(healthFaults(item)).find(Boolean) ?? "";

/** @param {Item} item */
function protectionProblem({ container, replica, origins }) {
  if (!replica) return origins.replica.value !== undefined && isRunning(container) && !container.ephemeral ? "no replica" : "";
  if (replica.interval === "0s") return container.ephemeral ? "" : `no replica: ${replica.failover_reason}`;
  if (replica.state !== "current") return replica.failure || `its replica is ${replica.state}`;
  return replica.failover === "unprotected" ? (replica.failover_reason ?? "no automatic failover") : "";
}

/** @param {Item} item */
function backupProblem({ container, backup }) {
  if (!backup || backup.excluded || container.ephemeral) return "";
  if (backup.problem) return backup.problem;
  if (!isTime(backup.last_backup_at)) return backup.repository ? `no backup in ${backup.repository}` : "no regular backups";
  const isOld = !backup.schedule && Date.now() - Date.parse(backup.last_backup_at) > recentDays * 86400_000;
  return isOld ? `backed up ${ago(backup.last_backup_at)}` : "";
}

/**
 * concerns are the reasons to look at a container, by their name in URLs. problem returns "" if there is none.
 * @type {Record<string, {title: string, problem: (item: Item) => string}>}
 */
export const concerns = {
  unhealthy: { title: "Unhealthy", problem: healthProblem },
  unprotected: { title: "Unprotected", problem: protectionProblem },
  "no-backup": { title: "Without a recent backup", problem: backupProblem },
};
