// The steps that create a container from the values of the form.

import { asAPIError, get, path } from "../core/api.js";
import { isClustered } from "../core/cluster.js";
import { containerURL } from "../core/containers.js";
import { incus, pairs } from "../core/format.js";
import { parsePairs } from "../widgets/fields.js";
import { backUpStep, defaultRetention, defaultSchedule } from "./backups.js";
import { addDeviceStep, edit } from "./configuration.js";
import { stateStep } from "./containers.js";
import { imageSource } from "./image_source.js";
import { defaultInterval } from "./replicas.js";

/** @import {Identity} from "../core/containers.js" */
/** @import {Step, Task} from "../core/tasks.js" */
/** @import {Config, Container, Forward, Image, Network} from "../core/types.js" */
/** @import {Values} from "../widgets/fields.js" */

/**
 * A Draft is the form's values, and what follows from them.
 * @typedef {object} Draft
 * @property {Values} values
 * @property {Identity} container
 * @property {Image[]} images those of the project
 * @property {string} pool of the root disk
 * @property {Network} [network] the managed network of the container
 */

/** @param {Network | undefined} network */
export const isOverlay = (network) => network?.config["bridge.mode"] === "overlay";

/** @type {(values: Values) => Config} */
function configOf({ cpus, memory, environment, protect, failover, backup, repository }) {
  const variables = Object.entries(parsePairs(environment)).map(([name, value]) => [`environment.${name}`, value]);
  const all = {
    "limits.cpu": cpus?.trim(),
    "limits.memory": memory?.trim(),
    ...Object.fromEntries(variables),
    "replication.interval": protect && defaultInterval,
    "replication.failover": failover && "auto",
    "backups.repository": backup && repository,
    "backups.schedule": backup && defaultSchedule,
    "backups.keep": backup && defaultRetention,
  };
  return Object.fromEntries(Object.entries(all).flatMap(([key, value]) => (value ? [[key, value]] : [])));
}

/** @type {(draft: Draft) => Step} */
function createStep({ values, container: c, images }) {
  const { pool, network, target } = values;
  const { source, argument, preamble } = imageSource(values, images);
  const config = configOf(values);
  const devices = {
    ...(pool && { root: { type: "disk", path: "/", pool } }),
    ...(network && { eth0: { type: "nic", name: "eth0", network } }),
  };
  const flags = Object.entries({ storage: pool, network, target }).flatMap(([flag, value]) => (value ? [`--${flag}`, value] : []));
  const url = path`/1.0/instances?project=${c.project}` + (target ? path`&target=${target}` : "");
  return {
    command: preamble + incus(c.project, "create", argument || "IMAGE", c.name, ...flags, ...pairs(config).flatMap((pair) => ["-c", pair])),
    run: (task) => task.request("POST", url, { name: c.name, source, config, devices }),
  };
}

/**
 * volumeSteps create the volume on the member that the cluster has chosen for the container.
 * @type {(draft: Draft, directory: string) => Step[]}
 */
function volumeSteps({ container: c, pool }, directory) {
  const name = `${c.name}-data`;
  const target = isClustered() ? ` --target "$(${incus(c.project, "list", `^${c.name}$`, "-c", "L", "-f", "csv")})"` : "";
  /** @param {Task} task */
  async function run(task) {
    /** @type {Container} */
    const { location } = await get(containerURL(c));
    const url = path`/1.0/storage-pools/${pool}/volumes/custom?project=${c.project}` + (isClustered() ? path`&target=${location}` : "");
    await task.request("POST", url, { name });
  }
  return [
    { command: incus(c.project, "storage", "volume", "create", pool, name) + target, run },
    addDeviceStep(c, "data", "disk", { pool, source: name, path: directory }),
  ];
}

/** @type {(c: Identity, network: string, address: string, listenPort: string, port: string) => Step} */
const forwardStep = (c, network, address, listenPort, port) => ({
  command: incus(c.project, "network", "forward", "port", "add", network, address, "tcp", listenPort, c.name, port, "--create"),
  async run(task) {
    const added = { protocol: "tcp", listen_port: listenPort, target_address: c.name, target_port: port, description: "" };
    try {
      await edit(task, path`/1.0/networks/${network}/forwards/${address}?project=${c.project}`, (/** @type {Forward} */ forward) => {
        forward.ports = [...(forward.ports ?? []), added];
      });
    } catch (error) {
      if (asAPIError(error).status !== 404) throw error;
      await task.request("POST", path`/1.0/networks/${network}/forwards?project=${c.project}`, { listen_address: address, ports: [added] });
    }
  },
});

/**
 * publishStep uses a forward on an overlay, because that follows the container to other members.
 * @type {(draft: Draft) => Step}
 */
function publishStep({ values, container: c, network }) {
  const port = values.port?.trim() ?? "";
  const listenPort = values.listenPort?.trim() || port;
  if (network && isOverlay(network)) return forwardStep(c, network.name, values.address?.trim() ?? "", listenPort, port);
  /** @type {Config} */
  const connection = network ? { connect: `tcp:0.0.0.0:${port}`, nat: "true" } : { connect: `tcp:127.0.0.1:${port}` };
  return addDeviceStep(c, `port-${listenPort}`, "proxy", { listen: `tcp:0.0.0.0:${listenPort}`, ...connection });
}

/**
 * createSteps start the container only when it is complete, so that its program never writes data to the wrong disk.
 * @type {(draft: Draft) => Step[]}
 */
export function createSteps(draft) {
  const { directory = "", publish, backup, repository = "" } = draft.values;
  return [
    createStep(draft),
    ...(directory.trim() ? volumeSteps(draft, directory.trim()) : []),
    ...(publish ? [publishStep(draft)] : []),
    stateStep(draft.container, "start"),
    ...(backup ? [backUpStep(draft.container, repository)] : []),
  ];
}
