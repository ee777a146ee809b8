// Actions that need a new container name: cloning and renaming.

import { APIError, asAPIError, get, path } from "../core/api.js";
import { attachedVolumes, containerPage, containerURL, isActive } from "../core/containers.js";
import { incus, pairs, qualified } from "../core/format.js";
import { html } from "../core/html.js";
import { needsPermission } from "../core/inventory.js";
import { navigate } from "../core/router.js";
import { checkField, choiceField, textField, withoutEmpty } from "../widgets/fields.js";
import { note } from "../widgets/parts.js";
import { guarded, needsContainer } from "./configuration.js";
import { stateStep } from "./containers.js";
import { memberField, targetFlag, targetParameter } from "./placement.js";
import { isPublishing } from "./ports.js";

/** @import {Item} from "../core/inventory.js" */
/** @import {Step} from "../core/tasks.js" */
/** @import {Config, Container} from "../core/types.js" */
/** @import {Action} from "../widgets/action.js" */
/** @import {Values} from "../widgets/fields.js" */

/** @param {string} [defaultValue] */
export const nameField = (defaultValue) =>
  textField("name", "Name", {
    defaultValue,
    required: true,
    pattern: "\\s*(?![0-9]+\\s*$)[A-Za-z0-9]([A-Za-z0-9\\-]{0,61}[A-Za-z0-9])?\\s*",
    help: "Letters, digits and hyphens.",
  });

/**
 * ifNameIsFree guards a step that only prepares the request with the new name, which the server would refuse too late.
 * @type {(c: Container, name: string, step: Step) => Step}
 */
const ifNameIsFree = (c, name, { command, run }) => ({
  command,
  async run(task) {
    const other = await get(containerURL({ ...c, name })).catch((error) => {
      if (asAPIError(error).status !== 404) throw error;
    });
    if (other) throw new APIError(`The name ${name} is already in use`, 409, "choose another name");
    await run(task);
  },
});

/** @param {Container} c */
function renameObstacle(c) {
  if (c.ephemeral && isActive(c)) return "It has to be stopped for that, which deletes an ephemeral container.";
  return c.status === "Frozen" ? "It is frozen." : needsContainer(c);
}

/** @type {(c: Container, name: string) => Step} */
const renameStep = (c, name) => ({
  command: incus(c.project, "rename", c.name, name),
  run: (task) => task.request("POST", containerURL(c), { name }),
});

/**
 * renameRunningStep starts the container under its former name after a failure.
 * @type {(c: Container, name: string) => Step}
 */
function renameRunningStep(c, name) {
  const renamed = { ...c, name };
  const [stop, renaming, start] = [stateStep(c, "stop"), renameStep(c, name), stateStep(renamed, "start")];
  return {
    command: [stop, renaming, start].map(({ command }) => command).join("\n"),
    async run(task) {
      await stop.run(task);
      const rollback = [stateStep(c, "start")];
      try {
        await renaming.run(task);
        rollback.unshift(renameStep(renamed, c.name));
        await start.run(task);
      } catch (error) {
        try {
          for (const step of rollback) await step.run(task);
        } catch (cause) {
          throw new Error(`${asAPIError(error).message}. The container may still be stopped: ${asAPIError(cause).message}`);
        }
        throw error;
      }
    },
  };
}

/** @type {(c: Container) => Action} */
export const rename = (c) => ({
  verb: "Rename",
  subject: qualified(c),
  icon: "edit",
  obstacle: renameObstacle(c),
  body: () => [
    nameField(c.name),
    isActive(c) && html`<p class="doubt">The container is shut down, and started again under its new name.</p>`,
  ],
  steps(values) {
    const name = values.name?.trim();
    if (!name || name === c.name) return [];
    return [guarded(c, isActive(c) ? ifNameIsFree(c, name, renameRunningStep(c, name)) : renameStep(c, name))];
  },
  onSuccess: ({ name = "" }) => navigate(containerPage({ ...c, name: name.trim() }, "configuration")),
});

/** @param {Config} device */
const isVolume = (device) => Boolean(device.type === "disk" && device.pool && device.source);

/** @type {(device: Config, volumes: string | undefined) => Config} the options in which the device of a clone differs */
function cloneOptions(device, volumes) {
  if ((isVolume(device) && volumes === "omit") || isPublishing(device)) return { type: "none" };
  const unique = device.type === "nic" ? ["hwaddr", "host_name", "ipv4.address", "ipv6.address"] : [];
  return Object.fromEntries(unique.filter((option) => device[option] && device[option] !== "none").map((option) => [option, ""]));
}

/** @type {(c: Container, name: string, values: Values) => Step} */
function cloneStep(c, name, { volumes, snapshots, target }) {
  /** @type {Record<string, Config>} */
  const devices = {};
  const flags = [!snapshots && "--instance-only", volumes === "share" && "--share-volumes", ...targetFlag(target)];
  for (const [deviceName, device] of Object.entries(c.expanded_devices ?? {})) {
    const options = cloneOptions(device, volumes);
    if (Object.keys(options).length === 0) continue;
    devices[deviceName] = options.type ? options : withoutEmpty({ ...device, ...options });
    flags.push(...pairs(options).flatMap((pair) => ["-d", `${deviceName},${pair}`]));
  }
  const shared_disks = volumes === "share" ? Object.keys(c.devices ?? {}).filter((disk) => isVolume(c.devices[disk])) : [];
  const source = { type: "copy", source: c.name, instance_only: !snapshots, shared_disks };
  const request = { name, description: c.description, devices, source };
  return {
    command: incus(c.project, "copy", c.name, name, ...flags),
    run: (task) => task.request("POST", path`/1.0/instances?project=${c.project}` + targetParameter(target), request),
  };
}

/** @type {(item: Item) => Action} */
export const clone = ({ container: c, project }) => ({
  verb: "Clone",
  subject: qualified(c),
  icon: "copy",
  obstacle: needsContainer(c),
  body: ({ volumes = "omit" }) => [
    html`<p>The clone is stopped. It has the files and the configuration, but neither static addresses nor published ports.</p>`,
    nameField(`${c.name}-clone`),
    attachedVolumes(c).length > 0 &&
      choiceField("volumes", "Attached volumes", [
        ["copy", "Copy them"],
        ["omit", "Leave them out"],
        ["share", "Share them with the original"],
      ]),
    volumes === "copy" && note("Read-only volumes and those of profiles stay shared. The others are copied with the root disk."),
    volumes === "share" && html`<p class="doubt">Both containers then write to the same files, which damages a database.</p>`,
    volumes !== "share" && memberField(project),
    checkField("snapshots", "Include the snapshots of the root disk", { obstacle: needsPermission(project, "restricted.snapshots") }),
  ],
  steps: (values) => [guarded(c, cloneStep(c, values.name?.trim() ?? "", values))],
  onSuccess: ({ name = "" }) => navigate(containerPage({ ...c, name: name.trim() })),
});
