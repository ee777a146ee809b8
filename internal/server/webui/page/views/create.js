// The form that creates a container.

import { defaultRetention, needsRepository, writable } from "../actions/backups.js";
import { chosenVolume, createSteps, keptVolumes, needsValidEnvironment, volumeKey } from "../actions/create.js";
import { rootDisk } from "../actions/devices.js";
import { imageFields, isApplication, remoteChoices } from "../actions/image_source.js";
import { nameField } from "../actions/naming.js";
import { memberField } from "../actions/placement.js";
import { publishFields, publishObstacle } from "../actions/ports.js";
import { needsHolder } from "../actions/replicas.js";
import { attachable, hasDiskQuota, placeOf, volumeSizeField } from "../actions/volumes.js";
import { needsQuorum } from "../core/cluster.js";
import { containerPage, isTrue } from "../core/containers.js";
import { qualified } from "../core/format.js";
import { html } from "../core/html.js";
import { retentionText } from "../core/keys.js";
import { joined, useOptional, useResource } from "../core/resource.js";
import { navigate } from "../core/router.js";
import * as sources from "../core/sources.js";
import { runTask } from "../core/tasks.js";
import { useState } from "../lib/hooks.js";
import { commandBox } from "../widgets/action.js";
import { checkField, choiceField, linesField, projectField, textField, useFormValues } from "../widgets/fields.js";
import { Icon } from "../widgets/icons.js";
import { keyField } from "../widgets/key_fields.js";
import { card, grid, heading, loaded, notice } from "../widgets/parts.js";

/** @import {Draft} from "../actions/create.js" */
/** @import {Content} from "../core/html.js" */
/** @import {Config, Image, Network, Pool, Project, Repository, Volume} from "../core/types.js" */

/**
 * @typedef {{projects: Project[], images: Image[], pools: Pool[], networks: Network[], repositories: Repository[],
 *   volumes: Volume[]}} Choices
 */

/**
 * keptField offers the volumes that a deleted container has left. The one that this form would have created is the default; if
 * several members have that name, the user must choose.
 * @type {(draft: Draft) => Content}
 */
function keptField(draft) {
  const kept = keptVolumes(draft);
  if (kept.length === 0) return null;
  const likely = kept.filter((v) => /^-data(-\d+)?$/.test(v.name.slice(draft.container.name.length)));
  /** @type {[string, string][]} */
  const choices = kept.map((v) => [volumeKey(v), `Use ${v.name} ${placeOf(v)}`]);
  choices.splice(likely.length > 0 ? choices.length : 0, 0, ["none", "Use none, and start without earlier data"]);
  if (likely.length > 1) choices.unshift(["", "Choose"]);
  const field = choiceField("kept", "Kept volume", choices, {
    required: true,
    defaultValue: likely.length === 1 ? volumeKey(likely[0]) : undefined,
    help: "An earlier container of this name may have left it. The new one runs on the volume's member.",
  });
  return html`<div key=${choices.join()}>${field}</div>`; // other choices have another default
}

/** @type {(draft: Draft) => string} */
function needsVolumesMember(draft) {
  const kept = chosenVolume(draft);
  const { target } = draft.values;
  return kept && target && target !== kept.location ? `${kept.name} is on ${kept.location}. Choose that member, or another volume.` : "";
}

/** @type {(defaultRepository: string | undefined) => string} */
const backupLabel = (defaultRepository) =>
  defaultRepository
    ? `Back up to ${defaultRepository} now, before the first scheduled backup`
    : `Back up now and daily, and keep ${retentionText(defaultRetention)}`;

/** @type {(draft: Draft, project: Project, repositories: Repository[]) => Content[]} */
const safetyFields = ({ values, defaultRepository }, project, repositories) => [
  checkField("protect", "Keep a replica on another member", { obstacle: needsHolder() }),
  values.protect && checkField("failover", "Fail over automatically"),
  checkField("backup", backupLabel(defaultRepository), { obstacle: needsRepository(repositories, project) }),
  values.backup && !defaultRepository && choiceField("repository", "Repository", writable(repositories)),
];

/** @type {(inherited: string | undefined, names: string[]) => (string | [string, string])[]} */
const orInherited = (inherited, names) => (inherited ? [["", `${inherited} (from the profile)`], ...names] : names);

/** @param {Choices} choices */
function Form({ projects, images, pools, networks, repositories, volumes }) {
  const { values, attributes } = useFormValues();
  const [isBusy, setBusy] = useState(false);
  const projectNames = projects.map((p) => p.name).toSorted((a, b) => Number(b === "default") - Number(a === "default"));
  const project = projects.find((p) => p.name === (values.project ?? projectNames[0])) ?? projects[0];
  const profiles = useOptional(useResource(sources.profilesOf(project.name)));
  const applied = ["default", values.profile].map((name) => profiles?.find((profile) => profile.name === name));
  const otherProfiles = profiles?.map((profile) => profile.name).filter((name) => name !== "default") ?? [];
  /** @type {Config} */
  const config = { ...applied[0]?.config, ...applied[1]?.config };
  const inherited = { ...applied[0]?.devices, ...applied[1]?.devices };
  const [, root] = rootDisk(inherited);
  const inheritedPool = root?.pool;
  const nic = Object.values(inherited).find((device) => device.type === "nic");
  const inheritedNetwork = nic?.network ?? nic?.parent;

  const imageProject = isTrue(project.config["features.images"] ?? "") ? project.name : "default";
  /** @type {Draft} */
  const draft = {
    values,
    project,
    inherited,
    container: { project: project.name, name: values.name?.trim() || "NAME" },
    images: images.filter((image) => image.project === imageProject),
    volumes: attachable(project, volumes),
    pool: values.pool || inheritedPool || "",
    network: networks.find((network) => network.name === (values.network || inheritedNetwork)),
    defaultRepository: repositories.find((repository) => repository.default && !repository.paused)?.name,
  };
  const steps = createSteps(draft);

  /** @param {SubmitEvent} event */
  async function submit(event) {
    event.preventDefault();
    if (isBusy || obstacle) return;
    const form = attributes.ref.current;
    setBusy(true);
    const task = await runTask(`Create ${qualified(draft.container)}`, steps, false);
    setBusy(false);
    if (task.completed.length > 0 && form?.isConnected) navigate(containerPage(draft.container));
  }

  const obstacle =
    needsQuorum() ||
    needsVolumesMember(draft) ||
    needsValidEnvironment(draft) ||
    (profiles ? "" : "The profiles are not loaded.") ||
    (pools.length > 0 ? "" : "There is no storage pool. An administrator creates one with: incus storage create");
  /** @type {(key: string, name: string) => Content} a project with a limit needs one on each container */
  const settingField = (key, name) =>
    keyField("instance", key, { name, inherited: config[key], required: key in project.config && !config[key] });
  const inheritedSize = values.pool ? undefined : root?.size;
  const networkChoices = orInherited(
    inheritedNetwork,
    networks.map((network) => network.name),
  );
  const isKnown = Boolean(profiles); // a list keeps its selection when a default arrives later
  const button = html`<button type="submit" class="primary" aria-disabled=${isBusy || Boolean(obstacle)}>
    <${Icon} name="start" /> Create and start
  </button>`;
  return html`<form ...${attributes} onSubmit=${submit} aria-label="Create a container">
    ${grid(
      card(
        "Container",
        nameField(),
        textField("description", "Description"),
        projectField(projects),
        imageFields(values, draft.images.length > 0 ? [["local", "Stored in the cluster"], ...remoteChoices] : remoteChoices, draft.images),
        otherProfiles.length > 0 && choiceField("profile", "Additional profile", [["", "None"], ...otherProfiles]),
        settingField("boot.autostart", "autostart"),
        linesField("environment", "Environment", { help: "One NAME=VALUE on each line." }),
      ),
      card(
        "Resources",
        isKnown &&
          choiceField(
            "pool",
            "Pool",
            orInherited(
              inheritedPool,
              pools.map((pool) => pool.name),
            ),
          ),
        isKnown && choiceField("network", "Network", inheritedNetwork ? networkChoices : [...networkChoices, ["", "None"]]),
        memberField(project),
        settingField("limits.cpu", "cpus"),
        settingField("limits.memory", "memory"),
        keyField("devices/disk", "size", {
          name: "disk",
          inherited: inheritedSize,
          required: hasDiskQuota(project, draft.pool) && !inheritedSize,
        }),
      ),
      card(
        "Data and access",
        keptField(draft),
        textField("directory", "Directory for a data volume", {
          required: Boolean(chosenVolume(draft)),
          placeholder: "/var/lib/data",
          pattern: "\\s*/.+",
          help: "Its files get a volume of their own, which outlives an update or a rebuild.",
        }),
        values.directory?.trim() && !chosenVolume(draft) && volumeSizeField(project, draft.pool),
        !isApplication(values, draft.images) &&
          textField("sshKey", "Public SSH key of root", {
            placeholder: "ssh-ed25519 AAAA…",
            pattern: "\\s*(ssh|ecdsa|sk)-\\S+ .+",
            help: "The container also needs an SSH server.",
          }),
        checkField("publish", "Publish a port", { obstacle: publishObstacle(draft.network, project, projects) }),
        values.publish && publishFields(draft.network, values),
        safetyFields(draft, project, repositories),
      ),
    )}
    ${obstacle && notice("doubt", obstacle)}
    ${card("", button, commandBox(steps.map((step) => step.command)))}
  </form>`;
}

export function Create() {
  const resource = joined({
    projects: useResource(sources.projects),
    images: useResource(sources.images),
    pools: useResource(sources.pools),
    networks: useResource(sources.networks),
    repositories: useResource(sources.repositories),
    volumes: useResource(sources.volumes),
  });
  /** @param {Choices} choices */
  const form = (choices) =>
    choices.projects.length > 0 ? html`<${Form} ...${choices} />` : notice("doubt", "You have access to no project.");
  return html`${heading("Create a container")}${loaded(resource, form)}`;
}
