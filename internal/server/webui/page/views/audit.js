// The cluster's audit log.

import { get } from "../core/api.js";
import { isAdministrator, isClustered } from "../core/cluster.js";
import { capitalized, date, duration, incus } from "../core/format.js";
import { html } from "../core/html.js";
import { useResource } from "../core/resource.js";
import { route } from "../core/router.js";
import { commandBox } from "../widgets/action.js";
import { badge, card, heading, loaded, note, toolbar } from "../widgets/parts.js";
import { filterField, queryChoice, table } from "../widgets/table.js";
import { containerLink } from "./cells.js";

/** @import {AuditEntry} from "../core/types.js" */
/** @import {Column} from "../widgets/table.js" */

/** @typedef {{entries: AuditEntry[], last: number}} Log */

/** How many entries an open page accumulates. The cluster keeps fewer. */
const maxEntries = 30_000;

/** The duration from which on a row says how long its request has taken. */
const longSeconds = 10;

/** @type {import("../core/resource.js").Source<Log>} */
const log = {
  key: "audit log",
  seconds: 10,
  async load(previous = { entries: [], last: 0 }) {
    /** @type {Log} */
    const { entries, last } = await get(`/internal/cluster/log?after=${previous.last}`);
    if (last < previous.last) return log.load(undefined); // the cluster was restored from a backup
    if (previous.last > 0 && entries.some((entry) => entry.latest_object)) return log.load(undefined); // a rename changes earlier entries
    const byID = new Map([...previous.entries, ...entries].map((entry) => [entry.id, entry])); // an entry returns with its result
    return { entries: [...byID.values()].slice(-maxEntries), last };
  },
};

/** @param {AuditEntry} entry */
export const actionText = (entry) => capitalized(entry.action.replaceAll("-", " "));

/** @type {(entry: AuditEntry) => {object: string, project: string}} the object under its present name, or its last one */
export const latestOf = (entry) => ({
  object: entry.latest_object ?? entry.object,
  project: entry.latest_project ?? entry.project ?? "default",
});

/** @param {AuditEntry} entry */
const startOf = (entry) => entry.started_at ?? entry.time;

/** @param {AuditEntry} entry */
function detailText({ action, object, detail, target, keys = [], more_keys, former = {} }) {
  const changes = keys.map((key) => (Object.hasOwn(former, key) ? `${key} (was ${former[key] || "unset"})` : key));
  return [
    action === "rename" ? `${object.split("/").at(-1)} to ${detail ?? ""}` : detail,
    target && `${action === "move" ? "to" : "on"} ${target}`,
    ...changes,
    more_keys && `${more_keys} more`,
  ]
    .filter(Boolean)
    .join(", ");
}

/** @param {AuditEntry} entry */
function resultCell(entry) {
  const seconds = (Date.parse(entry.time) - Date.parse(startOf(entry))) / 1000;
  const tookLong = entry.result !== "started" && seconds >= longSeconds;
  return [badge(entry.result), entry.reason && ` ${entry.reason}`, tookLong && ` after ${duration(seconds)}`];
}

/** @type {(rows: AuditEntry[], empty: string, ...columns: (Column<AuditEntry> | false)[]) => import("../core/html.js").Content} */
export const auditTable = (rows, empty, ...columns) =>
  table({
    label: "Audit log",
    rows,
    key: (entry) => entry.id,
    sort: "-Time",
    empty,
    columns: [
      { name: "Time", value: (entry) => Date.parse(startOf(entry)), cell: (entry) => html`<time>${date(startOf(entry))}</time>` },
      { name: "User", kind: "text", value: (entry) => [entry.user, entry.address].filter(Boolean).join(" from ") },
      ...columns,
      { name: "Detail", kind: "text", value: detailText },
      { name: "Result", value: (entry) => entry.result, cell: resultCell },
    ],
  });

/** @param {{object: string, project?: string}} named */
const objectText = ({ object, project = "default" }) => (project === "default" ? object : `${object} in ${project}`);

/** @param {AuditEntry} entry */
function objectCell(entry) {
  const { object, project } = latestOf(entry);
  const [collection, name, ...rest] = object.split("/");
  const former = entry.latest_object && ` (then ${objectText(entry)})`;
  if (collection !== "instances" || !name || entry.deleted) return [objectText({ object, project }), former];
  return [containerLink({ project, name }), ` ${rest.join("/")}`, former];
}

/** @param {Log} loadedLog */
function matchingEntries({ entries }) {
  const { query } = route.value;
  const since = Date.now() - 3600_000 * (Number(query.get("hours")) || Infinity);
  return auditTable(
    entries.filter((entry) => Date.parse(entry.time) >= since && (!query.get("result") || entry.result === query.get("result"))),
    entries.length > 0 ? "Nothing matches the filter." : "The audit log is empty.",
    { name: "Action", value: (entry) => actionText(entry) },
    {
      name: "Object",
      kind: "text",
      value: (entry) => [latestOf(entry), entry].map(({ object, project = "" }) => `${object} ${project}`).join(" "),
      cell: objectCell,
    },
    isClustered() && { name: "Member", value: (entry) => entry.member },
  );
}

export function AuditLog() {
  const resource = useResource(isAdministrator() ? log : null);
  if (!isAdministrator()) return [heading("Audit log"), note("Only administrators can read the audit log.")];
  return [
    heading("Audit log"),
    toolbar(
      filterField("Filter the audit log"),
      queryChoice("hours", "Time", [
        ["", "Any time"],
        ["1", "Last hour"],
        ["24", "Last day"],
        ["168", "Last week"],
      ]),
      queryChoice("result", "Result", [
        ["", "Any result"],
        ["failure", "Failed"],
        ["started", "Unfinished"],
        ["unknown", "Outcome unknown"],
      ]),
    ),
    card("", loaded(resource, matchingEntries), commandBox([incus("", "cluster", "log")])),
  ];
}
