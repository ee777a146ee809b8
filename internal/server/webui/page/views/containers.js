// The list of containers, with the bulk actions.

import { backUp } from "../actions/backups.js";
import { move, remove, restart, start, stop } from "../actions/containers.js";
import { kill } from "../actions/problems.js";
import { snapshot } from "../actions/snapshots.js";
import { isClustered } from "../core/cluster.js";
import { addresses, containerPage, diskUsage, isRunning, lifetimeKey } from "../core/containers.js";
import { bytes, counted, percent, qualified } from "../core/format.js";
import { html } from "../core/html.js";
import { concerns, useInventory } from "../core/inventory.js";
import { useOptional, useResource } from "../core/resource.js";
import { pageURL, route } from "../core/router.js";
import * as sources from "../core/sources.js";
import { useState } from "../lib/hooks.js";
import { actionButton } from "../widgets/action.js";
import { Icon } from "../widgets/icons.js";
import { card, heading, loaded, toolbar } from "../widgets/parts.js";
import { filterField, matchingRows, queryChoice, table } from "../widgets/table.js";
import { containerLink, itemColumns, memberLink } from "./cells.js";

/** @import {Item} from "../core/inventory.js" */
/** @import {Column} from "../widgets/table.js" */

/** @param {Item} item */
const keyOf = (item) => lifetimeKey(item.container);

/** @type {(name: string, measure: (usage: sources.Usage) => number, format: (value: number) => string) => Column<Item>} */
function usageColumn(name, measure, format) {
  /** @param {Item} item */
  const value = (item) => (item.usage ? measure(item.usage) : -1);
  return { name, kind: "number", value, cell: (item) => value(item) >= 0 && format(value(item)) };
}

/** @type {(measure: (usage: sources.Usage) => number) => (usage: sources.Usage) => number} */
const whileRunning = (measure) => (usage) => (usage.state.processes > 0 ? measure(usage) : -1);

/** @param {Item} item */
function rowActions(item) {
  const { container: c, shutdown } = item;
  if (!isRunning(c)) return actionButton(item.usage?.state.restarts ? stop([item]) : start([item]));
  const label = `Terminal of ${qualified(c)}`;
  return [
    html`<a class="button" href=${containerPage(c, "terminal")} aria-label=${label} title=${label}><${Icon} name="terminal" /></a>`,
    actionButton(shutdown ? kill(c, shutdown) : stop([item])),
  ];
}

/** @returns {(Column<Item> | false)[]} */
const columns = () => [
  {
    name: "Name",
    value: ({ container: c }) => `${qualified(c)} ${c.description}`,
    cell: ({ container: c }) => html`${containerLink(c)}${c.description && html`<small class="description">${c.description}</small>`}`,
  },
  itemColumns.status,
  { name: "Address", value: (item) => addresses(item.usage?.state).join(" "), cell: (item) => addresses(item.usage?.state)[0] },
  isClustered() && { name: "Member", value: (item) => item.container.location, cell: (item) => memberLink(item.container.location) },
  usageColumn(
    "CPU",
    whileRunning((usage) => usage.cpu),
    percent,
  ),
  usageColumn(
    "Memory",
    whileRunning((usage) => usage.state.memory.usage),
    bytes,
  ),
  usageColumn("Disk", (usage) => diskUsage(usage.state), bytes),
  isClustered() && itemColumns.replica,
  itemColumns.backup,
  { name: "Actions", kind: "actions", cell: rowActions },
];

/** @type {Record<string, {title: string, matches: (item: Item) => unknown}>} by the value of the URL's parameter "show" */
const subsets = {
  "": { title: "All", matches: () => true },
  running: { title: "Running", matches: (item) => isRunning(item.container) },
  stopped: { title: "Not running", matches: (item) => !isRunning(item.container) },
  ...Object.fromEntries(Object.entries(concerns).map(([name, { title, problem }]) => [name, { title, matches: problem }])),
};

/**
 * selectionColumn has a checkbox for each row, and one for all rows that match the filter, on all pages.
 * @param {Item[]} matching
 * @param {Item[]} selected
 * @param {(keys: Set<string>) => void} select
 * @returns {Column<Item>}
 */
function selectionColumn(matching, selected, select) {
  const keys = new Set(selected.map(keyOf));
  const hasAll = selected.length === matching.length;
  /** @param {string} key */
  const toggle = (key) => select(new Set(keys.has(key) ? [...keys].filter((other) => other !== key) : [...keys, key]));
  return {
    name: "Select",
    kind: "select",
    header: html`<input type="checkbox" aria-label="Select all ${counted(matching.length, "container")}" checked=${hasAll}
      indeterminate=${!hasAll && keys.size > 0} onChange=${() => select(new Set(hasAll ? [] : matching.map(keyOf)))} />`,
    cell: (item) =>
      html`<input type="checkbox" aria-label="Select ${qualified(item.container)}" checked=${keys.has(keyOf(item))}
        onChange=${() => toggle(keyOf(item))} />`,
  };
}

export function Containers() {
  const inventory = useInventory({ showsUsage: true });
  const repositories = useOptional(useResource(sources.repositories));
  const [keys, select] = useState(/** @type {Set<string>} */ (new Set()));

  const show = route.value.query.get("show") ?? "";
  const all = inventory.value ?? [];
  const rows = all.filter(subsets[Object.hasOwn(subsets, show) ? show : ""].matches);
  const matching = matchingRows({ rows, columns: columns() });
  const selected = matching.filter((item) => keys.has(keyOf(item))); // an action never affects what the filter hides
  const actions = [start, stop, restart, snapshot, (/** @type {Item[]} */ items) => backUp(items, repositories), move, remove];
  const list = () =>
    table({
      label: "Containers",
      rows,
      key: keyOf,
      sort: "Name",
      empty: all.length > 0 ? "Nothing matches the filter." : "There are no containers.",
      columns: [selectionColumn(matching, selected, select), ...columns()],
    });
  return html`
    ${heading("Containers", html`<a class="button primary" href=${pageURL("create")}><${Icon} name="add" /> Create</a>`)}
    ${
      all.length > 0 &&
      html`<div class="controls">
      ${toolbar(
        filterField("Filter the containers"),
        queryChoice(
          "show",
          "Show",
          Object.entries(subsets).map(([name, { title }]) => [name, title]),
        ),
      )}
      ${toolbar(
        html`<span class="quiet" role="status">${selected.length.toLocaleString()} selected</span>`,
        actions.map((action) => actionButton(action(selected))),
      )}
    </div>`
    }
    ${card("", loaded(Object.hasOwn(concerns, show) && !inventory.isComplete ? { error: inventory.error } : inventory, list))}`;
}
