// Actions on profiles, and on their use by a container.

import { path } from "../core/api.js";
import { needsQuorum } from "../core/cluster.js";
import { asksForReplica, isTrue, setting } from "../core/containers.js";
import { incus, qualified } from "../core/format.js";
import { html } from "../core/html.js";
import { navigate, pageURL } from "../core/router.js";
import { checkField, projectField, textField } from "../widgets/fields.js";
import { containerTarget, deletion, editStep, needsContainer, needsUnused, requireUnchanged } from "./configuration.js";

/** @import {Container, Profile, Project} from "../core/types.js" */
/** @import {Action} from "../widgets/action.js" */
/** @import {Values} from "../widgets/fields.js" */
/** @import {Target} from "./configuration.js" */

/** @type {(p: Profile) => Target} */
export const profileTarget = (p) => ({
  name: `the profile ${qualified(p)}`,
  entity: "instance",
  url: path`/1.0/profiles/${p.name}?project=${p.project}`,
  obstacle: needsQuorum(),
  object: p,
  command: (verbs, ...args) => incus(p.project, "profile", ...verbs, p.name, ...args),
});

/** @type {(projects: Project[]) => Action} */
export const createProfile = (projects) => ({
  verb: "Create",
  subject: "a profile",
  icon: "add",
  obstacle: needsQuorum(),
  body: () => [
    html`<p>A profile has settings and devices that several containers share.</p>`,
    textField("name", "Name", { required: true }),
    projectField(projects.filter((project) => isTrue(project.config["features.profiles"] ?? ""))),
  ],
  steps: ({ name = "", project = "default" }) => [
    {
      command: incus(project, "profile", "create", name.trim()),
      run: (task) => task.request("POST", path`/1.0/profiles?project=${project}`, { name: name.trim() }),
    },
  ],
  onSuccess: ({ name = "", project = "default" }) => navigate(pageURL("profiles", project, name.trim())),
});

/** @type {(p: Profile) => Action} */
export function deleteProfile(p) {
  const { name, url, obstacle, command } = profileTarget(p);
  return deletion({
    subject: name,
    obstacle: p.name === "default" ? "Every project needs its default profile." : obstacle || needsUnused(p),
    effect: "This deletes the profile with its settings.",
    url,
    command: command(["delete"]),
    list: "profiles",
  });
}

/** @type {(c: Container, profiles: Profile[]) => Action} */
export function chooseProfiles(c, profiles) {
  const names = [...new Set([...c.profiles, ...profiles.map((p) => p.name)])];
  /** @type {(values: Values, key: string) => boolean} */
  const loses = (values, key) =>
    Boolean(setting(c, key)) && !c.config[key] && !profiles.some((p) => values[`profile.${p.name}`] && p.config[key]);
  /** @type {(values: Values) => boolean} */
  const losesReplica = (values) => {
    const chosen = names.filter((name) => values[`profile.${name}`]).map((name) => profiles.find((p) => p.name === name)?.config);
    return asksForReplica(c.expanded_config) && !asksForReplica(Object.assign({}, ...chosen, c.config));
  };
  return {
    verb: "Choose",
    subject: `the profiles of ${qualified(c)}`,
    icon: "profile",
    confirmation: "Save",
    obstacle: needsContainer(c),
    body: (values) => [
      html`<p>A later profile overrides an earlier one, and the container's own settings override all.</p>`,
      names.map((name) => checkField(`profile.${name}`, name, { defaultChecked: c.profiles.includes(name) })),
      losesReplica(values) && html`<p class="bad">This ends the replication, and deletes the replica.</p>`,
      loses(values, "backups.schedule") && html`<p class="bad">This ends the backup schedule of that profile.</p>`,
    ],
    steps(values) {
      const chosen = names.filter((name) => values[`profile.${name}`]);
      const command = incus(c.project, "profile", "assign", c.name, chosen.join(",")) + (chosen.length > 0 ? "" : " ''");
      return [
        editStep(containerTarget(c), command, (current) => {
          requireUnchanged("the profiles", c.profiles.join(","), current.profiles.join(","));
          current.profiles = chosen;
        }),
      ];
    },
  };
}
