// The backups of one container or volume in the repositories.

import { backUpSubject, copyVolumeBackup, ownIDs, restoreVolume, shortID } from "../actions/backups.js";
import { volumeNames } from "../actions/snapshots.js";
import { get, path } from "../core/api.js";
import { isClustered } from "../core/cluster.js";
import { bytes, date } from "../core/format.js";
import { html } from "../core/html.js";
import { isOfContainer, lastBackupText } from "../core/inventory.js";
import { joined, useResource } from "../core/resource.js";
import * as sources from "../core/sources.js";
import { actionButton } from "../widgets/action.js";
import { badge, card, facts, loaded, notice, toolbar } from "../widgets/parts.js";
import { table } from "../widgets/table.js";
import { wide } from "./catalog.js";

/** @import {Content} from "../core/html.js" */
/** @import {Resource} from "../core/resource.js" */
/** @import {Backup, BackupStatus, Project, Repository, Volume} from "../core/types.js" */
/** @import {Action} from "../widgets/action.js" */

/**
 * History is not polled, because each listing runs restic. That of a volume has the backups of containers that include it.
 * @param {{status: BackupStatus, repository: string, actions: (backup: Backup) => Action[]}} props
 */
function History({ status, repository, actions }) {
  const url = path`/1.0/backup-repositories/${repository}/backups?recursion=1&project=${status.project}`;
  /** @type {Resource<Backup[]>} */
  const resource = useResource({ key: `${url} at ${status.last_backup_at}`, load: () => get(url), seconds: Infinity });
  /** @param {{subject_id: string}} part */
  const isOwn = (part) => ownIDs(status).includes(part.subject_id);
  const isContainer = isOfContainer(status);
  /** @param {Backup[]} all */
  const list = (all) =>
    table({
      id: `in-${repository}`,
      label: `Backups in ${repository}`,
      rows: all.filter((backup) => isOwn(backup) || backup.volumes?.some(isOwn)),
      key: (backup) => backup.id,
      sort: "-Taken",
      pageSize: 15,
      empty: `The repository has no backup of this ${isContainer ? "container" : "volume"}.`,
      columns: [
        {
          name: "Taken",
          value: (b) => Date.parse(b.created_at),
          cell: (b) => [date(b.created_at), " ", b.defect && badge(b.defect, "bad"), b.omitted_disks && badge("incomplete", "doubt")],
        },
        { name: "ID", cell: (b) => html`<code>${shortID(b)}</code>` },
        isContainer
          ? { name: "Volumes", kind: "text", value: volumeNames }
          : { name: "With the container", value: (b) => (isOwn(b) ? "" : b.name) },
        { name: "Size", kind: "number", value: (b) => b.size, cell: (b) => bytes(b.size) },
        { name: "Added", kind: "number", value: (b) => b.added, cell: (b) => bytes(b.added) },
        { name: "Actions", kind: "actions", cell: (b) => actions(b).map((action) => actionButton(action)) },
      ],
    });
  return card(`Backups in the repository ${repository}`, loaded(resource, list));
}

/** @type {(status: BackupStatus, repositories: Repository[], actions: (backup: Backup) => Action[]) => Content[]} */
export const histories = (status, repositories, actions) =>
  repositories.map(({ name }) => html`<${History} key=${name} status=${status} repository=${name} actions=${actions} />`);

/** @param {{volume: Volume, projects: Project[]}} props */
export function VolumeBackups({ volume: v, projects }) {
  const resource = joined({ statuses: useResource(sources.backupStatuses), repositories: useResource(sources.repositories) });
  /** @param {BackupStatus} s */
  const isOwn = (s) => s.project === v.project && s.pool === v.pool && s.name === v.name && (!isClustered() || s.location === v.location);
  const project = projects.find(({ name }) => name === v.project);
  return loaded(resource, ({ statuses, repositories }) => {
    const status = statuses.find(isOwn);
    if (!status || repositories.length === 0) return null;
    const latest = card(
      "",
      status.problem && notice("bad", status.problem),
      facts({ "Latest backup": lastBackupText(status) }),
      toolbar(actionButton(backUpSubject(status, project, repositories), { namesSubject: true })),
    );
    const lists = histories(status, repositories, (b) => [copyVolumeBackup(v, status, b), restoreVolume(v, status, b)]);
    return [latest, ...lists].map((content) => wide(content));
  });
}
