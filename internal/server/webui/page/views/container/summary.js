// A container's live graphs and its most important facts.

import { get } from "../../core/api.js";
import {
  addresses,
  containerKey,
  containerPage,
  containerURL,
  diskUsage,
  isApplication,
  isRunning,
  setting,
} from "../../core/containers.js";
import { ago, bytes, counted, date, percent } from "../../core/format.js";
import { html } from "../../core/html.js";
import { concerns } from "../../core/inventory.js";
import { useResource } from "../../core/resource.js";
import { usageOf } from "../../core/sources.js";
import { Graph, graphSeconds } from "../../widgets/graph.js";
import { badge, card, facts, grid, lines, link, notice } from "../../widgets/parts.js";
import { memberLink, protectionOf } from "../cells.js";

/** @import {Identity} from "../../core/containers.js" */
/** @import {Item} from "../../core/inventory.js" */
/** @import {Source} from "../../core/resource.js" */
/** @import {Usage} from "../../core/sources.js" */
/** @import {Container, ContainerState} from "../../core/types.js" */

/** @type {(c: Identity) => Source<Usage[]>} */
const sampleSource = (c) => ({
  key: `samples of ${containerKey(c)}`,
  seconds: 2,
  ignoresEvents: true,
  async load(previous = []) {
    const sample = usageOf(containerKey(c), await get(containerURL(c, "/state")), previous.at(-1));
    // Samples that are close together, as after an action, would give erratic rates.
    const kept = previous.filter(({ time }) => time > sample.time - 1000 * graphSeconds && time < sample.time - 1000);
    return [...kept, sample];
  },
});

/**
 * useSamples returns the states of a container since its page was opened, for the last minutes.
 * @param {Identity | null} c
 */
export const useSamples = (c) => useResource(c && sampleSource(c)).value ?? [];

/** @type {(state: ContainerState, counter: "bytes_received" | "bytes_sent") => number} */
const traffic = (state, counter) =>
  Object.values(state.network ?? {})
    .filter((nic) => nic.type !== "loopback")
    .reduce((sum, nic) => sum + nic.counters[counter], 0);

/** @param {Usage[]} samples */
function graphs(samples) {
  const times = samples.map((sample) => sample.time / 1000);
  /** @param {(sample: Usage, previous: Usage) => number} measure */
  const rates = (measure) =>
    samples.map((sample, n) => (samples[n - 1]?.state.started_at === sample.state.started_at ? measure(sample, samples[n - 1]) : null));
  /** @param {"bytes_received" | "bytes_sent"} counter */
  const throughput = (counter) =>
    rates((now, before) => Math.max(0, (1000 * (traffic(now.state, counter) - traffic(before.state, counter))) / (now.time - before.time)));
  const memory = samples.map((sample) => sample.state.memory.usage);
  const network = [times, throughput("bytes_received"), throughput("bytes_sent")];
  return grid(
    html`<${Graph} title="CPU" names=${["One core:"]} data=${[times, rates((sample) => sample.cpu)]} format=${percent} floor=${5} />`,
    html`<${Graph} title="Memory" names=${["Used:"]} data=${[times, memory]} format=${bytes} floor=${2 ** 20} />`,
    html`<${Graph} title="Network" names=${["In:", "Out:"]} data=${network} format=${(/** @type {number} */ n) => `${bytes(n)}/s`} floor=${1024} />`,
  );
}

/**
 * exposedVolumes returns the directories in which the image keeps data, and that are on the root disk.
 * @param {Container} c
 */
function exposedVolumes(c) {
  const disks = Object.values(c.expanded_devices ?? {}).filter((device) => device.type === "disk" && device.path !== "/");
  const mounts = disks.map((device) => `/${device.path}/`.replace(/\/+/g, "/"));
  const declared = (c.config["image.oci.volumes"] ?? "").split(",").filter(Boolean);
  return declared.filter((directory) => !mounts.some((mount) => `${directory.trim()}/`.startsWith(mount)));
}

/** @param {Item} item */
function stateFacts({ container: c, usage }) {
  const state = usage?.state;
  const { health, restarts, last_exit: exit } = state ?? {};
  return facts({
    Addresses: lines(addresses(state)),
    Member: memberLink(c.location),
    Health: health && html`${badge(health.status)} ${health.failure}`,
    Restarts: restarts && `${counted(restarts.count, "automatic restart")}: ${restarts.cause}`,
    "Last exit": exit && `code ${exit.code}, ${ago(exit.at)}`,
    Started: state && isRunning(c) && date(state.started_at),
    Processes: state && state.processes > 0 && state.processes,
    "Root disk": diskUsage(state) >= 0 && bytes(diskUsage(state)),
    Limits: [setting(c, "limits.cpu") && `CPUs: ${setting(c, "limits.cpu")}`, setting(c, "limits.memory")].filter(Boolean).join(", "),
  });
}

/** @param {Item} item */
function recordFacts(item) {
  const { container: c, replica, backup } = item;
  const backupText = concerns["no-backup"].problem(item) || (backup?.excluded ? "excluded" : ago(backup?.last_backup_at));
  return facts({
    Description: c.description,
    Type: `${c.ephemeral ? "ephemeral " : ""}${isApplication(c) ? "application" : "system"} container`,
    Image: c.config["image.description"] ?? c.config["volatile.base_image"]?.slice(0, 12),
    Profiles: c.profiles.join(", "),
    Created: date(c.created_at),
    Replica: link(containerPage(c, "replica"), replica ? `${protectionOf(replica)}, on ${replica.holder || "no member"}` : "none"),
    Backup: backup && link(containerPage(c, "backups"), backupText),
  });
}

/** @param {{item: Item, samples: Usage[]}} props */
export function Summary({ item, samples }) {
  const exposed = exposedVolumes(item.container).join(", ");
  const warning = `The image keeps data in ${exposed}, which is on the root disk: a rebuild erases it. Stop the container, and attach a volume there.`;
  return html`
    ${exposed && notice("doubt", warning)}
    ${isRunning(item.container) && graphs(samples)}
    ${grid(card("State", stateFacts(item)), card("Container", recordFacts(item)))}`;
}
