// One container: its actions and its tabs.

import { move, remove, restart, start, stop } from "../../actions/containers.js";
import { clone } from "../../actions/naming.js";
import { update } from "../../actions/update.js";
import { path } from "../../core/api.js";
import { needsMember } from "../../core/cluster.js";
import { asksForReplica, containerKey, containerPage, containerURL, isApplication } from "../../core/containers.js";
import { qualified } from "../../core/format.js";
import { html } from "../../core/html.js";
import { isOfContainer } from "../../core/inventory.js";
import { optionalSource, urlSource, useOptional, useResource } from "../../core/resource.js";
import { navigate, pageURL } from "../../core/router.js";
import * as sources from "../../core/sources.js";
import { useShutdowns } from "../../core/tasks.js";
import { actionButton } from "../../widgets/action.js";
import { badge, heading, link, loaded, notFound, notice, toolbar } from "../../widgets/parts.js";
import { statusOf } from "../cells.js";
import { Activity } from "./activity.js";
import { Backups } from "./backups.js";
import { Configuration } from "./configuration.js";
import { Logs } from "./logs.js";
import { NetworkTab } from "./network.js";
import { ReplicaTab } from "./replica.js";
import { Snapshots } from "./snapshots.js";
import { Summary, useSamples } from "./summary.js";
import { TerminalTab } from "./terminal.js";

/** @import {Identity} from "../../core/containers.js" */
/** @import {Content} from "../../core/html.js" */
/** @import {Item} from "../../core/inventory.js" */
/** @import {Resource, Source} from "../../core/resource.js" */
/** @import {BackupStatus, Container, Replica} from "../../core/types.js" */

/** @type {Map<string, {title: string, view: (props: {item: Item, samples: sources.Usage[]}) => Content}>} by the URL's last segment */
const tabs = new Map([
  ["", { title: "Summary", view: Summary }],
  ["terminal", { title: "Terminal", view: TerminalTab }],
  ["logs", { title: "Logs", view: Logs }],
  ["configuration", { title: "Configuration", view: Configuration }],
  ["network", { title: "Network", view: NetworkTab }],
  ["snapshots", { title: "Snapshots", view: Snapshots }],
  ["backups", { title: "Backups", view: Backups }],
  ["replica", { title: "Replica", view: ReplicaTab }],
  ["activity", { title: "Activity", view: Activity }],
]);

/** @type {(c: Identity) => Source<BackupStatus[]>} */
const backupStatuses = (c) => urlSource(path`/1.0/backup-status?project=${c.project}`, 10);

/** @type {(c: Identity) => Resource<Item> & {samples: sources.Usage[]}} */
function useItem(identity) {
  /** @type {Resource<Container>} */
  const { value: container, error } = useResource(urlSource(containerURL(identity), 3));
  const hasReplica = container && asksForReplica(container.expanded_config);
  /** @type {Resource<Replica | null>} */
  const replica = useResource(hasReplica ? optionalSource(containerURL(identity, "/replica"), 2) : null);
  const statuses = useResource(container ? backupStatuses(identity) : null);
  const backup = useOptional(statuses)?.find((status) => isOfContainer(status) && status.name === identity.name);
  const project = useOptional(useResource(sources.projects))?.find((candidate) => candidate.name === identity.project);
  const samples = useSamples(container && !needsMember(container.location) ? identity : null);
  const shutdown = useShutdowns().get(containerKey(identity));
  const usage = samples.at(-1)?.state.status === container?.status ? samples.at(-1) : undefined;
  const origins = { replica: hasReplica ? replica : { value: null }, backup: statuses };
  const known = useOptional(replica) ?? undefined;
  const value = container && { container, origins, usage, replica: known, backup, project, shutdown };
  return { value, error, samples };
}

/** @param {Item} item */
function actions(item) {
  const deletion = { ...remove([item]), onSuccess: () => navigate(pageURL("containers")) };
  const all = [
    start([item]),
    stop([item]),
    restart([item]),
    move([item]),
    clone(item),
    isApplication(item.container) && update(item),
    deletion,
  ];
  return toolbar(all.map((action) => action && actionButton(action)));
}

/** @param {{segments: string[]}} props */
export function ContainerPage({ segments: [project, name = "", current = ""] }) {
  const resource = useItem({ project, name });
  const tab = tabs.get(current);
  if (!tab || !name || [403, 404].includes(resource.error?.status ?? 0)) {
    const restore = html`<p>If it is lost and has a backup, restore it under ${link(pageURL("backups"), "Backups")}.</p>`;
    return [notFound("container", pageURL("containers"), "containers"), resource.error?.status === 404 && restore];
  }

  return loaded(resource, (item) => {
    const c = item.container;
    const remedy = html`<p>${needsMember(c.location)} ${link(pageURL("members", c.location), "Its page")} shows what you can do.</p>`;
    /** @param {string} segment */
    const urlOf = (segment) => containerPage(c, ...(segment ? [segment] : []));
    const links = [...tabs].map(
      ([segment, { title }]) => html`<a href=${urlOf(segment)} aria-current=${segment === current ? "page" : undefined}>${title}</a>`,
    );
    return html`
      ${heading(qualified(c), badge(statusOf(item)), actions(item))}
      ${c.status === "Error" && needsMember(c.location) && notice("bad", remedy)}
      <nav class="tabs" aria-label="Tabs">${links}</nav>
      <${tab.view} item=${item} samples=${resource.samples} />`;
  });
}
