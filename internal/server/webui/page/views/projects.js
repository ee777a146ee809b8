// Projects, with their quotas and restrictions.

import { path } from "../core/api.js";
import { needsAdministrator } from "../core/cluster.js";
import { isTrue } from "../core/containers.js";
import { incus } from "../core/format.js";
import { urlSource, useResource } from "../core/resource.js";
import * as sources from "../core/sources.js";
import { h } from "../lib/preact.js";
import { gauge, inline } from "../widgets/parts.js";
import { descriptionColumn, useCatalog, wide } from "./catalog.js";
import { keysCard, settingsCard } from "./settings.js";

/** @import {Target} from "../actions/configuration.js" */
/** @import {Resource} from "../core/resource.js" */
/** @import {Project} from "../core/types.js" */
/** @import {Column} from "../widgets/table.js" */

/** @type {(p: Project) => Target} */
const projectTarget = (p) => ({
  name: `the project ${p.name}`,
  entity: "project",
  url: path`/1.0/projects/${p.name}`,
  obstacle: needsAdministrator(),
  object: p,
  command: (verbs, ...args) => incus("", "project", ...verbs, p.name, ...args),
});

/** @param {{project: string, resource: string}} props */
function Quota({ project, resource }) {
  /** @type {Resource<{resources: Record<string, {Limit: number, Usage: number}>}>} */
  const state = useResource({ ...urlSource(path`/1.0/projects/${project}/state`, 30), ignoresEvents: true });
  return inline(state, ({ resources }) => {
    const { Limit: limit, Usage: usage } = resources[resource];
    if (limit < 0) return resource === "containers" ? usage : "no limit";
    return ["memory", "disk"].includes(resource) && limit > 0 ? gauge(usage, limit) : `${usage} of ${limit}`;
  });
}

/** @type {(name: string, resource: string) => Column<Project>} */
const quotaColumn = (name, resource) => ({ name, cell: (p) => h(Quota, { project: p.name, resource }) });

const limitKeys = ["limits.containers", "limits.cpu", "limits.memory", "limits.disk", "limits.processes"];
const restrictionKeys = [
  "restricted",
  "restricted.backups",
  "restricted.snapshots",
  "restricted.cluster.target",
  "restricted.containers.nesting",
];

/** @param {Project} p */
const isRestricted = (p) => isTrue(p.config.restricted ?? "");

/** @param {{segments: string[]}} props */
export const Projects = ({ segments }) =>
  useCatalog(
    {
      section: "projects",
      title: "Projects",
      noun: "project",
      source: sources.projects,
      segments: (p) => [p.name],
      name: (p) => p.name,
      columns: [
        quotaColumn("Containers", "containers"),
        quotaColumn("CPUs assigned", "cpu"),
        quotaColumn("Memory assigned", "memory"),
        quotaColumn("Disk assigned", "disk"),
        { name: "Restricted", value: (p) => (isRestricted(p) ? "yes" : "no") },
        descriptionColumn,
      ],
      details: (p) => [
        settingsCard(projectTarget(p), "Limits", limitKeys),
        settingsCard(projectTarget(p), "Restrictions", isRestricted(p) ? restrictionKeys : ["restricted"]),
        wide(keysCard(projectTarget(p))),
      ],
      showCommand: (p) => projectTarget(p).command(["info"]),
      createCommand: "incus project create-team",
    },
    segments,
  );
