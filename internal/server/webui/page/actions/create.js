// The steps that create a container from the values of the form.

import { asAPIError, get, path } from "../core/api.js";
import { isClustered } from "../core/cluster.js";
import { containerURL } from "../core/containers.js";
import { incus, pairs } from "../core/format.js";
import * as sources from "../core/sources.js";
import { parsePairs, withoutEmpty } from "../widgets/fields.js";
import { backUpStep, defaultRetention, defaultSchedule } from "./backups.js";
import { rootDisk } from "./devices.js";
import { imageSource, isApplication } from "./image_source.js";
import { targetParameter } from "./placement.js";
import { portPart } from "./ports.js";
import { defaultInterval } from "./replicas.js";
import { attachable } from "./volumes.js";

/** @import {Identity} from "../core/containers.js" */
/** @import {Step} from "../core/tasks.js" */
/** @import {Config, Image, Network, Project, Volume} from "../core/types.js" */
/** @import {Values} from "../widgets/fields.js" */

/**
 * A Draft is the form's values, and what follows from them.
 * @typedef {object} Draft
 * @property {Values} values
 * @property {Identity} container
 * @property {Project} project
 * @property {Image[]} images those of the project
 * @property {Record<string, Config>} inherited the devices of the profiles
 * @property {string} pool of the root disk
 * @property {Volume[]} volumes those that the project can attach
 * @property {Network} [network] the managed network of the container
 * @property {string} [defaultRepository] its schedule backs up the container, which then needs no keys for that
 */

/**
 * A Part is what a volume or a port adds to the request and to the command.
 * @typedef {{flags?: string[], devices?: Record<string, Config>, body?: object}} Part
 */

/** @type {(environment: string | undefined) => string[]} a key without a value would merely be unset */
const emptyVariables = (environment) => Object.entries(parsePairs(environment)).flatMap(([name, value]) => (value ? [] : [name]));

/** @type {(draft: Draft) => string} */
export function needsValidEnvironment({ values, images }) {
  const unpaired = values.environment?.split("\n").find((line) => line.trim() && !/^\s*[^\s=][^=]*=/.test(line));
  if (unpaired) return `The line "${unpaired.trim()}" of the environment is not NAME=VALUE.`;
  const [empty] = isApplication(values, images) ? [] : emptyVariables(values.environment);
  return empty ? `The variable ${empty} has no value, which only an application supports.` : "";
}

/** @type {(values: Values, defaultRepository: string | undefined) => Config} */
function configOf({ cpus, memory, autostart, environment, protect, failover, backup, repository }, defaultRepository) {
  const needsSchedule = defaultRepository ? undefined : backup;
  const variables = Object.entries(parsePairs(environment)).map(([name, value]) => [`environment.${name}`, value]);
  const all = {
    "limits.cpu": cpus?.trim(),
    "limits.memory": memory?.trim(),
    "boot.autostart": autostart,
    ...Object.fromEntries(variables),
    "oci.empty_variables": emptyVariables(environment).join(","),
    "replication.interval": protect && defaultInterval,
    "replication.failover": failover && "auto",
    "backups.repository": needsSchedule && repository,
    "backups.schedule": needsSchedule && defaultSchedule,
    "backups.keep": needsSchedule && defaultRetention,
  };
  return withoutEmpty(all);
}

/** @param {Volume} v */
export const volumeKey = (v) => `${v.pool}/${v.name}/${v.location}`;

/** @type {(draft: Draft) => Volume[]} the unused volumes that a deleted container of the same name may have left */
export const keptVolumes = ({ container: c, volumes }) => volumes.filter((v) => v.name.startsWith(`${c.name}-`) && !v.used_by?.length);

/** @type {(draft: Draft) => Volume | undefined} the kept volume that the user has chosen */
export const chosenVolume = (draft) => keptVolumes(draft).find((v) => volumeKey(v) === draft.values.kept);

/** @type {(draft: Draft) => string} a name that no volume has on any member */
function newVolumeName({ container: c, volumes }) {
  let name = `${c.name}-data`;
  for (let n = 2; volumes.some((v) => v.name === name); n++) name = `${c.name}-data-${n}`;
  return name;
}

/** @type {(draft: Draft) => Part} the daemon creates a new volume on the member that it chooses for the container */
function volumePart(draft) {
  const directory = draft.values.directory?.trim();
  if (!directory) return {};
  const kept = chosenVolume(draft);
  const { pool, name } = kept ?? { pool: draft.pool, name: newVolumeName(draft) };
  const { size } = draft.values;
  return {
    flags: ["--volume", `${pool}/${name}:${directory}`, ...(size ? ["--volume-size", size] : [])],
    devices: { [name.slice(0, 56)]: { type: "disk", pool, source: name, path: directory } }, // the name that the client gives it
    body: kept ? {} : { new_volumes: [{ pool, name, size }] },
  };
}

/** @type {(draft: Draft) => Promise<void>} throws if a new volume would take the place of a kept one that the form has not offered */
async function requireNoKeptVolume(draft) {
  if (draft.values.kept || !draft.values.directory?.trim()) return;
  const [unseen] = keptVolumes({ ...draft, volumes: attachable(draft.project, await sources.volumes.load(undefined)) });
  if (unseen) throw new Error(`The unused volume ${unseen.name} may have earlier data. Choose whether to use it, and try again.`);
}

const addKeyScript = 'umask 077; mkdir -p /root/.ssh; printf "\\n%s\\n" "$1" >> /root/.ssh/authorized_keys';

/** @type {(draft: Draft) => Step} is one request, which leaves nothing behind unless only the start fails */
function launchStep(draft) {
  const { values, container: c, images, inherited, defaultRepository } = draft;
  const { pool, network, disk, profile, description } = values;
  const kept = chosenVolume(draft);
  const target = kept && isClustered() ? kept.location : values.target;
  const sshKey = values.sshKey?.trim();
  const [rootName = "root", root] = pool ? ["root", { type: "disk", path: "/", pool }] : rootDisk(inherited);
  const profiles = profile ? ["default", profile] : undefined;
  const { source, argument, preamble } = imageSource(values, images);
  const config = configOf(values, defaultRepository);
  const volume = volumePart(draft);
  const port = values.publish ? portPart(draft.network, values) : {};
  const devices = {
    ...((pool || disk) && { [rootName]: { ...root, ...withoutEmpty({ size: disk }) } }),
    ...(network && { eth0: { type: "nic", name: "eth0", network } }),
    ...volume.devices,
    ...port.devices,
  };
  const parts = { ...volume.body, ...port.body, ...(sshKey && { ssh_keys: [sshKey] }) };
  const body = { name: c.name, source, description, profiles, config, devices, start: true, ...parts };

  const options = withoutEmpty({ storage: pool, network, target, description, device: disk && `${rootName},size=${disk}` });
  const flags = [
    ...Object.entries(options).flatMap(([flag, value]) => [`--${flag}`, value]),
    ...(profiles ?? []).flatMap((name) => ["--profile", name]),
    ...(volume.flags ?? []),
    ...(port.flags ?? []),
    ...pairs(config).flatMap((pair) => ["-c", pair]),
  ];
  const addKey = sshKey ? `\n${incus(c.project, "exec", c.name, "--", "sh", "-ec", addKeyScript, "sh", sshKey)}` : "";
  return {
    command: preamble + incus(c.project, "launch", argument || "IMAGE", c.name, ...flags) + addKey,
    async run(task) {
      await requireNoKeptVolume(draft);
      try {
        await task.request("POST", path`/1.0/instances?project=${c.project}` + targetParameter(target), body);
      } catch (error) {
        const wasAccepted = asAPIError(error).status === 0;
        if (wasAccepted && (await get(containerURL(c)).catch(() => null)))
          task.note(`${c.name} exists. Its page has its state and its logs.`);
        throw error;
      }
    },
  };
}

/**
 * createSteps end with the first backup, which is harmless to lose: the container has its schedule by then.
 * @type {(draft: Draft) => Step[]}
 */
export function createSteps(draft) {
  const { backup, repository = draft.defaultRepository ?? "" } = draft.values;
  return [launchStep(draft), ...(backup ? [backUpStep(draft.container, repository)] : [])];
}
