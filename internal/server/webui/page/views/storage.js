// Storage pools and custom volumes.

import { get, path } from "../core/api.js";
import { cluster, isClustered, isDown, isWitness } from "../core/cluster.js";
import { date, incus, qualified } from "../core/format.js";
import { html } from "../core/html.js";
import { urlSource, useResource } from "../core/resource.js";
import { pageURL } from "../core/router.js";
import * as sources from "../core/sources.js";
import { badge, card, gauge, link } from "../widgets/parts.js";
import { table } from "../widgets/table.js";
import { configCard, descriptionColumn, useCatalog, usersCard, usersColumn } from "./catalog.js";
import { memberLink } from "./cells.js";

/** @import {Source} from "../core/resource.js" */
/** @import {Pool, Volume} from "../core/types.js" */

/** @param {{pool: string, member?: string}} props */
function Space({ pool, member }) {
  /** @type {Source<{space: {used?: number, total: number}}>} */
  const source = urlSource(path`/1.0/storage-pools/${pool}/resources` + (member ? path`?target=${member}` : ""), 30);
  const { value, error } = useResource({ ...source, ignoresEvents: true });
  return error ? error.message : value && gauge(value.space.used ?? 0, value.space.total);
}

/** @param {Pool} pool */
function spaceCard(pool) {
  if (!isClustered()) return card("Space", html`<${Space} pool=${pool.name} />`);
  return card(
    "Space",
    table({
      id: "space",
      label: "Space",
      rows: cluster.value.members.filter((m) => !isWitness(m)),
      key: (m) => m.server_name,
      sort: "Member",
      pageSize: 10,
      empty: "",
      columns: [
        { name: "Member", value: (m) => m.server_name, cell: (m) => memberLink(m.server_name) },
        { name: "Used", cell: (m) => (isDown(m) ? "not responding" : html`<${Space} pool=${pool.name} member=${m.server_name} />`) },
      ],
    }),
  );
}

/** @param {{segments: string[]}} props */
export const Pools = ({ segments }) =>
  useCatalog(
    {
      section: "pools",
      title: "Pools",
      noun: "pool",
      source: sources.pools,
      segments: (pool) => [pool.name],
      name: (pool) => pool.name,
      columns: [
        { name: "Driver", value: (pool) => pool.driver },
        { name: "Status", value: (pool) => pool.status, cell: (pool) => [badge(pool.status), pool.message && ` ${pool.message}`] },
        usersColumn,
        descriptionColumn,
      ],
      details: (pool) => [spaceCard(pool), configCard("Configuration", pool.config), usersCard(pool)],
      showCommand: (pool) => incus("", "storage", "show", pool.name),
      createCommand: "incus storage create",
    },
    segments,
  );

/** @type {Source<Volume[]>} */
const volumes = {
  key: "volumes",
  seconds: 10,
  async load() {
    /** @type {string[]} */
    const urls = await get("/1.0/storage-pools");
    const all = [];
    for (const url of urls) {
      /** @type {Volume[]} */
      const listed = await get(`${url}/volumes/custom${sources.everywhere}`);
      const pool = decodeURIComponent(url.split("/").at(-1) ?? "");
      all.push(...listed.filter((volume) => !volume.name.includes("/")).map((volume) => ({ ...volume, pool })));
    }
    return all;
  },
};

/** @param {{segments: string[]}} props */
export const Volumes = ({ segments }) =>
  useCatalog(
    {
      section: "volumes",
      title: "Volumes",
      noun: "custom volume",
      source: volumes,
      segments: (v) => [v.project, v.pool, v.name, isClustered() ? v.location : ""],
      name: qualified,
      columns: [
        { name: "Pool", value: (v) => v.pool, cell: (v) => link(pageURL("pools", v.pool), v.pool) },
        isClustered() && { name: "Member", value: (v) => v.location, cell: (v) => memberLink(v.location) },
        { name: "Size limit", value: (v) => v.config.size ?? "" },
        { name: "Created", value: (v) => Date.parse(v.created_at), cell: (v) => date(v.created_at) },
        usersColumn,
        descriptionColumn,
      ],
      details: (v) => [configCard("Configuration", v.config), usersCard(v)],
      showCommand: (v) => incus(v.project, "storage", "volume", "show", v.pool, v.name, ...(isClustered() ? ["--target", v.location] : [])),
      createCommand: "incus storage volume create",
    },
    segments,
  );
