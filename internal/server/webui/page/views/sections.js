// The sections of the page, and the loading of their views. Each module costs a request, so the first view does not wait for the others.

import { html } from "../core/html.js";
import { useLayoutEffect, useState } from "../lib/hooks.js";
import { notice } from "../widgets/parts.js";

/** @import {Content} from "../core/html.js" */

/** @typedef {(props: {segments: string[]}) => Content} View gets the URL's segments after the section's name */
/** @typedef {() => Promise<View>} Loader */

/** @type {Map<string, {title: string, view: Loader, detail?: Loader, parent?: string}>} by the URL's first segment */
export const sections = new Map([
  ["", { title: "Overview", view: async () => (await import("./overview.js")).Overview }],
  [
    "containers",
    {
      title: "Containers",
      view: async () => (await import("./containers.js")).Containers,
      detail: async () => (await import("./container/page.js")).ContainerPage,
    },
  ],
  ["create", { title: "Create a container", view: async () => (await import("./create.js")).Create, parent: "containers" }],
  [
    "members",
    {
      title: "Members",
      view: async () => (await import("./members.js")).Members,
      detail: async () => (await import("./member.js")).MemberPage,
    },
  ],
  ["clients", { title: "Users", view: async () => (await import("./clients.js")).Clients }],
  ["backups", { title: "Backups", view: async () => (await import("./backups.js")).ClusterBackups }],
  ["pools", { title: "Pools", view: async () => (await import("./storage.js")).Pools }],
  ["volumes", { title: "Volumes", view: async () => (await import("./storage.js")).Volumes }],
  ["networks", { title: "Networks", view: async () => (await import("./networks.js")).Networks }],
  ["forwards", { title: "Forwards", view: async () => (await import("./networks.js")).Forwards }],
  ["acls", { title: "ACLs", view: async () => (await import("./acls.js")).ACLs }],
  ["images", { title: "Images", view: async () => (await import("./images.js")).Images }],
  ["profiles", { title: "Profiles", view: async () => (await import("./profiles.js")).Profiles }],
  ["projects", { title: "Projects", view: async () => (await import("./projects.js")).Projects }],
  ["operations", { title: "Operations", view: async () => (await import("./operations.js")).Operations }],
  ["audit", { title: "Audit log", view: async () => (await import("./audit.js")).AuditLog }],
]);

/** Milliseconds until the other views are loaded too. From then on, the navigation works without the server. */
const preloadDelay = 3000;

/** @type {Map<Loader, View>} */
const views = new Map();

const Loading = () => html`<p class="quiet loading">Loading…</p>`;

/** A browser does not request a module again after a failure, so only a reload helps. */
const Unavailable = () => notice("bad", html`<p>This view could not be loaded from the server. Reload the page.</p>`);

/** @param {Loader} loader */
async function load(loader) {
  views.set(loader, await loader().catch(() => Unavailable));
}

/**
 * useView returns a view, or a placeholder until it is loaded.
 * @param {Loader | undefined} loader
 */
export function useView(loader) {
  const [, render] = useState({});
  const view = loader && (views.get(loader) ?? Loading);
  useLayoutEffect(() => {
    if (loader && view === Loading) void load(loader).then(() => render({}));
  }, [loader]);
  return view;
}

export function preloadViews() {
  const loaders = [...sections.values()].flatMap(({ view, detail }) => (detail ? [view, detail] : [view]));
  setTimeout(() => loaders.forEach(load), preloadDelay);
}
