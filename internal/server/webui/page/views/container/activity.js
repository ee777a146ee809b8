// A container's operations, and its entries in the audit log.

import { get, path } from "../../core/api.js";
import { isAdministrator } from "../../core/cluster.js";
import { containerKey } from "../../core/containers.js";
import { incus } from "../../core/format.js";
import { useResource } from "../../core/resource.js";
import * as sources from "../../core/sources.js";
import { containersOf } from "../../core/tasks.js";
import { commandBox } from "../../widgets/action.js";
import { card, loaded, note } from "../../widgets/parts.js";
import { actionText, auditTable, latestOf } from "../audit.js";
import { operationTable } from "../operations.js";

/** @import {Identity} from "../../core/containers.js" */
/** @import {AuditEntry} from "../../core/types.js" */

/** @type {(c: Identity) => import("../../core/resource.js").Source<AuditEntry[]>} */
const auditSource = (c) => ({
  key: `audit of ${containerKey(c)}`,
  seconds: 15,
  async load() {
    const pattern = `^instances/${c.name}(/.*)?$`;
    /** @type {{entries: AuditEntry[] | null}} */
    const { entries } = await get(path`/internal/cluster/log?filter=${`object eq ${pattern} or latest_object eq ${pattern}`}`);
    return (entries ?? []).filter((entry) => {
      const { object, project } = latestOf(entry);
      const [, name, part] = object.split("/");
      // Without an ID, the deleted object may be a part of this container, such as a snapshot.
      const isOfNamesake = entry.deleted && (entry.instance_id || !part);
      return project === c.project && name === c.name && !isOfNamesake;
    });
  },
});

/** @param {AuditEntry[]} rows */
const ownEntries = (rows) =>
  auditTable(rows, "The audit log has no entry about this container.", {
    name: "Action",
    value: (entry) => [actionText(entry), ...entry.object.split("/").slice(2)].join(" "),
  });

/** @param {{item: import("../../core/inventory.js").Item}} props */
export function Activity({ item: { container: c } }) {
  const operations = useResource(sources.operations);
  const audit = useResource(isAdministrator() ? auditSource(c) : null);
  const own = operations.value?.filter((op) => containersOf(op).some((other) => containerKey(other) === containerKey(c)));
  const history = [loaded(audit, ownEntries), commandBox([incus("", "cluster", "log", `instances/${c.name}`)])];
  return [
    card("Operations", loaded({ ...operations, value: own }, operationTable)),
    card("Audit log", isAdministrator() ? history : note("Only administrators can read the audit log.")),
  ];
}
