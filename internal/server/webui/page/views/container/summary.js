// A container's graphs and its most important facts.

import { addVolume } from "../../actions/volumes.js";
import { get, getText } from "../../core/api.js";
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
import { ago, bytes, counted, date } from "../../core/format.js";
import { html } from "../../core/html.js";
import { concerns, crashCode } from "../../core/inventory.js";
import { useOptional, useResource } from "../../core/resource.js";
import { usageOf } from "../../core/sources.js";
import { actionButton } from "../../widgets/action.js";
import { badge, card, facts, grid, inline, lines, link, loaded, notice, preformatted, toolbar } from "../../widgets/parts.js";
import { memberLink, protectionOf } from "../cells.js";
import { killButton } from "../operations.js";
import { ContainerUsage, liveSeconds } from "../usage.js";
import { controls } from "./logs.js";
import { PublishedAddresses } from "./network.js";

/** @import {Identity} from "../../core/containers.js" */
/** @import {Item} from "../../core/inventory.js" */
/** @import {Source} from "../../core/resource.js" */
/** @import {Usage} from "../../core/sources.js" */
/** @import {Container} from "../../core/types.js" */

/** @type {(c: Identity) => Source<Usage[]>} */
const sampleSource = (c) => ({
  key: `samples of ${containerKey(c)}`,
  seconds: 2,
  ignoresEvents: true,
  async load(previous = []) {
    const sample = usageOf(containerKey(c), await get(containerURL(c, "/state")), previous.at(-1));
    // Samples that are close together, as after an action, would give erratic rates.
    const kept = previous.filter(({ time }) => time > sample.time - 1000 * liveSeconds && time < sample.time - 1000);
    return [...kept, sample];
  },
});

/**
 * useSamples returns the states of a container since its page was opened, for the last minutes.
 * @param {Identity | null} c
 */
export const useSamples = (c) => useOptional(useResource(c && sampleSource(c))) ?? [];

/** @param {{container: Container}} props */
function Crash({ container: c }) {
  const time = c.config["volatile.last_state.exit_time"];
  const url = `${containerURL(c, "/console")}&tail=8`;
  const log = useResource({ key: `${url} at ${time}`, load: () => getText(url), seconds: Infinity });
  return notice(
    "bad",
    html`<p>The application exited ${ago(time)} with code ${crashCode(c)}. Its ${link(containerPage(c, "logs"), "log")} ends with:</p>`,
    loaded(log, (text) => preformatted("End of the log", text.slice(-4000).replace(controls, "").trimEnd() || "The log is empty.")),
  );
}

/** @param {Item} item */
function rootDisk({ container, usage }) {
  const size = Object.values(container.expanded_devices ?? {}).find((device) => device.type === "disk" && device.path === "/")?.size;
  const used = diskUsage(usage?.state);
  return [used >= 0 && `${bytes(used)} used`, size ? `size ${size}` : "no size set"].filter(Boolean).join(", ");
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
function stateFacts(item) {
  const { container: c, usage } = item;
  const state = usage?.state;
  const { health, restarts, last_exit: exit } = state ?? {};
  return facts({
    Addresses: lines(addresses(state)),
    "Published at": html`<${PublishedAddresses} item=${item} />`,
    Member: memberLink(c.location),
    "Down because": state?.outage,
    Health: health && html`${badge(health.status)} ${health.failure}`,
    Restarts: restarts && `${counted(restarts.count, "automatic restart")}: ${restarts.cause}`,
    "Last exit": exit && `code ${exit.code}, ${ago(exit.at)}`,
    Started: state && isRunning(c) && date(state.started_at),
    Processes: state && state.processes > 0 && state.processes,
    "Root disk": rootDisk(item),
    "CPU limit": setting(c, "limits.cpu"),
    "Memory limit": setting(c, "limits.memory"),
  });
}

/** @param {Item} item */
function recordFacts(item) {
  const { container: c, replica, backup, origins } = item;
  const backupText = concerns["no-backup"].problem(item) || (backup?.excluded ? "excluded" : ago(backup?.last_backup_at));
  return facts({
    Description: c.description,
    Type: `${c.ephemeral ? "ephemeral " : ""}${isApplication(c) ? "application" : "system"} container`,
    Image: c.config["image.description"] ?? c.config["volatile.base_image"]?.slice(0, 12),
    Profiles: c.profiles.join(", "),
    Created: date(c.created_at),
    Replica: inline(origins.replica, () =>
      link(containerPage(c, "replica"), replica ? `${protectionOf(replica)}, on ${replica.holder || "no member"}` : "none"),
    ),
    Backup: inline(origins.backup, () => backup && link(containerPage(c, "backups"), backupText)),
  });
}

/** @param {{item: Item, samples: Usage[]}} props */
export function Summary({ item, samples }) {
  const exposed = exposedVolumes(item.container).join(", ");
  const warning = html`<span>The image keeps data in ${exposed}, which is on the root disk: a rebuild erases it.</span>`;
  const shutdown = isRunning(item.container) && item.shutdown;
  return html`
    ${exposed && notice("doubt", toolbar(warning, actionButton(addVolume(item), { text: "Add a volume" })))}
    ${crashCode(item.container) && html`<${Crash} container=${item.container} />`}
    ${shutdown && notice("doubt", `The shutdown began ${ago(shutdown.created_at)}. `, killButton(shutdown))}
    ${grid(card("State", stateFacts(item)), card("Container", recordFacts(item)))}
    <${ContainerUsage} container=${item.container} samples=${samples} />`;
}
