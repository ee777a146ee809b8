// Actions on the snapshots of containers.

import { path } from "../core/api.js";
import { attachedVolumes, containerURL, isRunning } from "../core/containers.js";
import { date, incus, qualified } from "../core/format.js";
import { html } from "../core/html.js";
import { needsPermission } from "../core/inventory.js";
import { checkField, textField } from "../widgets/fields.js";
import { needsContainer } from "./configuration.js";
import { forEach } from "./containers.js";

/** @import {Item} from "../core/inventory.js" */
/** @import {Container, Snapshot} from "../core/types.js" */
/** @import {Action} from "../widgets/action.js" */

/** @param {Item[]} items */
export const snapshot = (items) =>
  forEach(items, {
    verb: "Snapshot",
    obstacle: ({ container, project }) => needsPermission(project, "restricted.snapshots") || needsContainer(container),
    body: (able) => [
      html`<p>A snapshot has the root disk and the configuration. It is on the same disk as its container, so it is no backup.</p>`,
      textField("name", "Name", { placeholder: "Automatic" }),
      able.some((item) => attachedVolumes(item.container).length > 0) &&
        checkField("volumes", "Include the attached volumes", { defaultChecked: true }),
    ],
    step({ container: c }, { name = "", volumes }) {
      const withVolumes = Boolean(volumes) && attachedVolumes(c).length > 0;
      return {
        command: incus(c.project, "snapshot", "create", c.name, name.trim(), withVolumes && "--with-volumes"),
        run: (task) => task.request("POST", containerURL(c, withVolumes ? "/snapshots-with-volumes" : "/snapshots"), { name: name.trim() }),
      };
    },
  });

/** @type {(owner: {volumes?: {pool: string, name: string}[]}) => string} */
export const volumeNames = ({ volumes = [] }) => volumes.map((volume) => `${volume.pool}/${volume.name}`).join(", ");

/**
 * replacement says what a restore replaces.
 * @param {Container} c
 * @param {{created_at: string, volumes?: {pool: string, name: string}[]}} version a snapshot or a backup
 */
export const replacement = (c, version) =>
  html`<p>This replaces the root disk and the configuration of ${qualified(c)}${volumeNames(version) && `, and the volumes ${volumeNames(version)}`}.
    ${" "}<strong>All changes since ${date(version.created_at)} are lost.</strong>${isRunning(c) && " The container is killed, and started again."}</p>`;

/** @type {(c: Container, s: Snapshot) => Action} */
export const restoreSnapshot = (c, s) => ({
  verb: "Restore",
  subject: `the snapshot ${s.name}`,
  isDestructive: true,
  obstacle: needsContainer(c),
  body: () => replacement(c, s),
  steps: () => [
    {
      command: incus(c.project, "snapshot", "restore", c.name, s.name),
      run: (task) => task.request("PUT", containerURL(c), { restore: s.name }),
    },
  ],
});

/** @type {(c: Container, s: Snapshot) => Action} */
export const deleteSnapshot = (c, s) => ({
  verb: "Delete",
  subject: `the snapshot ${s.name}`,
  isDestructive: true,
  obstacle: needsContainer(c),
  body: () =>
    html`<p>This deletes the snapshot ${s.name} of ${qualified(c)}, from ${date(s.created_at)}${volumeNames(s) && `, and those of ${volumeNames(s)}`}.</p>`,
  steps: () => [
    {
      command: incus(c.project, "snapshot", "delete", c.name, s.name),
      run: (task) => task.request("DELETE", containerURL(c, path`/snapshots/${s.name}`)),
    },
  ],
});
