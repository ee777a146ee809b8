// The steps that create a container from the values of the form.

import { get, path } from "../core/api.js";
import { isClustered } from "../core/cluster.js";
import { containerURL } from "../core/containers.js";
import { incus, pairs } from "../core/format.js";
import * as sources from "../core/sources.js";
import { parsePairs, withoutEmpty } from "../widgets/fields.js";
import { backUpStep, defaultRetention, defaultSchedule } from "./backups.js";
import { stateStep } from "./containers.js";
import { addDeviceStep, rootDisk } from "./devices.js";
import { imageSource } from "./image_source.js";
import { targetParameter } from "./placement.js";
import { publishStep } from "./ports.js";
import { defaultInterval } from "./replicas.js";
import { attachable, createVolumeStep, volumeURL } from "./volumes.js";

/** @import {Identity} from "../core/containers.js" */
/** @import {Step} from "../core/tasks.js" */
/** @import {Config, Container, Image, Network, Operation, Project, Volume} from "../core/types.js" */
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

/** @type {(values: Values, defaultRepository: string | undefined) => Config} */
function configOf({ cpus, memory, autostart, environment, protect, failover, backup, repository }, defaultRepository) {
  const needsSchedule = defaultRepository ? undefined : backup;
  const variables = Object.entries(parsePairs(environment)).map(([name, value]) => [`environment.${name}`, value]);
  const all = {
    "limits.cpu": cpus?.trim(),
    "limits.memory": memory?.trim(),
    "boot.autostart": autostart,
    ...Object.fromEntries(variables),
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

/** @type {(draft: Draft, data?: Config) => Step} data is the disk of an existing volume */
function createStep({ values, container: c, images, inherited, defaultRepository }, data) {
  const { pool, network, target, disk, profile, description } = values;
  const [rootName = "root", root] = pool ? ["root", { type: "disk", path: "/", pool }] : rootDisk(inherited);
  const profiles = profile ? ["default", profile] : undefined;
  const { source, argument, preamble } = imageSource(values, images);
  const config = configOf(values, defaultRepository);
  const devices = {
    ...((pool || disk) && { [rootName]: { ...root, ...withoutEmpty({ size: disk }) } }),
    ...(network && { eth0: { type: "nic", name: "eth0", network } }),
    ...(data && { data }),
  };
  const options = withoutEmpty({ storage: pool, network, target, description, device: disk && `${rootName},size=${disk}` });
  const flags = [
    ...Object.entries(options),
    ...(profiles ?? []).map((name) => ["profile", name]),
    ...pairs(data ?? {}).map((pair) => ["device", `data,${pair}`]),
  ].flatMap(([flag, value]) => [`--${flag}`, value]);
  const url = path`/1.0/instances?project=${c.project}` + targetParameter(target);
  return {
    command: preamble + incus(c.project, "create", argument || "IMAGE", c.name, ...flags, ...pairs(config).flatMap((pair) => ["-c", pair])),
    run: (task) => task.request("POST", url, { name: c.name, source, description, profiles, config, devices }),
  };
}

/**
 * withDataVolume creates the container, and then its volume on the member that the cluster has chosen. If the volume fails, it
 * deletes the new container, which would otherwise write its data to the root disk.
 * @type {(draft: Draft, directory: string) => Step}
 */
function withDataVolume(draft, directory) {
  const { values, container: c, pool } = draft;
  const volume = { ...c, pool, name: newVolumeName(draft), location: "" };
  const target = isClustered() ? ` --target "$(${incus(c.project, "list", `^${c.name}$`, "-c", "L", "-f", "csv")})"` : "";
  const creation = createStep(draft);
  const attachment = addDeviceStep(c, "data", "disk", { pool, source: volume.name, path: directory });
  return {
    command: [creation.command, createVolumeStep(volume, values.size).command + target, attachment.command].join("\n"),
    async run(task) {
      const latest = attachable(draft.project, await sources.volumes.load(undefined));
      const [unseen] = values.kept ? [] : keptVolumes({ ...draft, volumes: latest });
      if (unseen) throw new Error(`The unused volume ${unseen.name} may have earlier data. Choose whether to use it, and try again.`);
      await creation.run(task);
      const created = [containerURL(c)];
      try {
        /** @type {Container} */
        const { location } = await get(containerURL(c));
        await createVolumeStep({ ...volume, location }, values.size).run(task);
        created.push(volumeURL({ ...volume, location }));
        await attachment.run(task);
      } catch (error) {
        for (const url of created) {
          await task.request("DELETE", url).catch(() => task.note(`The incomplete ${c.name} or its volume remains.`));
        }
        throw error;
      }
    },
  };
}

/** @type {(draft: Draft, directory: string) => Step} a kept volume decides the container's member */
function withData(draft, directory) {
  const kept = chosenVolume(draft);
  if (!kept) return directory ? withDataVolume(draft, directory) : createStep(draft);
  const values = { ...draft.values, target: isClustered() ? kept.location : "" };
  return createStep({ ...draft, values }, { type: "disk", pool: kept.pool, source: kept.name, path: directory });
}

/** @type {(c: Identity, key: string) => Step} works without cloud-init, which most images lack */
function sshKeyStep(c, key) {
  const command = ["sh", "-ec", 'umask 077; mkdir -p /root/.ssh; printf "\\n%s\\n" "$1" >> /root/.ssh/authorized_keys', "sh", key];
  return {
    command: incus(c.project, "exec", c.name, "--", ...command),
    async run(task) {
      /** @type {Operation} */
      const { metadata } = await task.request("POST", containerURL(c, "/exec"), { command });
      if (metadata?.return !== 0) throw new Error(`The SSH key was not added: the command has exited with ${metadata?.return}`);
    },
  };
}

/**
 * createSteps start the container only when it is complete, so that its program never writes data to the wrong disk.
 * @type {(draft: Draft) => Step[]}
 */
export function createSteps(draft) {
  const { directory = "", sshKey = "", publish, backup, repository = draft.defaultRepository ?? "" } = draft.values;
  return [
    withData(draft, directory.trim()),
    ...(publish ? [publishStep(draft.container, draft.network, draft.values)] : []),
    stateStep(draft.container, "start"),
    ...(sshKey.trim() ? [sshKeyStep(draft.container, sshKey.trim())] : []),
    ...(backup ? [backUpStep(draft.container, repository)] : []),
  ];
}
