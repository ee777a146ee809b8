// A container's configuration keys and devices, including those of its profiles.

import { addDevice, addKey, deviceText, editDevice, editKey, removeDevice, unsetKey } from "../../actions/configuration.js";
import { html } from "../../core/html.js";
import { actionButton } from "../../widgets/action.js";
import { card, facts, toolbar } from "../../widgets/parts.js";
import { table } from "../../widgets/table.js";

/** @import {Container} from "../../core/types.js" */

/** @param {string} key */
const isManaged = (key) => /^(volatile|image)\./.test(key);

/** @type {(isOwn: boolean) => string} */
const originText = (isOwn) => (isOwn ? "container" : "profile");

/** @param {Container} c */
function keysCard(c) {
  const config = c.expanded_config ?? {};
  const managed = Object.entries(config).filter(([key]) => isManaged(key));
  return card(
    "Keys",
    toolbar(actionButton(addKey(c), { namesSubject: true })),
    table({
      id: "keys",
      label: "Keys",
      rows: Object.keys(config).filter((key) => !isManaged(key)),
      key: (key) => key,
      sort: "Key",
      pageSize: 50,
      empty: "No key is set.",
      columns: [
        { name: "Key", value: (key) => key },
        { name: "Value", kind: "text", cell: (key) => html`<code>${config[key]}</code>` },
        { name: "Set by", value: (key) => originText(key in c.config) },
        { name: "Actions", kind: "actions", cell: (key) => [actionButton(editKey(c, key)), actionButton(unsetKey(c, key))] },
      ],
    }),
    html`<details><summary>Keys of the image and the daemon</summary>${facts(Object.fromEntries(managed))}</details>`,
  );
}

/** @param {Container} c */
function devicesCard(c) {
  const devices = c.expanded_devices ?? {};
  return card(
    "Devices",
    toolbar(actionButton(addDevice(c), { namesSubject: true })),
    table({
      id: "devices",
      label: "Devices",
      rows: Object.keys(devices),
      key: (name) => name,
      sort: "Name",
      empty: "The container has no devices.",
      columns: [
        { name: "Name", value: (name) => name },
        { name: "Options", kind: "text", cell: (name) => html`<code>${deviceText(devices[name])}</code>` },
        { name: "Set by", value: (name) => originText(Object.hasOwn(c.devices, name)) },
        { name: "Actions", kind: "actions", cell: (name) => [actionButton(editDevice(c, name)), actionButton(removeDevice(c, name))] },
      ],
    }),
  );
}

/** @param {{item: import("../../core/inventory.js").Item}} props */
export const Configuration = ({ item }) => [keysCard(item.container), devicesCard(item.container)];
