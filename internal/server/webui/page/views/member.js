// One member, with the remedies for its failure.

import { evacuate, removeMember, replaceMember, restoreMember } from "../actions/members.js";
import { loss, promote } from "../actions/replicas.js";
import { findMember, isDown, isWitness } from "../core/cluster.js";
import { containerKey } from "../core/containers.js";
import { ago, duration, isTime } from "../core/format.js";
import { html } from "../core/html.js";
import { useInventory } from "../core/inventory.js";
import { useResource } from "../core/resource.js";
import { pageURL } from "../core/router.js";
import { memberOffline } from "../core/sources.js";
import { actionButton } from "../widgets/action.js";
import { card, facts, grid, heading, loaded, note, notFound, toolbar } from "../widgets/parts.js";
import { table } from "../widgets/table.js";
import { itemColumns, loadOf, Measured, memberBadge, memberLink, memoryOf, poolsOf, replicaAge } from "./cells.js";
import { roleOf } from "./diagram.js";

/** @import {Content} from "../core/html.js" */
/** @import {Item} from "../core/inventory.js" */
/** @import {MemberState} from "../core/types.js" */
/** @import {Column} from "../widgets/table.js" */

/** @type {(id: string, label: string, rows: Item[], empty: string, ...columns: Column<Item>[]) => Content} */
const itemTable = (id, label, rows, empty, ...columns) =>
  table({
    id,
    label,
    rows,
    empty,
    sort: "Name",
    pageSize: 10,
    key: (item) => containerKey(item.container),
    columns: [itemColumns.name, ...columns],
  });

/** @param {Item} item */
function prospect({ replica, backup }) {
  if (replica && replica.age_seconds >= 0) {
    const automatic = ["protected", "claimed"].includes(replica.failover) ? " The holder takes over automatically." : "";
    return `Its replica on ${replica.holder} lacks ${loss(replica)}.${automatic}`;
  }
  if (isTime(backup?.last_backup_at)) return `It has no replica. Its latest backup was made ${ago(backup.last_backup_at)}.`;
  return html`<span class="bad">It has no replica and no regular backups. Its data may be only on this member's disks.</span>`;
}

/** @param {Item[]} own */
const remedies = (own) => [
  html`<p>Start the server again if you can: that loses nothing. Otherwise promote the replicas, and replace or remove the member.</p>`,
  own.length > 1 && toolbar(actionButton(promote(own), { namesSubject: true })),
  itemTable(
    "own",
    "Containers",
    own,
    "The member has no containers.",
    { name: "Data", kind: "text", cell: prospect },
    { name: "Actions", kind: "actions", cell: (item) => actionButton(promote([item])) },
  ),
];

/** @param {Item[]} held */
const heldTable = (held) =>
  itemTable(
    "held",
    "Replicas",
    held,
    "The member holds no replicas.",
    { name: "Runs on", value: (item) => item.container.location, cell: (item) => memberLink(item.container.location) },
    itemColumns.replica,
    { name: "Last round", cell: (item) => item.replica && replicaAge(item.replica) },
  );

/** @param {{segments: string[]}} props */
export function MemberPage({ segments: [name] }) {
  const inventory = useInventory();
  const listed = findMember(name);
  const isOffline = useResource(listed && !["Online", "Offline"].includes(listed.status) ? memberOffline(name) : null).value;
  const m = listed && isOffline ? { ...listed, status: "Offline" } : listed;
  if (!m) return notFound("member", pageURL("members"), "members");

  /** @param {(state: MemberState) => Content} show */
  const measured = (show) => html`<${Measured} name=${name} show=${show} />`;
  const usage = () =>
    facts({
      Load: measured(loadOf),
      Memory: measured(memoryOf),
      Pools: !isWitness(m) && measured(poolsOf),
      Uptime: measured((state) => duration(state.sysinfo.uptime)),
    });
  /** @param {Item[]} items */
  function containers(items) {
    const own = items.filter((item) => item.container.location === name);
    if (m && isDown(m)) return remedies(own);
    return itemTable(
      "own",
      "Containers",
      own,
      "The member has no containers.",
      itemColumns.status,
      itemColumns.replica,
      itemColumns.backup,
    );
  }
  const details = facts({
    Message: m.message,
    Description: m.description,
    Role: roleOf(m),
    Address: m.url,
    Architecture: m.architecture,
    "Failure domain": m.failure_domain,
    Groups: m.groups?.join(", "),
  });
  return html`
    ${heading(name, memberBadge(m), toolbar([evacuate, restoreMember, replaceMember, removeMember].map((action) => actionButton(action(m)))))}
    ${grid(card("Member", details), card("Usage", isDown(m) ? note("The member is not responding.") : usage()))}
    ${
      !isWitness(m) && [
        card("Containers", loaded(inventory, containers)),
        card("Replicas on this member", inventory.value && heldTable(inventory.value.filter((item) => item.replica?.holder === name))),
      ]
    }`;
}
