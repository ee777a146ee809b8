// The choice of a member, and what it means to the API and on the command line.

import { path } from "../core/api.js";
import { isAdministrator, isClustered, targets } from "../core/cluster.js";
import { needsPermission } from "../core/inventory.js";
import { choiceField } from "../widgets/fields.js";

/** @import {Content} from "../core/html.js" */
/** @import {Project} from "../core/types.js" */

/** @type {(member: string | undefined) => string[]} */
export const targetFlag = (member) => (member && isClustered() ? ["--target", member] : []);

/** @type {(member: string | undefined) => string} to be appended to a URL that has a query */
export const targetParameter = (member) => (member && isClustered() ? path`&target=${member}` : "");

/** @type {(project: Project | undefined, defaultValue?: string) => Content} the field "target" of a new container, if the client may choose */
export const memberField = (project, defaultValue) =>
  isClustered() &&
  (isAdministrator() || !needsPermission(project, "restricted.cluster.target")) &&
  choiceField("target", "Member", [["", "Automatic"], ...targets()], { defaultValue });
