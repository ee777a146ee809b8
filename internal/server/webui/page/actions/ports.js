// Actions that publish the ports of containers, by network forwards and proxy devices.

import { asAPIError, path } from "../core/api.js";
import { isAdministrator, isClustered, needsQuorum, targets } from "../core/cluster.js";
import { incus, pairs, qualified } from "../core/format.js";
import { html } from "../core/html.js";
import { needsPermission } from "../core/inventory.js";
import * as sources from "../core/sources.js";
import { choiceField, fieldRow, suggestions, textField } from "../widgets/fields.js";
import { note, notice } from "../widgets/parts.js";
import { withSource } from "../widgets/with_source.js";
import { deletion, edit, guarded, needsContainer, requireUnchanged } from "./configuration.js";
import { addDeviceStep } from "./devices.js";
import { targetFlag, targetParameter } from "./placement.js";

/** @import {Identity} from "../core/containers.js" */
/** @import {Content} from "../core/html.js" */
/** @import {Item} from "../core/inventory.js" */
/** @import {Step} from "../core/tasks.js" */
/** @import {Config, Container, Forward, ForwardPort, Network, NetworkForward, Project} from "../core/types.js" */
/** @import {Action} from "../widgets/action.js" */
/** @import {Values} from "../widgets/fields.js" */
/** @import {Part} from "./create.js" */

/** @typedef {Pick<NetworkForward, "network" | "listen_address" | "location">} ForwardIdentity */

/** @param {Network | undefined} network */
export const isOverlay = (network) => network?.config["bridge.mode"] === "overlay";

/** @param {Config} device */
export const isPublishing = (device) => device.type === "proxy" && (device.bind ?? "host") === "host";

/** @param {ForwardPort} port */
export const portKey = (port) => `${port.listen_port}/${port.protocol}`;

/** @param {Project[]} projects those of the client; networks, with their forwards and ACLs, belong to the default project */
export const ownsNetworks = (projects) => isAdministrator() || projects.some(({ name }) => name === "default");

/** @param {Project[]} projects */
export const needsNetworkAccess = (projects) =>
  ownsNetworks(projects) ? needsQuorum() : "Ask an administrator to change forwards and ACLs.";

/** @type {(f: ForwardIdentity, project?: string) => string} */
const forwardURL = (f, project = "default") =>
  path`/1.0/networks/${f.network}/forwards/${f.listen_address}?project=${project}` + targetParameter(f.location);

/** @type {(f: ForwardIdentity, verbs: string[], ...args: string[]) => string[]} */
export const forwardWords = (f, verbs, ...args) => [
  "network",
  "forward",
  ...verbs,
  f.network,
  f.listen_address,
  ...args,
  ...targetFlag(f.location),
];

/** @type {(typed: string) => string} the API accepts no spaces */
const portList = (typed) => (typed.replace(/\s*-\s*/g, "-").match(/[^\s,]+/g) ?? []).join(",");

/** @param {Values} values */
const portsOf = ({ protocol = "tcp", port = "", listenPort = "" }) => ({
  protocol,
  port: portList(port),
  listenPort: portList(listenPort) || portList(port),
});

/** @type {(f: ForwardIdentity, to: Identity, values: Values) => Step} creates the forward if necessary; the name may be an address */
function forwardStep(f, to, values) {
  const { protocol, port, listenPort } = portsOf(values);
  const added = { protocol, listen_port: listenPort, target_address: to.name, target_port: port, description: "" };
  return {
    command: incus(to.project, ...forwardWords(f, ["port", "add"], protocol, listenPort, to.name, port, "--create")),
    async run(task) {
      try {
        await edit(task, forwardURL(f, to.project), (/** @type {Forward} */ forward) => {
          forward.ports = [...(forward.ports ?? []), added];
        });
      } catch (error) {
        if (asAPIError(error).status !== 404) throw error;
        const url = path`/1.0/networks/${f.network}/forwards?project=${to.project}` + targetParameter(f.location);
        await task.request("POST", url, { listen_address: f.listen_address, ports: [added] });
      }
    },
  };
}

const portFormat = { pattern: "\\s*\\d+((\\s*[,\\-]\\s*|\\s+)\\d+)*\\s*", title: "Numbers and ranges, such as 80, 443, 8000-8010" };

/** @param {Values} values */
const portFields = ({ port }) =>
  fieldRow(
    textField("port", "Port in the container", { ...portFormat, required: true, placeholder: "80" }),
    textField("listenPort", "Public port", { ...portFormat, placeholder: port || "80" }),
    choiceField("protocol", "Protocol", [
      ["tcp", "TCP"],
      ["udp", "UDP"],
    ]),
  );

/** @param {Network | undefined} network */
const addressField = (network) =>
  textField("address", "Public address", {
    required: true,
    help: isOverlay(network) ? "An unused address on the members' LAN, or that of a forward." : "An address of the container's host.",
  });

/** @type {(network: Network | undefined, project: Project | undefined, projects: Project[]) => string} */
export const publishObstacle = (network, project, projects) =>
  isOverlay(network) ? needsNetworkAccess(projects) : needsPermission(project, "restricted.devices.proxy");

/** @type {(network: Network | undefined, values: Values) => Content} */
export const publishFields = (network, values) => [
  portFields(values),
  isOverlay(network)
    ? addressField(network)
    : note("It opens on the container's member. On an overlay network, the address would follow the container."),
];

/** @type {(network: Network | undefined, values: Values) => Config} the options of the proxy device for a port */
function proxyOptions(network, values) {
  const { protocol, port, listenPort } = portsOf(values);
  const listen = `${protocol}:0.0.0.0:${listenPort}`;
  if (network?.type === "bridge") return { listen, connect: `${protocol}:0.0.0.0:${port}`, nat: "true" };
  return { listen, connect: `${protocol}:127.0.0.1:${port}` };
}

/**
 * publishStep uses a forward on an overlay, because that follows the container to other members.
 * @type {(c: Identity, network: Network | undefined, values: Values) => Step}
 */
export const publishStep = (c, network, values) =>
  network && isOverlay(network)
    ? forwardStep({ network: network.name, listen_address: values.address?.trim() ?? "", location: "" }, c, values)
    : addDeviceStep(c, proxyName(values), "proxy", proxyOptions(network, values));

/** @type {(network: Network | undefined, values: Values) => Part} is publishStep for the request that creates the container */
export function portPart(network, values) {
  if (!network || !isOverlay(network)) {
    const name = proxyName(values);
    const device = { type: "proxy", ...proxyOptions(network, values) };
    const flags = pairs(device).flatMap((pair) => ["-d", `${name},${pair}`]);
    return { flags, devices: { [name]: device }, body: { checked_proxies: [name] } };
  }
  const { protocol, port, listenPort } = portsOf(values);
  const address = values.address?.trim() ?? "";
  const host = address.includes(":") ? `[${address}]` : address;
  const targetPorts = port.split(",");
  const forwarded = { network: network.name, listen_address: address, protocol, listen_port: listenPort, target_port: port };
  return {
    flags: listenPort.split(",").flatMap((listen, n) => ["--publish", `${host}:${listen}:${targetPorts[n] ?? port}/${protocol}`]),
    body: { forwarded_ports: [forwarded] },
  };
}

/** @param {Values} values */
const proxyName = (values) => `port-${portsOf(values).listenPort.replaceAll(",", "_")}${values.protocol === "udp" ? "-udp" : ""}`;

/** @type {(item: Item, network: Network | undefined, projects: Project[]) => Action} */
export function publish({ container: c, project }, network, projects) {
  /** @param {Values} values */
  const isTaken = (values) => !isOverlay(network) && Object.hasOwn(c.devices, proxyName(values));
  return {
    verb: "Publish",
    subject: `a port of ${qualified(c)}`,
    icon: "forward",
    obstacle: needsContainer(c) || publishObstacle(network, project, projects),
    body: (values) => [
      publishFields(network, values),
      isTaken(values) && notice("doubt", `The device ${proxyName(values)} exists already.`),
    ],
    isReady: (values) => !isTaken(values),
    steps: (values) => [guarded(c, publishStep(c, network, values))],
  };
}

/** @param {string | undefined} network */
function destinationField(network) {
  /** @param {Container} c */
  const isAttached = (c) => Object.values(c.expanded_devices ?? {}).some((device) => (device.network ?? device.parent) === network);
  return [
    textField("to", "Container, or its address", { required: true, list: "attached" }),
    withSource(sources.containers, (all) =>
      suggestions(
        "attached",
        all.filter(isAttached).map((c) => [qualified(c), c.description]),
      ),
    ),
  ];
}

/** @type {(values: Values) => Identity} */
function destinationOf({ to = "" }) {
  const [name, project = "default"] = to.trim().split("/").reverse();
  return { project, name };
}

/** @type {(bridges: Network[], projects: Project[]) => Action} */
export const addForward = (bridges, projects) => ({
  verb: "Add",
  subject: "a forward",
  obstacle: needsNetworkAccess(projects) || (bridges.length > 0 ? "" : "A forward needs a managed bridge or an overlay."),
  body(values) {
    const network = bridges.find(({ name }) => name === values.network);
    const help = "That of the container. Only on an overlay does a forward follow a container to another member.";
    return [
      choiceField(
        "network",
        "Network",
        bridges.map(({ name }) => name),
      ),
      isClustered() && !isOverlay(network) && choiceField("target", "Member", targets(), { help }),
      addressField(network),
      destinationField(values.network),
      portFields(values),
    ];
  },
  steps: ({ network = "", address = "", target = "", ...values }) => [
    forwardStep({ network, listen_address: address.trim(), location: target }, destinationOf(values), values),
  ],
});

/** @type {(f: NetworkForward) => Action} */
export const addPort = (f) => ({
  verb: "Add",
  subject: `a port to ${f.listen_address}`,
  obstacle: needsQuorum(),
  body: (values) => [destinationField(f.network), portFields(values)],
  steps: (values) => [forwardStep(f, destinationOf(values), values)],
});

/** @type {(f: NetworkForward, port: ForwardPort) => Action} */
export const removePort = (f, port) => ({
  verb: "Remove",
  subject: `the port ${portKey(port)} of ${f.listen_address}`,
  icon: "delete",
  isDestructive: true,
  obstacle: needsQuorum(),
  body: () => html`<p>This ends the forwarding of the port to ${port.target_address}.</p>`,
  steps: () => [
    {
      command: incus("", ...forwardWords(f, ["port", "remove"], port.protocol, port.listen_port)),
      run: (task) =>
        edit(task, forwardURL(f), (/** @type {Forward} */ current) => {
          const found = current.ports?.find((other) => portKey(other) === portKey(port));
          requireUnchanged(`the port ${portKey(port)}`, port.target_address, found?.target_address);
          current.ports = (current.ports ?? []).filter((other) => other !== found);
        }),
    },
  ],
});

/** @type {(f: NetworkForward) => Action} */
export const removeDefaultTarget = (f) => ({
  verb: "Remove",
  subject: `the default target of ${f.listen_address}`,
  icon: "delete",
  isDestructive: true,
  obstacle: needsQuorum(),
  body: () => html`<p>This ends the forwarding to ${f.config.target_address} of all ports that have no entry of their own.</p>`,
  steps: () => [
    {
      command: incus("", ...forwardWords(f, ["unset"], "target_address")),
      run: (task) =>
        edit(task, forwardURL(f), (/** @type {Forward} */ current) => {
          requireUnchanged("the default target", f.config.target_address, current.config.target_address);
          delete current.config.target_address;
        }),
    },
  ],
});

/** @param {Pick<Forward, "config"> & Partial<Pick<Forward, "ports">>} f */
const targetsOf = ({ ports, config }) =>
  [...(ports ?? []).map((port) => `${portKey(port)} to ${port.target_address}`), config.target_address].filter(Boolean).join(", ");

/** @type {(f: NetworkForward) => Action} */
export const deleteForward = (f) =>
  deletion({
    subject: `the forward ${f.listen_address}`,
    obstacle: needsQuorum(),
    effect: "This ends the forwarding of all ports of the address.",
    url: forwardURL(f),
    verify: (current) => requireUnchanged("its targets", targetsOf(f), targetsOf(current)),
    command: incus("", ...forwardWords(f, ["delete"])),
    list: "forwards",
  });
