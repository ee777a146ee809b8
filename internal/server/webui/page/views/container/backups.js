// A container's backups in the repositories.

import { backUp, copyBackup, restoreBackup, schedule, shortID } from "../../actions/backups.js";
import { volumeNames } from "../../actions/snapshots.js";
import { get, path } from "../../core/api.js";
import { ago, bytes, date } from "../../core/format.js";
import { html } from "../../core/html.js";
import { incompleteText } from "../../core/inventory.js";
import { retentionText, scheduleText } from "../../core/keys.js";
import { useResource } from "../../core/resource.js";
import { pageURL } from "../../core/router.js";
import * as sources from "../../core/sources.js";
import { actionButton } from "../../widgets/action.js";
import { badge, card, facts, link, loaded, note, notice, toolbar } from "../../widgets/parts.js";
import { table } from "../../widgets/table.js";

/** @import {Backup, BackupStatus, Container} from "../../core/types.js" */

/**
 * History is not polled, because each listing runs restic.
 * @param {{container: Container, status: BackupStatus, repository: string}} props
 */
function History({ container: c, status, repository }) {
  const url = path`/1.0/backup-repositories/${repository}/backups?recursion=1&project=${c.project}`;
  /** @type {import("../../core/resource.js").Resource<Backup[]>} */
  const resource = useResource({ key: `${url} at ${status.last_backup_at}`, load: () => get(url), seconds: Infinity });
  /** @param {Backup[]} all */
  const list = (all) =>
    table({
      id: `in-${repository}`,
      label: `Backups in ${repository}`,
      rows: all.filter((backup) => [status.subject_id, ...(status.origins ?? [])].includes(backup.subject_id)),
      key: (backup) => backup.id,
      sort: "-Taken",
      pageSize: 15,
      empty: "The repository has no backup of this container.",
      columns: [
        {
          name: "Taken",
          value: (b) => Date.parse(b.created_at),
          cell: (b) => [date(b.created_at), " ", b.defect && badge(b.defect, "bad"), b.omitted_disks && badge("incomplete", "doubt")],
        },
        { name: "ID", cell: (b) => html`<code>${shortID(b)}</code>` },
        { name: "Volumes", kind: "text", value: volumeNames },
        { name: "Size", kind: "number", value: (b) => b.size, cell: (b) => bytes(b.size) },
        { name: "Added", kind: "number", value: (b) => b.added, cell: (b) => bytes(b.added) },
        { name: "Actions", kind: "actions", cell: (b) => [actionButton(copyBackup(c, b)), actionButton(restoreBackup(c, status, b))] },
      ],
    });
  return card(`Backups in the repository ${repository}`, loaded(resource, list));
}

/** @param {{item: import("../../core/inventory.js").Item}} props */
export function Backups({ item }) {
  const { container: c, backup: status } = item;
  const plan = facts({
    "Latest backup": (status?.repository || status?.last_backup_at) && ago(status.last_backup_at),
    Schedule: status?.excluded ? "excluded by backups.exclude" : scheduleText(status?.schedule ?? "") || "none",
    Repository: status?.repository,
    Keep: retentionText(status?.keep ?? "") || "all",
  });
  return loaded(useResource(sources.repositories), (repositories) => [
    status?.problem && notice("bad", status.problem),
    status?.omitted_disks && notice("doubt", incompleteText(status)),
    card(
      "",
      toolbar(
        actionButton(backUp([item], repositories), { namesSubject: true, isPrimary: true }),
        actionButton(schedule(item, repositories)),
      ),
      repositories.length > 0
        ? plan
        : note(html`There is no repository. An administrator adds one under ${link(pageURL("backups"), "Backups")}.`),
    ),
    status && repositories.map(({ name }) => html`<${History} key=${name} container=${c} status=${status} repository=${name} />`),
  ]);
}
