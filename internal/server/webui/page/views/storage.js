// Storage pools and custom volumes.

import { createVolume, deleteVolume, resizeVolume, volumeTarget } from "../actions/volumes.js";
import { path } from "../core/api.js";
import { cluster, isClustered, isDown, isWitness } from "../core/cluster.js";
import { date, incus, qualified } from "../core/format.js";
import { html } from "../core/html.js";
import { valueText } from "../core/keys.js";
import { urlSource, useResource } from "../core/resource.js";
import { pageURL } from "../core/router.js";
import * as sources from "../core/sources.js";
import { actionButton } from "../widgets/action.js";
import { badge, card, gauge, inline, link } from "../widgets/parts.js";
import { table } from "../widgets/table.js";
import { VolumeBackups } from "./backup_history.js";
import { configCard, descriptionColumn, useCatalog, usersCard, usersColumn, wide } from "./catalog.js";
import { memberLink } from "./cells.js";
import { backupPlanCard, keysCard } from "./settings.js";

/** @import {Source} from "../core/resource.js" */
/** @import {Pool} from "../core/types.js" */

/** @param {{pool: string, member?: string}} props */
function Space({ pool, member }) {
  /** @type {Source<{space: {used?: number, total: number}}>} */
  const source = urlSource(path`/1.0/storage-pools/${pool}/resources` + (member ? path`?target=${member}` : ""), 30);
  return inline(useResource({ ...source, ignoresEvents: true }), ({ space }) => gauge(space.used ?? 0, space.total));
}

/**
 * FullestSpace shows the member on which the pool is fullest, because a sum would hide it.
 * @param {{pool: string}} props
 */
function FullestSpace({ pool }) {
  const resource = useResource(isClustered() ? spaces : null);
  if (!isClustered()) return html`<${Space} pool=${pool} />`;
  return inline(resource, ({ all, unknown }) => {
    const measured = all.filter((space) => space.pool === pool);
    const [fullest] = measured.toSorted((a, b) => b.used / b.total - a.used / a.total);
    return [
      fullest && gauge(fullest.used, fullest.total, measured.length > 1 ? `Fullest on ${fullest.member}` : fullest.member),
      unknown.length > 0 && html`<small class="unknown">Unknown on ${unknown.join(", ")}</small>`,
    ];
  });
}

/** @type {Source<{all: {member: string, pool: string, used: number, total: number}[], unknown: string[]}>} */
const spaces = {
  key: "spaces",
  seconds: 60,
  ignoresEvents: true,
  async load() {
    const all = [];
    const unknown = [];
    for (const m of cluster.value.members.filter((m) => !isWitness(m))) {
      const member = m.server_name;
      const state = isDown(m)
        ? undefined
        : await sources
            .memberState(member)
            .load(undefined)
            .catch(() => undefined);
      if (!state) unknown.push(member);
      all.push(...Object.entries(state?.storage_pools ?? {}).map(([pool, { space }]) => ({ member, pool, used: 0, ...space })));
    }
    return { all: all.filter((space) => space.total > 0), unknown };
  },
};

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
        { name: "Space", cell: (pool) => html`<${FullestSpace} pool=${pool.name} />` },
        usersColumn,
        descriptionColumn,
      ],
      details: (pool) => [spaceCard(pool), configCard("Configuration", pool.config), usersCard(pool)],
      showCommand: (pool) => incus("", "storage", "show", pool.name),
      createCommand: "incus storage create",
    },
    segments,
  );

/** @param {{segments: string[]}} props */
export const Volumes = ({ segments }) =>
  useCatalog(
    {
      section: "volumes",
      title: "Volumes",
      noun: "custom volume",
      source: sources.volumes,
      segments: (v) => [v.project, v.pool, v.name, isClustered() ? v.location : ""],
      name: qualified,
      columns: [
        { name: "Pool", value: (v) => v.pool, cell: (v) => link(pageURL("pools", v.pool), v.pool) },
        isClustered() && { name: "Member", value: (v) => v.location, cell: (v) => memberLink(v.location) },
        { name: "Size limit", value: (v) => valueText({ format: "size" }, v.config.size ?? "") },
        { name: "Created", value: (v) => Date.parse(v.created_at), cell: (v) => date(v.created_at) },
        usersColumn,
        descriptionColumn,
      ],
      details: (v, projects) => [
        backupPlanCard(volumeTarget(v), projects),
        usersCard(v),
        html`<${VolumeBackups} volume=${v} projects=${projects} />`,
        wide(keysCard(volumeTarget(v))),
      ],
      showCommand: (v) => volumeTarget(v).command(["show"]),
      create: createVolume,
      buttons: (v) => [actionButton(resizeVolume(v)), actionButton(deleteVolume(v))],
    },
    segments,
  );
