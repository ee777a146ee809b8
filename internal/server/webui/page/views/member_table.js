// The list of members, which the overview shows too.

import { evacuate, evacuatedFrom, restoreMember } from "../actions/members.js";
import { cluster, isAdministrator, isDown, isWitness, memberStatus } from "../core/cluster.js";
import { html } from "../core/html.js";
import { actionButton } from "../widgets/action.js";
import { table } from "../widgets/table.js";
import { loadOf, Measured, MemberMemory, memberBadge, memberLink, poolsOf } from "./cells.js";
import { roleOf } from "./diagram.js";

/** @import {Content} from "../core/html.js" */
/** @import {Container, Member, MemberState} from "../core/types.js" */
/** @import {Column} from "../widgets/table.js" */

/** @type {(name: string, show: (state: MemberState) => Content) => Column<Member>} */
const measuredColumn = (name, show) => ({ name, cell: (m) => !isDown(m) && html`<${Measured} name=${m.server_name} show=${show} />` });

/**
 * memberTable lists the members with a problem first.
 * @param {{container: Container}[] | undefined} items
 * @param {number} pageSize only the members on a page are measured
 * @param {Map<string, string>} [pendingReboots] see usePendingReboots
 */
export function memberTable(items, pageSize, pendingReboots) {
  /** @type {Map<string, number>} */
  const counts = new Map();
  for (const { container } of items ?? []) counts.set(container.location, (counts.get(container.location) ?? 0) + 1);
  /** @param {Member} m */
  const countOf = (m) => counts.get(m.server_name) ?? 0;
  /** @param {Member} m */
  function maintenance(m) {
    const away = evacuatedFrom(m.server_name, items);
    if (isDown(m)) return null;
    const hasContainersAway = m.status !== "Online" || away > 0;
    return [m.status !== "Evacuated" && actionButton(evacuate(m)), hasContainersAway && actionButton(restoreMember(m, away))];
  }
  /** @param {Member} m */
  function status(m) {
    const reason = pendingReboots?.get(m.server_name);
    return [memberBadge(m), reason && html`<small class="doubt" title=${reason}>Needs a reboot</small>`];
  }
  return table({
    id: "members",
    label: "Members",
    rows: cluster.value.members,
    key: (m) => m.server_name,
    sort: "Status",
    pageSize,
    empty: html`This server is not clustered. Form a cluster with <code>incus admin init</code>.`,
    columns: [
      { name: "Name", value: (m) => m.server_name, cell: (m) => memberLink(m.server_name) },
      { name: "Status", value: memberStatus, cell: status },
      { name: "Role", value: roleOf },
      { name: "Containers", kind: "number", value: countOf, cell: (m) => items && !isWitness(m) && countOf(m) },
      measuredColumn("Load", loadOf),
      { name: "Memory", cell: (m) => !isDown(m) && html`<${MemberMemory} name=${m.server_name} />` },
      measuredColumn("Pools", poolsOf),
      isAdministrator() && { name: "Actions", kind: "actions", cell: maintenance },
    ],
  });
}
