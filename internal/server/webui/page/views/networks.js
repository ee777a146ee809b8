// Managed networks and their forwards.

import { isOverlay } from "../actions/create.js";
import { asAPIError, get, path } from "../core/api.js";
import { isClustered } from "../core/cluster.js";
import { incus } from "../core/format.js";
import { pageURL } from "../core/router.js";
import * as sources from "../core/sources.js";
import { badge, card, link } from "../widgets/parts.js";
import { table } from "../widgets/table.js";
import { configCard, descriptionColumn, useCatalog, usersCard, usersColumn, wide } from "./catalog.js";
import { memberLink } from "./cells.js";

/** @import {Source} from "../core/resource.js" */
/** @import {Forward, ForwardPort} from "../core/types.js" */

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

/** @type {Source<(Forward & {network: string})[]>} */
const forwards = {
  key: "forwards",
  seconds: 15,
  async load() {
    const all = [];
    for (const { name, type } of await sources.networks.load(undefined)) {
      if (type !== "bridge") continue;
      /** @type {Forward[]} */
      const listed = await get(path`/1.0/networks/${name}/forwards?recursion=1`).catch((error) => {
        if (asAPIError(error).status !== 403) throw error;
        return []; // a tenant may use a network whose forwards it cannot see
      });
      all.push(...listed.map((forward) => ({ ...forward, network: name })));
    }
    return all;
  },
};

/** @param {ForwardPort} port */
const portKey = (port) => `${port.listen_port}/${port.protocol}`;

/** @param {Forward} forward */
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
      descriptionColumn,
    ],
  });

/** @param {{segments: string[]}} props */
export const Forwards = ({ segments }) =>
  useCatalog(
    {
      section: "forwards",
      title: "Forwards",
      noun: "forward",
      source: forwards,
      segments: (f) => [f.network, f.listen_address, isClustered() ? f.location : ""],
      name: (f) => f.listen_address,
      columns: [
        { name: "Network", value: (f) => f.network, cell: (f) => link(pageURL("networks", f.network), f.network) },
        { name: "Ports", kind: "text", value: (f) => (f.ports ?? []).map(portKey).join(" ") },
        { name: "Default target", value: (f) => f.config.target_address ?? "" },
        isClustered() && {
          name: "Member",
          value: (f) => f.location || f.announced_by || "",
          cell: (f) => memberLink(f.location || f.announced_by || ""),
        },
        descriptionColumn,
      ],
      details: (f) => [configCard("Configuration", f.config), wide(card("Ports", portTable(f)))],
      showCommand: (f) =>
        incus(
          "",
          "network",
          "forward",
          "show",
          f.network,
          f.listen_address,
          ...(isClustered() && f.location ? ["--target", f.location] : []),
        ),
      createCommand: "incus network forward create",
    },
    segments,
  );
