// One member, with the remedies for its failure.

import { evacuate, evacuatedFrom, removeMember, replaceMember, restoreMember } from "../actions/members.js";
import { loss, promote } from "../actions/replicas.js";
import { findMember, isAdministrator, isDown, isWitness } from "../core/cluster.js";
import { attachedVolumes, containerKey, containerPage } from "../core/containers.js";
import { ago, counted, duration, isTime, qualified } from "../core/format.js";
import { html } from "../core/html.js";
import { excludesVolumes, isOfContainer, useInventory } from "../core/inventory.js";
import { joined, useOptional, useResource } from "../core/resource.js";
import { usePendingReboots } from "../core/rollout.js";
import { pageURL } from "../core/router.js";
import { backupStatuses, replicasAmong } from "../core/sources.js";
import { actionButton } from "../widgets/action.js";
import { badge, card, facts, grid, heading, inline, link, loaded, note, notFound, notice, toolbar } from "../widgets/parts.js";
import { table } from "../widgets/table.js";
import { itemColumns, loadOf, Measured, MemberMemory, memberBadge, memberLink, poolsOf, replicaAge } from "./cells.js";
import { roleOf } from "./diagram.js";
import { MemberUsage } from "./usage.js";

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
    sort: columns[0].name === "Data" ? "Data" : "Name", // the containers that can be promoted come first
    pageSize: 10,
    key: (item) => containerKey(item.container),
    columns: [itemColumns.name, ...columns],
  });

/** @param {Item} item */
function prospect(item) {
  const { container, replica, backup } = item;
  if (replica && replica.age_seconds >= 0) {
    const automatic = ["protected", "claimed"].includes(replica.failover) ? " The holder takes over automatically." : "";
    return `Its replica on ${replica.holder} lacks ${loss(replica)}.${automatic}`;
  }
  if (isTime(backup?.last_backup_at)) {
    const volumes = attachedVolumes(container).length > 0 && link(containerPage(container, "backups"), "See which volumes it has");
    const excluded = excludesVolumes(item) && html`<span class="bad">It leaves out a volume with backups.exclude.</span>`;
    return html`It has no replica. Its latest backup was made ${ago(backup.last_backup_at)}. ${excluded} ${volumes}`;
  }
  return html`<span class="bad">It has no replica and no recorded backup. Its data may be only on this member's disks.</span>`;
}

/** @param {Item[]} own */
function remedies(own) {
  const replicated = own.filter((item) => item.replica);
  return [
    html`<p>Start the server again if you can: that loses nothing. Otherwise promote the replicas, and replace or remove the member.
      Then restore the other containers under ${link(pageURL("backups"), "Backups")}.</p>`,
    replicated.length > 1 && toolbar(actionButton(promote(replicated), { namesSubject: true })),
    itemTable(
      "own",
      "Containers",
      own,
      "The member has no containers.",
      {
        name: "Data",
        kind: "text",
        value: (item) => (item.replica ? 0 : 1),
        cell: (item) => inline(joined(item.origins), () => prospect(item)),
      },
      { name: "Actions", kind: "actions", cell: (item) => actionButton(promote([item])) },
    ),
  ];
}

/**
 * LoneVolumes lists a member's volumes that are detached, or excluded from the backups of their containers.
 * @param {{name: string, own: Item[]}} props
 */
function LoneVolumes({ name, own }) {
  const attached = new Set(own.flatMap((item) => item.backup?.volume_ids ?? []));
  const statuses = useOptional(useResource(backupStatuses)) ?? [];
  const rows = statuses.filter((status) => !isOfContainer(status) && status.location === name && !attached.has(status.subject_id));
  const list = table({
    id: "volumes",
    label: "Other volumes",
    rows,
    key: (v) => v.subject_id,
    sort: "Name",
    pageSize: 10,
    empty: "",
    columns: [
      { name: "Name", value: qualified },
      { name: "Pool", value: (v) => v.pool ?? "" },
      { name: "Latest backup", cell: (v) => (isTime(v.last_backup_at) ? ago(v.last_backup_at) : badge("No recorded backup", "bad")) },
    ],
  });
  return rows.length > 0 && card("Volumes that no backup of a container includes", list);
}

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
  const replicas = useResource(replicasAmong(inventory.value?.map((item) => item.container) ?? []));
  const pendingReboot = usePendingReboots().get(name);
  const m = findMember(name);
  if (!m) return notFound("member", pageURL("members"), "members");

  /** @param {(state: MemberState) => Content} show */
  const measured = (show) => html`<${Measured} name=${name} show=${show} />`;
  const usage = () =>
    facts({
      Load: measured(loadOf),
      Memory: html`<${MemberMemory} name=${name} />`,
      Pools: !isWitness(m) && measured(poolsOf),
      Uptime: measured((state) => duration(state.sysinfo.uptime)),
    });
  const own = inventory.value?.filter((item) => item.container.location === name) ?? [];
  function containers() {
    if (m && isDown(m)) return remedies(own);
    return itemTable(
      "own",
      "Containers",
      own,
      isAdministrator() ? "The member has no containers." : "The member has none of your containers.",
      itemColumns.status,
      itemColumns.replica,
      itemColumns.backup,
    );
  }
  const away = evacuatedFrom(name, inventory.value);
  const partialEvacuation = `An evacuation has left ${counted(away, "container")} of ${name} on other members. Restore undoes that.`;
  const actions = [evacuate(m), restoreMember(m, away), replaceMember(m), removeMember(m)];
  const details = facts({
    Message: m.message,
    "Needs a reboot": pendingReboot,
    Description: m.description,
    Role: roleOf(m),
    Address: m.url,
    Architecture: m.architecture,
    "Failure domain": m.failure_domain,
    Groups: m.groups?.join(", "),
  });
  return html`
    ${heading(name, memberBadge(m), toolbar(actions.map((action) => actionButton(action))))}
    ${m.status === "Online" && away > 0 && notice("doubt", partialEvacuation)}
    ${grid(card("Member", details), card("Usage", isDown(m) ? note("The member is not responding.") : usage()))}
    ${isAdministrator() && !isDown(m) && html`<${MemberUsage} name=${name} />`}
    ${
      !isWitness(m) && [
        card("Containers", loaded(inventory, containers)),
        isDown(m) && html`<${LoneVolumes} name=${name} own=${own} />`,
        card(
          "Replicas on this member",
          loaded(joined({ items: inventory, replicas }), ({ items }) => heldTable(items.filter((item) => item.replica?.holder === name))),
        ),
      ]
    }`;
}
