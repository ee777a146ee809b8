// A container's published ports and firewall rules.

import { aclNames, addFirewallRule, chooseACLs } from "../../actions/acls.js";
import { containerTarget } from "../../actions/configuration.js";
import { removeDevice } from "../../actions/devices.js";
import { isOverlay, isPublishing, ownsNetworks, portKey, publish, removeDefaultTarget, removePort } from "../../actions/ports.js";
import { isClustered } from "../../core/cluster.js";
import { addresses, containerAt, containerKey, isRunning } from "../../core/containers.js";
import { none } from "../../core/format.js";
import { joined, useResource } from "../../core/resource.js";
import { pageURL } from "../../core/router.js";
import * as sources from "../../core/sources.js";
import { actionButton } from "../../widgets/action.js";
import { badge, card, facts, inline, lines, link, loaded, note, toolbar } from "../../widgets/parts.js";
import { table } from "../../widgets/table.js";
import { ruleTable } from "../acls.js";
import { forwardSegments } from "../networks.js";

/** @import {NIC} from "../../actions/acls.js" */
/** @import {Content} from "../../core/html.js" */
/** @import {Item} from "../../core/inventory.js" */
/** @import {ACL, Container, NetworkForward, Project} from "../../core/types.js" */
/** @import {Action} from "../../widgets/action.js" */

/** @typedef {{from: string, to: string, means: Content, removal: Action}} Publication */

/** @type {(f: NetworkForward, address: string, c: Container) => boolean} also while the container is stopped */
function leadsTo(f, address, c) {
  const url = f.target_instances?.[address];
  return url !== undefined && containerKey(containerAt(url)) === containerKey(c);
}

/** @type {(item: Item, nics: NIC[], forwards: NetworkForward[]) => Publication[]} */
function forwarded({ container: c, usage }, nics, forwards) {
  const assigned = nics.flatMap(({ device }) => ["ipv4.address", "ipv6.address"].map((option) => device[option]?.split("/")[0]));
  const own = new Set([...addresses(usage?.state), ...assigned].filter(Boolean));
  /** @param {NetworkForward} f on an ordinary bridge, a container of another member can have the same address */
  const reaches = (f) =>
    nics.some(({ network }) => network.name === f.network && (isOverlay(network) || !isClustered() || f.location === c.location));
  return forwards.filter(reaches).flatMap((f) => {
    const means = link(pageURL("forwards", ...forwardSegments(f)), "Forward");
    /** @param {string} address */
    const isOwn = (address) => own.has(address) || leadsTo(f, address, c);
    const ports = (f.ports ?? []).filter((port) => isOwn(port.target_address));
    const to = f.ports?.length ? "all other ports" : "all ports";
    const rest = isOwn(f.config.target_address) ? [{ from: f.listen_address, to, means, removal: removeDefaultTarget(f) }] : [];
    return [
      ...ports.map((port) => ({
        from: `${f.listen_address}, port ${portKey(port)}`,
        to: port.target_port || port.listen_port,
        means,
        removal: removePort(f, port),
      })),
      ...rest,
    ];
  });
}

/** @type {(c: Container) => Publication[]} */
function proxied(c) {
  const proxies = Object.entries(c.expanded_devices ?? {}).filter(([, device]) => isPublishing(device));
  return proxies.map(([name, { listen, connect }]) => ({
    from: listen.replace(/^(tcp|udp):(.*):([^:]*)$/, "$2, port $3/$1").replace(/^0\.0\.0\.0/, isClustered() ? c.location : "This server"),
    to: connect.replace(/^(tcp|udp):.*:/, ""),
    means: "Proxy device",
    removal: removeDevice(containerTarget(c), name),
  }));
}

/** @type {(c: Container, networks: NIC["network"][]) => NIC[]} */
const nicsOf = (c, networks) =>
  Object.entries(c.expanded_devices ?? {}).flatMap(([name, device]) => {
    const network = networks.find((n) => n.type === "bridge" && n.name === (device.network ?? device.parent));
    return network ? [{ name, device, network }] : [];
  });

/** @type {(nics: NIC[], projects: Project[]) => boolean} */
const hidesForwards = (nics, projects) => nics.length > 0 && !ownsNetworks(projects);

const hiddenForwards = "Only administrators see whether a forward leads to the container.";

/**
 * PublishedAddresses lists the addresses at which forwards and proxy devices lead to a container.
 * @param {{item: Item}} props
 */
export function PublishedAddresses({ item }) {
  const networks = useResource(sources.networks);
  const nics = nicsOf(item.container, networks.value ?? []);
  const forwards = useResource(nics.length > 0 ? sources.forwards : null);
  const resource = joined({ networks, projects: useResource(sources.projects), forwards: nics.length > 0 ? forwards : { value: [] } });
  return inline(resource, ({ forwards, projects }) => {
    const known = lines([...forwarded(item, nics, forwards), ...proxied(item.container)].map(({ from }) => from));
    return known || (hidesForwards(nics, projects) ? hiddenForwards : none);
  });
}

/** @type {(rows: Publication[], isComplete: boolean) => Content} */
const publicationTable = (rows, isComplete) =>
  table({
    id: "ports",
    label: "Published ports",
    rows,
    key: (row) => row.from,
    empty: isComplete ? "No port is published." : "No proxy device publishes a port.",
    columns: [
      { name: "Public address", value: (row) => row.from },
      { name: "Port in the container", value: (row) => row.to },
      { name: "By", cell: (row) => row.means },
      { name: "Actions", kind: "actions", cell: (row) => actionButton(row.removal) },
    ],
  });

/** @type {(c: Container, nic: NIC, acls: ACL[], projects: Project[]) => Content} */
function firewallCard(c, nic, acls, projects) {
  const own = aclNames(nic.device);
  const shared = aclNames(nic.network.config);
  const applied = acls.filter((acl) => [...own, ...shared].includes(acl.name));
  /** @param {string} direction */
  function fallback(direction) {
    const key = `security.acls.default.${direction}.action`;
    return applied.length > 0 && badge(nic.device[key] ?? nic.network.config[key] ?? "reject");
  }
  const ofNetwork = ownsNetworks(projects)
    ? {
        "ACLs of the network": shared.join(", "),
        "If no incoming rule matches": fallback("ingress"),
        "If no outgoing rule matches": fallback("egress"),
      }
    : { "ACLs of the network": "visible only to administrators" };
  return card(
    `Firewall of ${nic.name}`,
    toolbar(
      actionButton(addFirewallRule(c, nic, acls, projects), { text: "Add a rule" }),
      actionButton(chooseACLs(c, nic, acls), { text: "Choose the ACLs" }),
    ),
    facts({ Network: link(pageURL("networks", nic.network.name), nic.network.name), ACLs: own.join(", ") || "none", ...ofNetwork }),
    applied.length > 0 && ruleTable(`Rules of ${nic.name}`, applied, projects),
  );
}

/** @param {{item: Item}} props */
export function NetworkTab({ item }) {
  const c = item.container;
  const forwards = useResource(sources.forwards);
  const acls = useResource(sources.acls);
  return loaded(joined({ networks: useResource(sources.networks), projects: useResource(sources.projects) }), ({ networks, projects }) => {
    const nics = nicsOf(c, networks);
    const isHidden = hidesForwards(nics, projects);
    return [
      card(
        "Published ports",
        toolbar(actionButton(publish(item, nics[0]?.network, projects), { text: "Publish a port", isPrimary: true })),
        loaded(forwards, (all) => publicationTable([...forwarded(item, nics, all), ...proxied(c)], !isHidden)),
        isHidden && note(hiddenForwards),
        nics.some((nic) => !isOverlay(nic.network)) &&
          !isRunning(c) &&
          note("Forwards to a dynamic address are listed only while the container runs."),
      ),
      loaded(acls, (all) => nics.map((nic) => firewallCard(c, nic, all, projects))),
      nics.length === 0 && card("Firewall", note("Firewall rules need an interface on a managed bridge or an overlay.")),
    ];
  });
}
