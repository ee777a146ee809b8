// Actions on the backups of containers in a repository.

import { get, path } from "../core/api.js";
import { needsQuorum } from "../core/cluster.js";
import { attachedVolumes, setting } from "../core/containers.js";
import { date, incus, qualified } from "../core/format.js";
import { html } from "../core/html.js";
import { excludesVolumes, isOfContainer, needsPermission } from "../core/inventory.js";
import { choiceField, textField } from "../widgets/fields.js";
import { guarded, needsContainer, setKeys } from "./configuration.js";
import { forEach } from "./containers.js";
import { replacement, volumeNames } from "./snapshots.js";

/** @import {Identity} from "../core/containers.js" */
/** @import {Item} from "../core/inventory.js" */
/** @import {Step} from "../core/tasks.js" */
/** @import {Backup, BackupStatus, Container, Project, Repository} from "../core/types.js" */
/** @import {Action} from "../widgets/action.js" */

export const defaultSchedule = "@daily";
export const defaultRetention = "daily=7 weekly=4";

/** @param {Repository[]} repositories */
export const writable = (repositories) => repositories.filter((repository) => !repository.paused).map((repository) => repository.name);

/** @type {(repositories: Repository[], project: Project | undefined) => string} */
export const needsRepository = (repositories, project) =>
  needsPermission(project, "restricted.backups") ||
  (writable(repositories).length > 0 ? "" : "No repository accepts backups. An administrator adds one with: incus backup repo add");

/** @type {(c: Identity, repository: string) => Step} */
export const backUpStep = (c, repository) => ({
  command: incus(c.project, "backup", "create", c.name, "--repo", repository),
  async run(task) {
    /** @type {BackupStatus[]} */
    const statuses = await get(path`/1.0/backup-status?project=${c.project}`);
    const subject = statuses.find((status) => isOfContainer(status) && status.name === c.name);
    if (!subject) throw new Error(`${qualified(c)} no longer exists`);
    await task.request("POST", path`/1.0/backup-repositories/${repository}/backups?project=${c.project}`, {
      subject_id: subject.subject_id,
    });
  },
});

/** @type {(repositories: Repository[], preferred: string) => import("../core/html.js").Content} */
const repositoryField = (repositories, preferred) =>
  choiceField(
    "repository",
    "Repository",
    writable(repositories).toSorted((a, b) => Number(b === preferred) - Number(a === preferred)),
  );

/** @type {(items: Item[], repositories: Repository[]) => Action} */
export const backUp = (items, repositories) =>
  forEach(items, {
    verb: "Back up",
    obstacle: ({ container, project }) => needsRepository(repositories, project) || needsContainer(container),
    body: (able) => [
      html`<p>A backup has the configuration, the root disk and the attached volumes, all from one moment.</p>`,
      able.map(
        (item) =>
          excludesVolumes(item) &&
          html`<p class="bad">It leaves out the volumes of ${qualified(item.container)} that have backups.exclude.</p>`,
      ),
      repositoryField(repositories, setting(able[0].container, "backups.repository")),
    ],
    step: ({ container }, { repository = "" }) => backUpStep(container, repository),
  });

/** @type {(item: Item, repositories: Repository[]) => Action} */
export function schedule({ container: c, project }, repositories) {
  const isScheduled = Boolean(setting(c, "backups.schedule"));
  return {
    verb: "Schedule",
    subject: `backups of ${qualified(c)}`,
    obstacle: needsRepository(repositories, project) || needsContainer(c),
    body: () => [
      repositoryField(repositories, setting(c, "backups.repository")),
      textField("schedule", "Schedule", {
        defaultValue: setting(c, "backups.schedule") || defaultSchedule,
        help: "A cron expression, or @hourly, @daily or @weekly. If it is empty, only a profile's schedule applies.",
      }),
      textField("keep", "Keep", {
        defaultValue: isScheduled ? setting(c, "backups.keep") : setting(c, "backups.keep") || defaultRetention,
        help: "The backups that these rules do not keep are deleted. If it is empty, a profile's rules apply, or all are kept.",
      }),
    ],
    steps: ({ repository = "", schedule = "", keep = "" }) => [
      setKeys(c, { "backups.repository": repository, "backups.schedule": schedule.trim(), "backups.keep": keep.trim() }),
    ],
  };
}

/** @param {Backup} backup */
export const shortID = (backup) => backup.id.slice(0, 8);

/** @type {(c: Container, backup: Backup, request: object, ...flags: string[]) => Step} */
const restoreStep = (c, backup, request, ...flags) => ({
  command: incus(c.project, "backup", "restore", c.name, shortID(backup), "--repo", backup.repository, ...flags),
  run: (task) =>
    task.request("POST", path`/1.0/backup-repositories/${backup.repository}/backups/${backup.id}/restore?project=${c.project}`, request),
});

/**
 * restoration says what a restore does. It replaces only those volumes of the backup that the container attaches now.
 * @type {(c: Container, status: BackupStatus, backup: Backup) => import("../core/html.js").Content}
 */
function restoration(c, status, { created_at, defect, volumes = [] }) {
  const replaced = volumes.filter((v) => status.volume_ids?.includes(v.subject_id) || attachedVolumes(c).includes(`${v.pool}/${v.name}`));
  const detached = volumeNames({ volumes: volumes.filter((v) => !replaced.includes(v)) });
  return [
    defect && html`<p class="bad">This backup is ${defect}.</p>`,
    replacement(c, { created_at, volumes: replaced }),
    detached && html`<p>These volumes are attached again, and keep their present data unless they were deleted: ${detached}.</p>`,
  ];
}

/** @type {(c: Container, status: BackupStatus, backup: Backup) => Action} */
export const restoreBackup = (c, status, backup) => ({
  verb: "Restore",
  subject: `the backup ${shortID(backup)}`,
  isDestructive: true,
  obstacle: needsContainer(c),
  body: () => restoration(c, status, backup),
  steps: () => [guarded(c, restoreStep(c, backup, { name: c.name, replace: true }))],
});

/** @type {(c: Container, backup: Backup) => Action} */
export const copyBackup = (c, backup) => ({
  verb: "Copy",
  subject: `the backup ${shortID(backup)}`,
  obstacle: needsQuorum(),
  body: () => [
    html`<p>This creates a stopped container with the data of ${date(backup.created_at)}, new addresses and its own volumes.</p>`,
    textField("name", "Name of the copy", { required: true, defaultValue: `${c.name}-restored` }),
  ],
  steps: ({ name = "" }) => [restoreStep(c, backup, { name: name.trim(), copy: true }, "--as", name.trim())],
});
