// The list and the detail view of a kind of object.

import { html } from "../core/html.js";
import { joined, useResource } from "../core/resource.js";
import { pageURL } from "../core/router.js";
import * as sources from "../core/sources.js";
import { actionButton, commandBox } from "../widgets/action.js";
import { card, facts, grid, heading, link, loaded, note, notFound, toolbar } from "../widgets/parts.js";
import { filterField, table } from "../widgets/table.js";
import { containerLink } from "./cells.js";

/** @import {Content} from "../core/html.js" */
/** @import {Config, Project} from "../core/types.js" */
/** @import {Action} from "../widgets/action.js" */

/**
 * @template T
 * @typedef {object} Catalog
 * @property {string} section the first segment of its URLs
 * @property {string} title
 * @property {string} noun
 * @property {import("../core/resource.js").Source<T[]>} source
 * @property {(object: T) => string[]} segments identify an object in its URL
 * @property {(object: T) => string} name
 * @property {(import("../widgets/table.js").Column<T> | false)[]} columns those after the name; the detail view shows them too
 * @property {(object: T, projects: Project[]) => Content} details cards
 * @property {(object: T) => string} showCommand
 * @property {string} [createCommand] for the objects that the page cannot create
 * @property {(projects: Project[]) => Action} [create] gets the projects of the client
 * @property {(object: T, projects: Project[]) => Content} [buttons] for its row and its detail view
 */

/**
 * useCatalog returns the list or, with segments, one object.
 * @template T
 * @param {Catalog<T>} catalog
 * @param {string[]} segments
 * @returns {Content}
 */
export function useCatalog(catalog, segments) {
  const { section, title, name, columns, create, createCommand, buttons } = catalog;
  const resource = joined({ objects: useResource(catalog.source), projects: useResource(sources.projects) });
  const { objects = [], projects = [] } = resource.value ?? {};
  /** @param {T} object */
  const urlOf = (object) => pageURL(section, ...catalog.segments(object).filter(Boolean));

  const list = () =>
    table({
      label: title,
      rows: objects,
      key: urlOf,
      sort: "Name",
      empty: `There is no ${catalog.noun}.`,
      columns: [
        { name: "Name", value: name, cell: (object) => link(urlOf(object), name(object)) },
        ...columns,
        buttons !== undefined && { name: "Actions", kind: "actions", cell: (object) => buttons(object, projects) },
      ],
    });
  if (segments.length === 0) {
    const filter = objects.length > 0 && filterField(`Filter the ${title}`);
    const button = create && resource.value && actionButton(create(projects), { namesSubject: true, isPrimary: true });
    const hint = createCommand && note(html`An administrator adds a ${catalog.noun} with <code>${createCommand}</code>.`);
    return html`${heading(title, toolbar(filter, button))}${card("", loaded(resource, list), hint)}`;
  }

  return loaded(resource, () => {
    const object = objects.find((candidate) => urlOf(candidate) === pageURL(section, ...segments));
    if (!object) return notFound(catalog.noun, pageURL(section), "list");
    const properties = columns.flatMap((column) => (column ? [[column.name, (column.cell ?? column.value)?.(object)]] : []));
    const summary = card("Summary", facts(Object.fromEntries(properties)), commandBox([catalog.showCommand(object)]));
    return [heading(name(object), toolbar(buttons?.(object, projects))), grid(summary, catalog.details(object, projects))];
  });
}

/** @type {(title: string, config: Config | null) => Content} */
export const configCard = (title, config) =>
  card(title, Object.keys(config ?? {}).length > 0 ? facts(config ?? {}) : note("No key is set."));

/** @param {string} url a path and query of the API */
function user(url) {
  const { pathname, searchParams } = new URL(url, location.origin);
  const [kind, ...names] = pathname.split("/").slice(2).map(decodeURIComponent);
  const project = searchParams.get("project") ?? "default";
  if (kind === "instances") return containerLink({ project, name: names[0] }, ...(names.length > 1 ? ["snapshots"] : []));
  return `${[kind, ...names].join("/")}${project === "default" ? "" : ` in ${project}`}`;
}

/** @param {{used_by: string[] | null}} object */
export const usersCard = (object) =>
  card(
    "Used by",
    table({
      id: "users",
      label: "Used by",
      rows: object.used_by ?? [],
      key: (url) => url,
      sort: "Object",
      pageSize: 10,
      empty: "Nothing uses it.",
      columns: [{ name: "Object", value: (url) => url, cell: user }],
    }),
  );

/** @type {import("../widgets/table.js").Column<{used_by: string[] | null}>} */
export const usersColumn = { name: "Used by", kind: "number", value: (object) => object.used_by?.length ?? 0 };

/** @type {import("../widgets/table.js").Column<{description: string}>} */
export const descriptionColumn = { name: "Description", kind: "text", value: (object) => object.description };

/** @type {(...content: Content[]) => Content} a card across the whole grid */
export const wide = (...content) => html`<div class="wide">${content}</div>`;
