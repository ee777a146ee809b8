// The lists that several views show.

import { asAPIError, get, path } from "./api.js";
import { asksForReplica, containerKey, isMonitored } from "./containers.js";
import { objectsPerPause, urlSource } from "./resource.js";

/** @import {Source} from "./resource.js" */
/** @import {BackupStatus, Container, ContainerState, Diagnosis, Image, Network} from "./types.js" */
/** @import {Operation, Pool, Project, Replica, Repository} from "./types.js" */

export const everywhere = "?recursion=1&all-projects=true";

/** @type {Source<Container[]>} */
export const containers = urlSource(`/1.0/instances${everywhere}`, 5);

/** @type {Source<Replica[]>} */
export const replicas = urlSource(`/1.0/replicas${everywhere}`, 3);

/** @type {Source<BackupStatus[]>} */
export const backupStatuses = urlSource("/1.0/backup-status?all-projects=true", 10);

/** @type {Source<Repository[]>} */
export const repositories = urlSource("/1.0/backup-repositories?recursion=1", 30);

/** @type {Source<Pool[]>} */
export const pools = urlSource("/1.0/storage-pools?recursion=1", 10);

/** @type {Source<Project[]>} */
export const projects = urlSource("/1.0/projects?recursion=1", 60);

/** @type {Source<Image[]>} */
export const images = urlSource(`/1.0/images${everywhere}`, 30);

/** @type {Source<Network[]>} the managed networks */
export const networks = {
  key: "networks",
  seconds: 30,
  async load() {
    /** @type {Network[]} */
    const all = await get(`/1.0/networks${everywhere}`);
    return [...new Map(all.filter((network) => network.managed).map((network) => [network.name, network])).values()];
  },
};

/** @type {Source<import("./types.js").NetworkForward[]>} */
export const forwards = {
  key: "forwards",
  seconds: 15,
  async load() {
    const all = [];
    for (const { name, type } of await networks.load(undefined)) {
      if (type !== "bridge") continue;
      /** @type {import("./types.js").Forward[]} */
      const listed = await get(path`/1.0/networks/${name}/forwards?recursion=1`).catch((error) => {
        if (asAPIError(error).status !== 403) throw error;
        return []; // a tenant may use a network whose forwards it cannot see
      });
      all.push(...listed.map((forward) => ({ ...forward, network: name })));
    }
    return all;
  },
};

/** @type {Source<import("./types.js").Volume[]>} */
export const volumes = {
  key: "volumes",
  seconds: 10,
  async load() {
    /** @type {string[]} */
    const urls = await get("/1.0/storage-pools");
    const all = [];
    for (const url of urls) {
      /** @type {import("./types.js").Volume[]} */
      const listed = await get(`${url}/volumes/custom${everywhere}`);
      const pool = decodeURIComponent(url.split("/").at(-1) ?? "");
      all.push(...listed.filter((volume) => !volume.name.includes("/")).map((volume) => ({ ...volume, pool })));
    }
    return all;
  },
};

/** @type {Source<import("./types.js").ACL[]>} */
export const acls = urlSource(`/1.0/network-acls${everywhere}`, 15);

/** @type {(project: string) => Source<import("./types.js").Profile[]>} */
export const profilesOf = (project) => urlSource(path`/1.0/profiles?recursion=1&project=${project}`, 30);

/** @type {Source<Diagnosis>} */
export const diagnosis = { ...urlSource("/internal/cluster/doctor?standalone=true", 60), ignoresEvents: true };

/** @type {(name: string) => Source<import("./types.js").MemberState>} */
export const memberState = (name) => ({ ...urlSource(path`/1.0/cluster/members/${name}/state`, 10), ignoresEvents: true });

/** @type {(name: string) => Source<{memory: {used: number, total: number}}>} */
export const memberResources = (name) => ({ ...urlSource(path`/1.0/resources?target=${name}`, 30), ignoresEvents: true });

/** @type {Source<Operation[]>} */
export const operations = {
  key: "operations",
  seconds: 2,
  async load() {
    /** @type {Record<string, Operation[]> | null} */
    const byStatus = await get(`/1.0/operations${everywhere}`);
    return Object.values(byStatus ?? {}).flat();
  },
};

/**
 * @typedef {object} Usage
 * @property {string} key
 * @property {ContainerState} state
 * @property {number} time when the state was received, in milliseconds
 * @property {number} cpu percent of one core since the previous sample or, without one, since the container's start
 */

/** @type {(key: string, state: ContainerState, previous: Usage | undefined) => Usage} */
export function usageOf(key, state, previous) {
  const time = Date.now();
  const base = previous?.state.started_at === state.started_at ? previous : undefined;
  const nanoseconds = state.cpu.usage - (base?.state.cpu.usage ?? 0);
  const milliseconds = time - (base?.time ?? Date.parse(state.started_at));
  return { key, state, time, cpu: Math.max(0, nanoseconds / 1e4 / Math.max(1000, milliseconds)) };
}

/** @type {(previous: Usage[], parameters: string) => Promise<Usage[]>} */
async function loadUsages(previous, parameters) {
  /** @type {(Container & {state: ContainerState | null})[]} */
  const list = await get(`/1.0/instances?recursion=2&snapshots=count&all-projects=true${parameters}`);
  const earlier = new Map(previous.map((usage) => [usage.key, usage]));
  return list.flatMap(({ state, ...c }) => (state ? [usageOf(containerKey(c), state, earlier.get(containerKey(c)))] : []));
}

/**
 * usages is separate from containers, because measuring takes the members much longer than listing.
 * @type {Source<Usage[]>}
 */
export const usages = { key: "usages", seconds: 8, load: (previous = []) => loadUsages(previous, "") };

/** Splits a comma-separated list into parts that fit into a filter's value, which may have 512 bytes. */
const filterValues = /[^,].{0,500}(?=,|$)/g;

/**
 * monitoredUsages has the usage of at least those containers that can be unhealthy or restart automatically. It is as recent as
 * usages. The members measure only the containers that a filter names, which saves most of the work in a large cluster.
 * @type {(all: Container[]) => Source<Usage[]>}
 */
export function monitoredUsages(all) {
  const names = all.filter(isMonitored).map((c) => c.name);
  if (all.length <= objectsPerPause || names.length > all.length / 2) return usages;
  return {
    key: "monitored usages",
    seconds: usages.seconds,
    objects: all.length,
    async load(previous = []) {
      const loaded = [];
      for (const value of names.join(",").match(filterValues) ?? []) {
        loaded.push(...(await loadUsages(previous, path`&filter=${`name eq ${value}`}`)));
      }
      return loaded;
    },
  };
}

/**
 * replicasAmong is replicas. While no container asks for a replica, that list is empty, and gets the pause of a list of all containers.
 * @type {(all: Container[]) => Source<Replica[]>}
 */
export const replicasAmong = (all) =>
  all.some((c) => asksForReplica(c.expanded_config)) ? replicas : { ...replicas, objects: all.length };
