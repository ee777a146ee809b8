// Actions that bring back deleted and lost containers and volumes from their backups.

import { APIError, asAPIError, get, path } from "../core/api.js";
import { needsAdministrator, needsQuorum } from "../core/cluster.js";
import { capitalized, date, incus } from "../core/format.js";
import { html } from "../core/html.js";
import { checkField, choiceField, textField } from "../widgets/fields.js";
import { lines, note } from "../widgets/parts.js";
import { restoreStep, subjectName, subjectWords } from "./backups.js";
import { memberField } from "./placement.js";

/** @import {Task} from "../core/tasks.js" */
/** @import {Backup, MissingItem, MissingPlan, MissingRestore, Project} from "../core/types.js" */
/** @import {Action} from "../widgets/action.js" */

/** @type {() => Promise<MissingPlan>} */
export const loadMissingPlan = () => get("/1.0/backup-missing?all-projects=true");

/**
 * defaultBackup is backupchoice.Default of the Go code, for a subject without origins.
 * @type {(versions: Backup[], id: string) => Backup}
 */
function defaultBackup(versions, id) {
  /** @type {((b: Backup) => unknown)[]} */
  const preferences = [(b) => !b.defect, (b) => !b.foreign, (b) => b.default_for?.includes(id), (b) => !b.predecessor];
  return preferences.reduce((rest, isPreferred) => (rest.some(isPreferred) ? rest.filter(isPreferred) : rest), versions)[0];
}

/**
 * restoreDeleted never replaces data: the server refuses a name that another container has taken.
 * @param {Backup} latest the latest backup of the container or volume itself
 * @param {Backup[]} backups all backups, the latest first; that of a container may include the volume
 * @param {Project | undefined} project
 * @param {string | undefined} problem why the server has planned no restore of this lost container or volume
 * @returns {Action}
 */
export function restoreDeleted(latest, backups, project, problem) {
  const id = latest.subject_id;
  const versions = backups.filter((b) => b.subject_id === id || b.volumes?.some((v) => v.subject_id === id));
  const preferred = defaultBackup(versions, id);
  /** @type {(b: Backup) => [string, string]} */
  const choice = (b) => [b.id, `${date(b.created_at)}, ${b.name} in ${b.repository}${b.defect ? ` (${b.defect})` : ""}`];
  return {
    verb: "Restore",
    subject: subjectName(latest),
    obstacle: needsQuorum(),
    body: ({ copy }) => [
      problem && html`<p class="bad">${problem}</p>`,
      choiceField("backup", "Backup", versions.map(choice), { defaultValue: preferred.id }),
      memberField(project),
      checkField("copy", "As a copy with another name"),
      copy && textField("name", "Name of the copy", { required: true, defaultValue: `${latest.name}-restored` }),
      !latest.pool &&
        note(
          copy
            ? "The copy is stopped, and has new addresses and its own volumes."
            : "The container starts if it was running. Volumes that still exist keep their present data.",
        ),
    ],
    steps({ backup, copy, name = "", target }) {
      const chosen = versions.find((b) => b.id === backup) ?? preferred;
      const included = chosen.volumes?.find((v) => v.subject_id === id);
      const subject = included ? { ...included, project: latest.project } : chosen;
      const request = copy ? { name: name.trim(), copy: true } : { name: subject.name };
      return [restoreStep(subject, chosen, included ? { ...request, volume_id: id } : request, target)];
    },
  };
}

/** @type {(restore: MissingRestore) => string} */
export const planText = ({ backup, target, warning }) =>
  `From the backup of ${date(backup.created_at)}${target ? `, on ${target}` : ""}. ${capitalized(warning ?? "")}`;

/**
 * restorePlanned asks for the plan again, so that it never repeats a restore. It continues after a failure.
 * @type {(task: Task, wanted: MissingItem[]) => Promise<void>}
 */
async function restorePlanned(task, wanted) {
  const plan = await loadMissingPlan();
  /** @type {Map<string, string>} by subject ID */
  const failures = new Map();
  for (const item of plan.items ?? []) {
    if (!wanted.some((other) => other.subject_id === item.subject_id)) continue;
    const { restore } = item;
    try {
      if (task.isCancelled) throw new Error("Cancelled");
      if (!restore) throw new APIError(item.problem ?? "", 0, item.hint ?? "");
      if (restore.needs?.some((id) => failures.has(id))) throw new Error("One of its volumes was not restored");
      await restoreStep(item, restore.backup, restore.post, restore.target).run(task);
      task.note(restore.warning);
    } catch (thrown) {
      const { message, hint } = asAPIError(thrown);
      failures.set(item.subject_id, `${subjectName(item)}: ${message}${hint && ` (${hint})`}`);
    }
  }
  const remaining = await loadMissingPlan();
  const problems = [...failures.values(), ...unreadableTexts(remaining)];
  if (remaining.items?.length) problems.push(`Still missing: ${remaining.items.map(subjectName).join(", ")}`);
  if (problems.length > 0) throw new Error(problems.join("\n"));
}

/** @param {MissingPlan} plan */
export const unreadableTexts = ({ unreadable = {} }) =>
  Object.entries(unreadable).map(([name, error]) => `More may be missing, because the repository ${name} cannot be read: ${error}`);

/** @type {(items: MissingItem[]) => Action} */
export function restoreMissing(items) {
  const able = items.filter((item) => item.restore);
  return {
    verb: "Restore",
    subject: "all that is missing",
    obstacle: needsQuorum() || (able.length > 0 ? "" : "Nothing can be restored at the moment. Each row says why."),
    body: () => [
      lines(able.map((item) => item.restore && html`<strong>${subjectName(item)}</strong>: ${planText(item.restore)}`)),
      html`<p>Containers start if they were running, so make sure that the lost server stays off. Keep this page open until the end.</p>`,
    ],
    steps: () => [{ command: incus("", "backup", "restore", "--missing"), run: (task) => restorePlanned(task, able) }],
  };
}

/** @type {(item: MissingItem, items: MissingItem[]) => Action} also restores the volumes that the item needs */
export function restoreLost(item, items) {
  const needed = items.filter((other) => other === item || item.restore?.needs?.includes(other.subject_id));
  return {
    ...restoreMissing(needed),
    subject: subjectName(item),
    steps: () =>
      needed.flatMap(({ restore, ...subject }) => (restore ? [restoreStep(subject, restore.backup, restore.post, restore.target)] : [])),
  };
}

/** @param {MissingItem} item */
export const hasRecord = (item) => !["lost", "newer", "uncertain"].includes(item.cause);

/** @type {(item: MissingItem) => Action} */
export const giveUp = (item) => ({
  verb: "Give up",
  subject: subjectName(item),
  icon: "close",
  isDestructive: true,
  obstacle: needsAdministrator(),
  body: () => html`<p>It then counts as deleted, and no longer as missing. Its backups stay until their retention deletes them.</p>`,
  steps: () => [
    {
      command: incus(item.project, "backup", "dismiss", ...subjectWords(item)),
      async run(task) {
        const [unreadable] = Object.keys((await loadMissingPlan()).unreadable ?? {});
        if (unreadable) throw new APIError(`The repository ${unreadable} cannot be read, and may have a backup`, 0, "repair it first");
        await task.request("DELETE", path`/1.0/backup-missing/${item.subject_id}`);
      },
    },
  ],
});
