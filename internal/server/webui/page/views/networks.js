// Managed networks and their forwards.

import { addForward, addPort, deleteForward, forwardWords, isOverlay, portKey, removePort } from "../actions/ports.js";
import { isClustered } from "../core/cluster.js";
import { containerAt } from "../core/containers.js";
import { incus, qualified } from "../core/format.js";
import { html } from "../core/html.js";
import { useOptional, useResource } from "../core/resource.js";
import { pageURL } from "../core/router.js";
import * as sources from "../core/sources.js";
import { actionButton } from "../widgets/action.js";
import { badge, card, lines, link } from "../widgets/parts.js";
import { table } from "../widgets/table.js";
import { configCard, descriptionColumn, useCatalog, usersCard, usersColumn, wide } from "./catalog.js";
import { containerLink, memberLink } from "./cells.js";

/** @import {Content} from "../core/html.js" */
/** @import {Forward, NetworkForward} from "../core/types.js" */

/** @param {{segments: string[]}} props */
export const Networks = ({ segments }) =>
  useCatalog(
    {
      section: "networks",
      title: "Networks",
      noun: "managed network",
      source: sources.networks,
      segments: (n) => [n.name],
      name: (n) => n.name,
      columns: [
        { name: "Type", value: (n) => (isOverlay(n) ? "overlay" : n.type) },
        { name: "Status", value: (n) => n.status, cell: (n) => [badge(n.status), n.message && ` ${n.message}`] },
        { name: "IPv4", value: (n) => n.config["ipv4.address"] ?? "" },
        { name: "IPv6", value: (n) => n.config["ipv6.address"] ?? "" },
        usersColumn,
        descriptionColumn,
      ],
      details: (n) => [configCard("Configuration", n.config), usersCard(n)],
      showCommand: (n) => incus("", "network", "show", n.name),
      createCommand: "incus network create",
    },
    segments,
  );

/** @param {NetworkForward} f */
export const forwardSegments = (f) => [f.network, f.listen_address, isClustered() ? f.location : ""].filter(Boolean);

/** @type {(f: Forward, address: string) => string} the container at a target; empty if the server does not know it */
function containerText(f, address) {
  if (f.dead_targets?.includes(address)) return "deleted, so nothing answers";
  const url = f.target_instances?.[address];
  return url ? qualified(containerAt(url)) : "";
}

/** @type {(f: Forward, address: string) => string} */
const targetText = (f, address) => (containerText(f, address) ? `${address} (${containerText(f, address)})` : address);

/** @type {(f: Forward, address: string) => Content} */
function containerCell(f, address) {
  if (f.dead_targets?.includes(address)) return badge(containerText(f, address), "bad");
  const url = f.target_instances?.[address];
  return url && containerLink(containerAt(url), "network");
}

/** @param {Forward} f */
const portTexts = (f) =>
  (f.ports ?? []).map((port) => `${portKey(port)} → ${targetText(f, port.target_address)}, port ${port.target_port || port.listen_port}`);

/** @param {Forward} f */
const portLines = (f) =>
  lines(
    portTexts(f).map((text, n) =>
      f.dead_targets?.includes(f.ports?.[n].target_address ?? "") ? html`<span class="bad">${text}</span>` : text,
    ),
  );

/** @param {NetworkForward} forward */
const portTable = (forward) =>
  table({
    id: "ports",
    label: "Ports",
    rows: forward.ports ?? [],
    key: portKey,
    empty: "The forward has no ports.",
    columns: [
      { name: "Port", value: portKey },
      { name: "Target", value: (port) => port.target_address },
      { name: "Target port", value: (port) => port.target_port || port.listen_port },
      { name: "Container", cell: (port) => containerCell(forward, port.target_address) },
      descriptionColumn,
      { name: "Actions", kind: "actions", cell: (port) => actionButton(removePort(forward, port)) },
    ],
  });

/** @param {{segments: string[]}} props */
export function Forwards({ segments }) {
  const bridges = useOptional(useResource(sources.networks))?.filter((network) => network.type === "bridge") ?? [];
  return useCatalog(
    {
      section: "forwards",
      title: "Forwards",
      noun: "forward",
      source: sources.forwards,
      segments: forwardSegments,
      name: (f) => f.listen_address,
      columns: [
        { name: "Network", value: (f) => f.network, cell: (f) => link(pageURL("networks", f.network), f.network) },
        { name: "Ports", kind: "text", value: (f) => portTexts(f).join(" "), cell: portLines },
        { name: "Default target", value: (f) => targetText(f, f.config.target_address ?? "") },
        isClustered() && {
          name: "Member",
          value: (f) => f.location || f.announced_by || "",
          cell: (f) => memberLink(f.location || f.announced_by || ""),
        },
        descriptionColumn,
      ],
      details: (f) => [configCard("Configuration", f.config), wide(card("Ports", portTable(f)))],
      showCommand: (f) => incus("", ...forwardWords(f, ["show"])),
      create: (projects) => addForward(bridges, projects),
      buttons: (f) => [actionButton(addPort(f), { text: "Add a port" }), actionButton(deleteForward(f))],
    },
    segments,
  );
}
