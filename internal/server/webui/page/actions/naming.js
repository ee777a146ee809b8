// Actions that need a new container name: cloning and renaming.

import { path } from "../core/api.js";
import { attachedVolumes, containerPage, containerURL, isActive } from "../core/containers.js";
import { incus, pairs, qualified } from "../core/format.js";
import { html } from "../core/html.js";
import { needsPermission } from "../core/inventory.js";
import { navigate } from "../core/router.js";
import { checkField, choiceField, textField, withoutEmpty } from "../widgets/fields.js";
import { note } from "../widgets/parts.js";
import { guarded, needsContainer } from "./configuration.js";
import { memberField, targetFlag, targetParameter } from "./placement.js";
import { isPublishing } from "./ports.js";

/** @import {Item} from "../core/inventory.js" */
/** @import {Step} from "../core/tasks.js" */
/** @import {Config, Container} from "../core/types.js" */
/** @import {Action} from "../widgets/action.js" */
/** @import {Values} from "../widgets/fields.js" */

/**
 * nameField has no pattern: the daemon's refusal says what is wrong with a name, and the browser's does not.
 * @param {string} [defaultValue]
 */
export const nameField = (defaultValue) =>
  textField("name", "Name", { defaultValue, required: true, help: "Letters, digits and hyphens." });

/** @type {(c: Container, name: string) => Step} */
const renameStep = (c, name) => ({
  command: incus(c.project, "rename", c.name, name, isActive(c) && "--restart"),
  run: (task) => task.request("POST", containerURL(c), { name, restart: isActive(c) }),
});

/** @type {(c: Container) => Action} */
export const rename = (c) => ({
  verb: "Rename",
  subject: qualified(c),
  icon: "edit",
  obstacle: c.status === "Frozen" ? "It is frozen." : needsContainer(c),
  body: () => [
    nameField(c.name),
    isActive(c) && html`<p class="doubt">The container is shut down, and started again under its new name.</p>`,
  ],
  steps(values) {
    const name = values.name?.trim();
    if (!name || name === c.name) return [];
    return [guarded(c, renameStep(c, name))];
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
