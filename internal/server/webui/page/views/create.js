// The form that creates a container.

import { defaultRetention, needsRepository, writable } from "../actions/backups.js";
import { createSteps, isOverlay } from "../actions/create.js";
import { imageFields, remoteChoice } from "../actions/image_source.js";
import { defaultInterval, needsHolder } from "../actions/replicas.js";
import { path } from "../core/api.js";
import { isAdministrator, isClustered, needsQuorum, targets } from "../core/cluster.js";
import { containerPage, isTrue } from "../core/containers.js";
import { qualified } from "../core/format.js";
import { html } from "../core/html.js";
import { needsPermission } from "../core/inventory.js";
import { urlSource, useResource } from "../core/resource.js";
import { navigate } from "../core/router.js";
import * as sources from "../core/sources.js";
import { runTask } from "../core/tasks.js";
import { useState } from "../lib/hooks.js";
import { commandBox } from "../widgets/action.js";
import { checkField, choiceField, linesField, textField, useFormValues } from "../widgets/fields.js";
import { card, grid, heading, loaded, notice } from "../widgets/parts.js";

/** @import {Draft} from "../actions/create.js" */
/** @import {Content} from "../core/html.js" */
/** @import {Source} from "../core/resource.js" */
/** @import {Image, Network, Pool, Profile, Project, Repository} from "../core/types.js" */

/** @typedef {{projects: Project[], images: Image[], pools: Pool[], networks: Network[], repositories: Repository[]}} Choices */

const port = { pattern: "\\s*[0-9]{1,5}\\s*" };

/** @type {(draft: Draft, project: Project) => Content[]} */
function publishFields({ values, network }, project) {
  const isForward = isOverlay(network);
  const obstacle = isForward ? "" : needsPermission(project, "restricted.devices.proxy");
  const box = checkField("publish", "Publish a TCP port", { obstacle });
  if (!values.publish) return [box];
  const help = isForward ? "" : "It opens on the container's member. On an overlay network, the address would follow the container.";
  return [
    box,
    textField("port", "Port in the container", { ...port, required: true, placeholder: "80" }),
    textField("listenPort", "Public port", { ...port, placeholder: values.port || "80", help }),
    isForward &&
      textField("address", "Public address", { required: true, help: "An unused address on the members' LAN, or that of a forward." }),
  ];
}

/** @type {(draft: Draft, project: Project, repositories: Repository[]) => Content[]} */
const safetyFields = ({ values }, project, repositories) => [
  checkField("protect", `Keep a replica on another member, every ${defaultInterval}`, { obstacle: needsHolder() }),
  values.protect && checkField("failover", "Fail over automatically"),
  checkField("backup", `Back up now and daily, and keep ${defaultRetention}`, { obstacle: needsRepository(repositories, project) }),
  values.backup && choiceField("repository", "Repository", writable(repositories)),
];

/** @type {(inherited: string | undefined, names: string[]) => (string | [string, string])[]} */
const orInherited = (inherited, names) => (inherited ? [["", `${inherited} (from the profile)`], ...names] : names);

/** @param {Choices} choices */
function Form({ projects, images, pools, networks, repositories }) {
  const { values, attributes } = useFormValues();
  const [isBusy, setBusy] = useState(false);
  const projectNames = projects.map((p) => p.name).toSorted((a, b) => Number(b === "default") - Number(a === "default"));
  const project = projects.find((p) => p.name === (values.project ?? projectNames[0])) ?? projects[0];
  /** @type {Source<Profile>} */
  const profileSource = urlSource(path`/1.0/profiles/default?project=${project.name}`, 30);
  const profile = useResource(profileSource);
  const devices = Object.values(profile.value?.devices ?? {});
  const inheritedPool = devices.find((device) => device.path === "/")?.pool;
  const nic = devices.find((device) => device.type === "nic");
  const inheritedNetwork = nic?.network ?? nic?.parent;

  const imageProject = isTrue(project.config["features.images"] ?? "") ? project.name : "default";
  /** @type {Draft} */
  const draft = {
    values,
    container: { project: project.name, name: values.name?.trim() || "NAME" },
    images: images.filter((image) => image.project === imageProject),
    pool: values.pool || inheritedPool || "",
    network: networks.find((network) => network.name === (values.network || inheritedNetwork)),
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
    if (task.completed > 0 && form?.isConnected) navigate(containerPage(draft.container));
  }

  const obstacle =
    needsQuorum() || (pools.length > 0 ? "" : "There is no storage pool. An administrator creates one with: incus storage create");
  const origins = ["images", "docker", "registry"].map(remoteChoice);
  const mayTarget = isClustered() && (isAdministrator() || !needsPermission(project, "restricted.cluster.target"));
  const networkChoices = orInherited(
    inheritedNetwork,
    networks.map((network) => network.name),
  );
  const isKnown = profile.value || profile.error; // a list keeps its selection when a default arrives later
  return html`<form ...${attributes} onSubmit=${submit} aria-label="Create a container">
    ${grid(
      card(
        "Container",
        textField("name", "Name", { required: true, pattern: "\\s*[A-Za-z0-9\\-]{1,63}\\s*", help: "Letters, digits and hyphens." }),
        projects.length > 1 && choiceField("project", "Project", projectNames),
        imageFields(values, draft.images.length > 0 ? [["local", "Stored in the cluster"], ...origins] : origins, draft.images),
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
        mayTarget && choiceField("target", "Member", [["", "Automatic"], ...targets()]),
        textField("cpus", "CPUs", { placeholder: "No limit" }),
        textField("memory", "Memory", { placeholder: "No limit; or a size such as 2GiB" }),
      ),
      card(
        "Data and access",
        textField("directory", "Directory for a data volume", {
          placeholder: "/var/lib/data",
          pattern: "\\s*/.+",
          help: "Its files get a volume of their own, which outlives an update or a rebuild.",
        }),
        publishFields(draft, project),
        safetyFields(draft, project, repositories),
      ),
    )}
    ${obstacle && notice("doubt", obstacle)}
    ${card("", commandBox(steps.map((step) => step.command)), html`<button type="submit" class="primary" aria-disabled=${isBusy || Boolean(obstacle)}>Create and start</button>`)}
  </form>`;
}

export function Create() {
  const resources = {
    projects: useResource(sources.projects),
    images: useResource(sources.images),
    pools: useResource(sources.pools),
    networks: useResource(sources.networks),
    repositories: useResource(sources.repositories),
  };
  const all = Object.values(resources);
  const choices = Object.fromEntries(Object.entries(resources).map(([name, { value }]) => [name, value ?? []]));
  const isSettled = all.every(({ value, error }) => value || error);
  const resource = { value: isSettled ? choices : undefined, error: all.find(({ error }) => error)?.error };
  const form = () =>
    resources.projects.value?.length ? html`<${Form} ...${choices} />` : notice("doubt", "You have access to no project.");
  return html`${heading("Create a container")}${loaded(resource, form)}`;
}
