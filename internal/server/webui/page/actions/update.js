// The update of an application container to another image.

import { containerURL, isApplication } from "../core/containers.js";
import { incus, qualified } from "../core/format.js";
import { html } from "../core/html.js";
import { actionButton } from "../widgets/action.js";
import { toolbar } from "../widgets/parts.js";
import { guarded, needsContainer } from "./configuration.js";
import { isProtected } from "./containers.js";
import { imageFields, imageSource, presentImage, remoteChoice } from "./image_source.js";
import { discardData, overridesOf, permitKill } from "./overrides.js";
import { addVolume } from "./volumes.js";

/** @import {Item} from "../core/inventory.js" */
/** @import {Task} from "../core/tasks.js" */
/** @import {Container, Operation} from "../core/types.js" */
/** @import {Action} from "../widgets/action.js" */

/** @param {Container} c */
function updateObstacle(c) {
  if (!isApplication(c)) return "Only application containers can be updated.";
  if (isProtected(c)) return "It has security.protection.delete.";
  return c.status === "Frozen" ? "It is frozen." : needsContainer(c);
}

/** @type {(item: Item) => Action} */
export const update = ({ container: c, ...item }) => ({
  verb: "Update",
  subject: qualified(c),
  obstacle: updateObstacle(c),
  body: (values) => [
    html`<p>The container gets a new root disk; only a snapshot keeps the files of the present one. A running container restarts. If the
      new version exits or does not become healthy, the former one is started again. Attached volumes are never rolled back.</p>`,
    imageFields(
      values,
      [
        ["", `${presentImage(c).image ?? "The present image"}, pulled again`],
        ["registry", "Another version or image"],
        remoteChoice("docker"),
      ],
      [],
      presentImage(c),
    ),
  ],
  overrides: {
    ...permitKill,
    update_loses_data: () => [
      toolbar(actionButton(addVolume({ ...item, container: c }), { text: "First move the data into a volume" })),
      discardData.update_loses_data(),
    ],
  },
  steps(values) {
    const { request, flags } = overridesOf(values);
    const { source, argument, preamble } = imageSource(values, []);
    /** @param {Task} task */
    async function run(task) {
      /** @type {Operation} */
      const { metadata } = await task.request("POST", containerURL(c, "/update"), { source, ...request });
      if (!metadata?.updated) task.note(`${c.name} is up to date.`);
      else if (!metadata.tested) task.note("The new version was not tested, because the container is stopped.");
      if (metadata?.dropped) task.note(`These changes looked generated, and were not carried over: ${metadata.dropped}`);
    }
    return [guarded(c, { command: preamble + incus(c.project, "update", c.name, argument, ...flags), run })];
  },
});
