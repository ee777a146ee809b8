// A container's backups in the repositories.

import { backUp, copyBackup, restoreBackup, schedule } from "../../actions/backups.js";
import { html } from "../../core/html.js";
import { incompleteText, lastBackupText } from "../../core/inventory.js";
import { retentionText, scheduleText } from "../../core/keys.js";
import { joined, useResource } from "../../core/resource.js";
import { pageURL } from "../../core/router.js";
import * as sources from "../../core/sources.js";
import { actionButton } from "../../widgets/action.js";
import { card, facts, link, loaded, note, notice, toolbar } from "../../widgets/parts.js";
import { histories } from "../backup_history.js";

/** @param {{item: import("../../core/inventory.js").Item}} props */
export function Backups({ item }) {
  const { container: c, backup: status } = item;
  const plan = facts({
    "Latest backup": (status?.repository || status?.last_backup_at) && lastBackupText(status),
    Schedule: status?.excluded ? "excluded by backups.exclude" : scheduleText(status?.schedule ?? "") || "none",
    Repository: status?.repository,
    Keep: retentionText(status?.keep ?? "") || "all",
  });
  return loaded(joined({ repositories: useResource(sources.repositories), statuses: item.origins.backup }), ({ repositories }) => [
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
    status && histories(status, repositories, (b) => [copyBackup(c, b), restoreBackup(c, status, b)]),
  ]);
}
