// What needs attention in the cluster.

import { isAdministrator, isClustered } from "../core/cluster.js";
import { isRunning } from "../core/containers.js";
import { counted } from "../core/format.js";
import { html } from "../core/html.js";
import { useInventory } from "../core/inventory.js";
import { useOptional } from "../core/resource.js";
import { isInProgress, tallyOf, useRollout } from "../core/rollout.js";
import { pageURL } from "../core/router.js";
import { card, heading, link, note, notice } from "../widgets/parts.js";
import { memberTable } from "./member_table.js";
import { Problems } from "./problems.js";
import { MemberUsage } from "./usage.js";

/** @param {import("../core/types.js").Rollout} r */
function rolloutNotice(r) {
  const now = r.waiting ? ` ${r.member || "Last gate"}: ${r.waiting}.` : "";
  const text = `A rolling ${r.action} is ${r.status}: ${tallyOf(r)}.${now} `;
  return notice(r.status === "paused" ? "doubt" : "quiet", text, link(pageURL("members"), "Show the rollout"));
}

export function Overview() {
  const inventory = useInventory();
  const rollout = useOptional(useRollout(10));
  const items = inventory.value;
  const running = items?.filter((item) => isRunning(item.container)).length ?? 0;
  const counts = items && `${counted(items.length, "container")}, ${running.toLocaleString()} running`;
  return html`
    ${heading("Overview", counts && link(pageURL("containers"), counts))}
    ${items?.length === 0 && card("Containers", note(html`There are no containers. ${link(pageURL("create"), "Create one")}.`))}
    ${rollout && isInProgress(rollout) && rolloutNotice(rollout)}
    <${Problems} inventory=${inventory} rollout=${rollout} />
    ${!isClustered() && isAdministrator() && html`<${MemberUsage} name="" />`}
    ${card("Members", memberTable(items, 5))}`;
}
