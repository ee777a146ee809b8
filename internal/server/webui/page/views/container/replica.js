// A container's replica and automatic failover.

import { discardCopy, recoverCopy } from "../../actions/problems.js";
import { needsTakeover, promote, protect, switchOver, sync, unprotect, verify } from "../../actions/replicas.js";
import { path } from "../../core/api.js";
import { needsMember } from "../../core/cluster.js";
import { setting } from "../../core/containers.js";
import { ago, date } from "../../core/format.js";
import { html } from "../../core/html.js";
import { keptData } from "../../core/problems.js";
import { urlSource, useOptional, useResource } from "../../core/resource.js";
import { actionButton } from "../../widgets/action.js";
import { badge, card, facts, loaded, note, notice, toolbar } from "../../widgets/parts.js";
import { memberLink, replicaAge } from "../cells.js";

/** @import {Item} from "../../core/inventory.js" */
/** @import {DivergedCopy} from "../../core/types.js" */

/** @param {DivergedCopy} copy */
function divergence(copy) {
  const actions = [recoverCopy(copy), discardCopy(copy)].map((action) => actionButton(action));
  return notice("doubt", toolbar(html`<span>${copy.location} keeps ${keptData(copy)}.</span>`, actions));
}

/** @param {{item: Item}} props */
export function ReplicaTab({ item }) {
  const { project, name } = item.container;
  /** @type {import("../../core/resource.js").Resource<DivergedCopy[]>} */
  const copies = useResource(urlSource(path`/1.0/diverged-copies?recursion=1&project=${project}`, 10));
  const own = useOptional(copies)?.filter((copy) => copy.instance === name && !copy.instance_gone);
  return [own?.map(divergence), loaded(item.origins.replica, () => replicaCard(item))];
}

/** @param {Item} item */
function replicaCard(item) {
  const { container: c, replica: r } = item;
  if (!r) {
    const risk = note("The container has no replica. If its member fails, it cannot run elsewhere with its data.");
    return card("", toolbar(actionButton(protect(c), { isPrimary: true })), risk);
  }
  const actions = [sync(c, r), verify(c, r), needsTakeover(r) ? promote([item]) : switchOver(c, r)];
  return card(
    "",
    toolbar(
      actionButton({ ...protect(c), verb: "Configure" }),
      actions.map((action) => actionButton(action)),
      actionButton(unprotect(c, r), { namesSubject: true }),
    ),
    facts({
      State: html`${badge(r.state)} ${r.failure}`,
      Failover: html`${badge(r.failover)} ${r.failover_reason}`,
      "Runs on": html`${memberLink(r.owner)}${(!r.owner_online || needsMember(r.owner)) && " (not responding)"}`,
      "Replica on": r.holder && html`${memberLink(r.holder)}${(!r.holder_online || needsMember(r.holder)) && " (not responding)"}`,
      "Last round": replicaAge(r),
      Interval: setting(c, "replication.interval") || (r.interval !== "0s" && `${r.interval} (default)`),
      Verified: ago(r.verified_at),
      Difference: r.difference,
      "Last takeover": r.promotion && `${date(r.promotion.at)}, from ${r.promotion.from}: ${r.promotion.cause}`,
    }),
  );
}
