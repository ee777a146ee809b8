// Changes of a container's configuration and devices. None overwrites what somebody else has changed since the page showed it.

import { APIError, asAPIError, call, get } from "../core/api.js";
import { needsMember, needsQuorum } from "../core/cluster.js";
import { containerURL } from "../core/containers.js";
import { incus, pairs, qualified } from "../core/format.js";
import { html } from "../core/html.js";
import { choiceField, linesField, parsePairs, textField } from "../widgets/fields.js";

/** @import {Identity} from "../core/containers.js" */
/** @import {Step, Task} from "../core/tasks.js" */
/** @import {Config, Container} from "../core/types.js" */
/** @import {Action} from "../widgets/action.js" */

/** How often an edit is tried while other parts of the object keep changing. */
const attempts = 3;

/**
 * edit reads an object, lets change modify it, and writes it unless it has changed in between.
 * @template T
 * @param {Task} task
 * @param {string} url
 * @param {(current: T) => void} change
 */
export async function edit(task, url, change) {
  for (let attempt = 1; ; attempt++) {
    const { value, headers } = await call("GET", url);
    change(value);
    try {
      return await task.request("PUT", url, value, { "If-Match": headers.get("ETag") ?? "" });
    } catch (error) {
      if (asAPIError(error).status !== 412 || attempt === attempts) throw error;
    }
  }
}

/**
 * requireUnchanged throws unless a value is still the one that the user has seen.
 * @param {string} what
 * @param {string | undefined} seen
 * @param {string | undefined} current
 */
function requireUnchanged(what, seen = "", current = "") {
  if (seen === current) return;
  const change = current ? `set ${what} to "${current}"` : `removed ${what}`;
  throw new APIError(`Somebody else has ${change} meanwhile; nothing was changed`, 412, "close the dialog, and edit the new value");
}

/**
 * requireSame throws if another container has taken the name. An imported container keeps its time of creation, so that is not enough.
 * @param {Container} seen
 * @param {Container} current
 */
function requireSame(seen, current) {
  if (current.created_at === seen.created_at && current.config["volatile.uuid"] === seen.config["volatile.uuid"]) return;
  throw new Error(`${qualified(seen)} is now another container; nothing was changed`);
}

/**
 * reload returns a container's current record. It throws if a dialog that has described the container is no longer true.
 * @param {Container} seen
 */
export async function reload(seen) {
  /** @type {Container} */
  const current = await get(containerURL(seen));
  requireSame(seen, current);
  if (current.ephemeral && !seen.ephemeral) throw new Error(`${qualified(seen)} is now ephemeral; nothing was changed`);
  return current;
}

/** @type {(seen: Container, step: Step) => Step} the step runs only on the container that the user has seen */
export const guarded = (seen, { command, run }) => ({ command, run: (task) => reload(seen).then(() => run(task)) });

/** @type {(device: Config | undefined) => string} */
export const deviceText = (device) =>
  pairs(device ?? {})
    .toSorted()
    .join(" ");

/**
 * setKeys unsets the keys whose value is empty.
 * @param {Container} c
 * @param {Config} changes
 * @returns {Step}
 */
export const setKeys = (c, changes) => ({
  command: incus(c.project, "config", "set", c.name, ...pairs(changes)),
  run: (task) =>
    edit(task, containerURL(c), (/** @type {Container} */ current) => {
      requireSame(c, current);
      for (const [key, value] of Object.entries(changes)) {
        requireUnchanged(key, c.config[key], current.config[key]);
        if (value) current.config = { ...current.config, [key]: value };
        else delete current.config[key];
      }
    }),
});

/**
 * replaceDevice returns the requests of a step. Without a device, it removes the former one.
 * @param {Identity} c
 * @param {string} name
 * @param {Config | undefined} former
 * @param {Config | undefined} device
 * @returns {Step["run"]}
 */
const replaceDevice = (c, name, former, device) => (task) =>
  edit(task, containerURL(c), (/** @type {Container} */ current) => {
    requireUnchanged(`the device ${name}`, deviceText(former), deviceText(current.devices[name]));
    if (device) current.devices = { ...current.devices, [name]: device };
    else delete current.devices[name];
  });

/** @type {(c: Identity, name: string, type: string, options: Config) => Step} */
export const addDeviceStep = (c, name, type, options) => ({
  command: incus(c.project, "config", "device", "add", c.name, name, type, ...pairs(options)),
  run: replaceDevice(c, name, undefined, { ...options, type }),
});

/** @param {Container} c */
export const needsContainer = (c) => needsQuorum() || needsMember(c.location);

/** @type {(c: Container) => Action} */
export const addKey = (c) => ({
  verb: "Add",
  subject: `a key to ${qualified(c)}`,
  obstacle: needsContainer(c),
  body: () => [textField("key", "Key", { required: true, placeholder: "limits.memory" }), linesField("value", "Value", { required: true })],
  steps: ({ key = "", value = "" }) => [setKeys(c, { [key.trim()]: value })],
});

/** @type {(c: Container, key: string) => Action} */
export const editKey = (c, key) => ({
  verb: "Edit",
  subject: key,
  obstacle: needsContainer(c),
  body: () =>
    linesField("value", "Value", {
      defaultValue: c.expanded_config?.[key],
      required: true,
      help: key in c.config ? "" : "The value replaces that of the profile, for this container only.",
    }),
  steps: ({ value = "" }) => [setKeys(c, { [key]: value })],
});

/** @type {(c: Container, key: string) => Action} */
export const unsetKey = (c, key) => ({
  verb: "Unset",
  subject: key,
  obstacle: key in c.config ? needsContainer(c) : "The key comes from a profile.",
  isDestructive: key === "replication.interval",
  body: () => [
    html`<p>The value of a profile, or the default, then applies to ${qualified(c)}.</p>`,
    key === "replication.interval" && html`<p class="bad">Without an interval, the replica is deleted.</p>`,
  ],
  steps: () => [setKeys(c, { [key]: "" })],
});

const optionsHelp = "One KEY=VALUE on each line.";

/** @type {(c: Container) => Action} */
export const addDevice = (c) => ({
  verb: "Add",
  subject: `a device to ${qualified(c)}`,
  obstacle: needsContainer(c),
  body: ({ name = "" }) => [
    textField("name", "Name", { required: true, help: Object.hasOwn(c.devices, name.trim()) ? "The container has such a device." : "" }),
    choiceField("type", "Type", ["disk", "nic", "proxy", "unix-char", "unix-block", "none"]),
    linesField("options", "Options", { help: optionsHelp }),
  ],
  isReady: ({ name = "" }) => !Object.hasOwn(c.devices, name.trim()),
  steps: ({ name = "", type = "", options }) => [guarded(c, addDeviceStep(c, name.trim(), type, parsePairs(options)))],
});

/** @type {(c: Container, name: string) => Action} */
export function editDevice(c, name) {
  const { type, ...shown } = c.expanded_devices?.[name] ?? {};
  const isOwn = Object.hasOwn(c.devices, name);
  const help = isOwn ? optionsHelp : `${optionsHelp} The device replaces that of the profile, for this container only.`;
  return {
    verb: "Edit",
    subject: `the device ${name}`,
    obstacle: needsContainer(c),
    body: () => linesField("options", "Options", { defaultValue: pairs(shown).join("\n"), help }),
    steps({ options }) {
      const wanted = Object.fromEntries(Object.entries(parsePairs(options)).filter(([, value]) => value));
      const keys = [...new Set([...Object.keys(shown), ...Object.keys(wanted)])].filter((key) => shown[key] !== wanted[key]);
      const changes = keys.map((key) => `${key}=${wanted[key] ?? ""}`);
      const command = incus(c.project, "config", "device", isOwn ? "set" : "override", c.name, name, ...changes);
      return keys.length === 0 ? [] : [guarded(c, { command, run: replaceDevice(c, name, c.devices[name], { type, ...wanted }) })];
    },
  };
}

/** @type {(c: Container, name: string) => Action} */
export const removeDevice = (c, name) => ({
  verb: "Remove",
  subject: `the device ${name}`,
  isDestructive: true,
  obstacle: Object.hasOwn(c.devices, name) ? needsContainer(c) : "The device comes from a profile.",
  body: () => html`<p>This removes <code>${deviceText(c.devices[name])}</code> from ${qualified(c)}. A volume keeps its data.</p>
    <p>If a profile has a device with this name, that one applies again.</p>`,
  steps: () => [
    guarded(c, {
      command: incus(c.project, "config", "device", "remove", c.name, name),
      run: replaceDevice(c, name, c.devices[name], undefined),
    }),
  ],
});
