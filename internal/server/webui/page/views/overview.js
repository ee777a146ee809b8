// What needs attention in the cluster.

import { get } from "../core/api.js";
import { cluster, isAdministrator, isDown } from "../core/cluster.js";
import { containerKey, isRunning } from "../core/containers.js";
import { ago, counted } from "../core/format.js";
import { html } from "../core/html.js";
import { concerns, useInventory } from "../core/inventory.js";
import { useResource } from "../core/resource.js";
import { pageURL } from "../core/router.js";
import * as sources from "../core/sources.js";
import { badge, card, grid, heading, lines, link, loaded, note, notice } from "../widgets/parts.js";
import { table } from "../widgets/table.js";
import { containerLink, memberLink } from "./cells.js";
import { memberTable } from "./members.js";

/** @import {Item} from "../core/inventory.js" */
/** @import {Source} from "../core/resource.js" */
/** @import {Finding, Warning} from "../core/types.js" */

/** How many containers a concern's card names. */
const named = 5;

/** @type {Source<Warning[]>} */
const warnings = {
  key: "warnings",
  seconds: 5,
  load: async () => (await /** @type {Promise<Warning[]>} */ (get("/1.0/warnings?recursion=1"))).filter((w) => w.status === "new"),
};

/** @type {(name: string, items: Item[]) => import("../core/html.js").Content} */
function concernCard(name, items) {
  const { title, tab, problem } = concerns[name];
  const affected = items.filter(problem);
  /** @param {Item} item */
  const line = (item) =>
    html`<span key=${containerKey(item.container)}>${containerLink(item.container, tab)} <span class="quiet">${problem(item)}</span></span>`;
  const tone = affected.length === 0 ? "good" : name === "unhealthy" ? "bad" : "doubt";
  return card(
    title,
    html`<p class="figure ${tone}">${affected.length.toLocaleString()}</p>`,
    lines(affected.slice(0, named).map(line)),
    affected.length > named && html`<p>${link(`${pageURL("containers")}?show=${name}`, `All ${affected.length.toLocaleString()}`)}</p>`,
  );
}

/** @param {Finding} f */
const finding = (f) =>
  html`<div class="finding">
    <p>${badge(f.severity)} ${f.cause} ${(f.members ?? []).slice(0, named).map((name) => [memberLink(name), " "])}</p>
    ${f.next_step && html`<p class="remedy">${f.next_step}</p>`}
  </div>`;

function Doctor() {
  return card(
    "Doctor",
    loaded(useResource(sources.diagnosis), ({ findings, checked_at }) => [
      findings?.length
        ? html`<div class="findings" role="group" aria-label="Findings" tabindex="0">${findings.map(finding)}</div>`
        : badge("No findings", "good"),
      note(html`Checked ${ago(checked_at)}, as by <code>incus cluster doctor</code>.`),
    ]),
  );
}

function Warnings() {
  return card(
    "Warnings",
    loaded(useResource(warnings), (rows) =>
      table({
        id: "warnings",
        label: "Warnings",
        rows,
        key: (w) => w.uuid,
        sort: "-Since",
        pageSize: 5,
        empty: "There are no warnings.",
        columns: [
          { name: "Warning", kind: "text", cell: (w) => html`<strong>${w.type}</strong><br />${w.last_message}` },
          { name: "Since", kind: "number", value: (w) => Date.parse(w.first_seen_at), cell: (w) => ago(w.first_seen_at) },
        ],
      }),
    ),
  );
}

export function Overview() {
  const inventory = useInventory();
  const items = inventory.value ?? [];
  const running = items.filter((item) => isRunning(item.container)).length;
  const down = cluster.value.members.filter(isDown);
  const remedies = down
    .slice(0, named)
    .map((m) => html`<p>${memberLink(m.server_name)} is not responding. Its page shows what you can do.</p>`);
  const isKnown = inventory.isComplete || inventory.error;
  return html`
    ${heading("Overview", inventory.value && link(pageURL("containers"), `${counted(items.length, "container")}, ${running.toLocaleString()} running`))}
    ${down.length > 0 && notice("bad", remedies)}
    ${loaded({ value: isKnown ? inventory.value : undefined, error: inventory.error }, (all) =>
      all.length === 0
        ? card("Containers", note(html`There are no containers. ${link(pageURL("create"), "Create one")}.`))
        : grid(Object.keys(concerns).map((name) => concernCard(name, all))),
    )}
    ${card("Members", memberTable(inventory.value, 5))}
    ${isAdministrator() && grid(html`<${Doctor} />`, html`<${Warnings} />`)}`;
}
