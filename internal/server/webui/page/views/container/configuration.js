// A container's settings and devices, including those of its profiles.

import { containerTarget, editDescription } from "../../actions/configuration.js";
import { rename } from "../../actions/naming.js";
import { chooseProfiles } from "../../actions/profiles.js";
import { addVolume } from "../../actions/volumes.js";
import { none } from "../../core/format.js";
import { useOptional, useResource } from "../../core/resource.js";
import * as sources from "../../core/sources.js";
import { actionButton } from "../../widgets/action.js";
import { card, facts, grid, toolbar } from "../../widgets/parts.js";
import { devicesCard, keysCard, optionsCard, resourcesCard } from "../settings.js";

/** @import {Item} from "../../core/inventory.js" */

/** @param {{item: Item}} props */
export function Configuration({ item }) {
  const c = item.container;
  const target = containerTarget(c);
  const profiles = useOptional(useResource(sources.profilesOf(c.project)));
  const general = card(
    "General",
    facts({ Name: c.name, Description: c.description || none, Profiles: c.profiles.join(", ") || none }),
    toolbar(
      actionButton(rename(c)),
      actionButton(editDescription(target), { text: "Description" }),
      profiles && actionButton(chooseProfiles(c, profiles), { text: "Profiles" }),
    ),
  );
  return [
    grid(resourcesCard(target), optionsCard(target), general),
    devicesCard(target, actionButton(addVolume(item), { text: "Add a volume" })),
    keysCard(target),
  ];
}
