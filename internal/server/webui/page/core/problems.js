// Merges what the page observes, the warnings and the doctor's findings into one list, in which each problem occurs once.

import { cluster, isAdministrator, isClustered, isDown, needsMember } from "./cluster.js";
import { containerKey, containerPage, instanceOf, setting } from "./containers.js";
import { capitalized, counted, date, qualified } from "./format.js";
import { concerns, healthFaults, isOfContainer } from "./inventory.js";
import { urlSource, useResource } from "./resource.js";
import { pageURL } from "./router.js";
import * as sources from "./sources.js";

/** @import {Item} from "./inventory.js" */
/** @import {Resource} from "./resource.js" */
/** @import {BackupStatus, Config, DivergedCopy, Finding, Rollout, Warning} from "./types.js" */

/** @typedef {{type: string, name: string, page?: string, item?: Item}} Subject the object that has a problem; type names its icon */

/**
 * @typedef {object} Problem
 * @property {Subject} subject
 * @property {string} kind the code of its warning or finding, or a name with hyphens if the server has none; it selects the remedies
 * @property {"bad" | "doubt" | "quiet"} tone
 * @property {string} text
 * @property {string} [advice]
 * @property {DivergedCopy} [copy]
 * @property {Item} [movable] the container that the advice proposes to move
 * @property {boolean} [isAcknowledged] by one of the following three means
 * @property {Warning} [warning] has the acknowledgement as its status
 * @property {boolean} [isChoice] the container's key acknowledgedKey lists the kind
 * @property {string} [serverKey] has the time at which the acknowledgement of a finding expires
 */

export const acknowledgedKey = "user.acknowledged";

/** The findings for which the page has a more recent source. */
const supersededFindings = [
  "instance_unhealthy",
  "replica_degraded",
  "unprotected",
  "diverged_copy",
  "backup_failing",
  "backup_repository",
  "backup_unscheduled",
];

/** @type {Record<string, Problem["tone"]>} by the severity of a warning or a finding */
const tones = { high: "bad", error: "bad", notice: "quiet" };

/** @type {(name?: string) => Subject} */
function memberSubject(name) {
  if (!isClustered()) return { type: "member", name: "This server" };
  return name ? { type: "member", name, page: pageURL("members", name) } : { type: "overview", name: "Cluster" };
}

/** @type {(item: Item) => Subject} */
const containerSubject = (item) => ({ type: "container", name: qualified(item.container), page: containerPage(item.container), item });

/** @type {(volume: {project: string, name: string}) => Subject} */
const volumeSubject = (volume) => ({
  type: "volume",
  name: qualified(volume),
  page: `${pageURL("volumes")}?filter=${encodeURIComponent(volume.name)}`,
});

/** @param {Subject} subject */
export const subjectKey = ({ type, name, page }) => `${type} ${page ?? name}`;

/** @type {(w: Warning, items: Map<string, Item>) => Subject} */
function warningSubject(w, items) {
  const [, , collection, name, , , volume] = w.entity_url.split("?")[0].split("/").map(decodeURIComponent);
  const item = collection === "instances" && items.get(containerKey({ project: w.project, name }));
  if (item) return containerSubject(item);
  if (volume) return volumeSubject({ project: w.project, name: volume });
  if (collection === "storage-pools") return { type: "pool", name, page: pageURL("pools", name) };
  if (collection === "networks") return { type: "network", name, page: pageURL("networks", name) };
  return memberSubject(w.location);
}

/** @param {Item} item */
export const acknowledgedChoices = ({ container }) => setting(container, acknowledgedKey).match(/[^,\s]+/g) ?? /** @type {string[]} */ ([]);

/** @type {(item: Item) => Problem[]} */
function containerProblems(item) {
  const { container, replica, backup } = item;
  const subject = containerSubject(item);
  /** @type {Problem[]} */
  const problems = [];
  /** @type {(kind: string, tone: Problem["tone"], text: string) => void} */
  function add(kind, tone, text) {
    const isChoice = tone === "quiet";
    const isAcknowledged = isChoice && acknowledgedChoices(item).includes(kind);
    if (text) problems.push({ subject, kind, tone, text: capitalized(text), isChoice, isAcknowledged });
  }
  if (!needsMember(container.location) || container.status !== "Error") {
    for (const [kind, text] of Object.entries(healthFaults(item))) add(kind, "bad", text);
  }
  const updateFailure = container.config["volatile.last_state.update_failure"];
  add("update_rolled_back", "doubt", updateFailure && `Its update was rolled back: ${updateFailure}`);
  const protection = concerns.unprotected.problem(item);
  if (replica?.state === "current" || replica?.interval === "0s")
    add("unprotected", "doubt", protection && `No automatic failover: ${protection}`);
  else if (replica) add("replica_degraded", "doubt", `Its replica is ${replica.state}${replica.failure ? `: ${replica.failure}` : ""}`);
  else if (isClustered()) add("no-replica", "quiet", protection);
  if (backup?.problem) add("backup_failing", "bad", `Backups: ${backup.problem}`);
  else add(backup?.repository ? "old-backup" : "no-backup", "quiet", concerns["no-backup"].problem(item));
  return problems;
}

/** @type {(serverKey: string, config: Config) => boolean} */
const isAcknowledgedIn = (serverKey, config) => Date.parse(config[serverKey]) > Date.now();

/**
 * unscheduledVolumes omits the volumes that are backed up with a container, because that container has the problem.
 * @type {(statuses: BackupStatus[], config: Config) => Problem[]}
 */
function unscheduledVolumes(statuses, config) {
  const included = new Set(statuses.flatMap((status) => (status.excluded ? [] : (status.volume_ids ?? []))));
  const volumes = statuses.filter((status) => status.unprotected && !isOfContainer(status) && !included.has(status.subject_id));
  return volumes.map((volume) => {
    const serverKey = `${acknowledgedKey}.backup_unscheduled.${volume.subject_id}`;
    const page = pageURL("volumes", volume.project, volume.pool ?? "", volume.name, ...(isClustered() ? [volume.location] : []));
    return {
      subject: { ...volumeSubject(volume), page },
      kind: "backup_unscheduled",
      tone: "doubt",
      text: "No regular backups",
      serverKey,
      isAcknowledged: isAcknowledgedIn(serverKey, config),
    };
  });
}

/** @type {(name: string, items: Item[]) => Problem} */
function offlineProblem(name, items) {
  const count = items.filter((item) => item.container.location === name).length;
  return {
    subject: memberSubject(name),
    kind: "member_offline",
    tone: "bad",
    text: `${name} is not responding. It has ${counted(count, "container")}`,
  };
}

/**
 * keptData describes the content of a diverged copy.
 * @param {DivergedCopy} copy
 */
export function keptData(copy) {
  if (copy.cause === "repair") return `the replica's version from before its repair on ${date(copy.created_at)}`;
  if (copy.cause === "restore") return "a replica that may be newer than the container";
  return `the writes after ${date(copy.diverged_at)} that a takeover has left behind`;
}

/**
 * copyName names the container of a diverged copy. If that is gone, another may have its name.
 * @param {DivergedCopy} copy
 */
export const copyName = (copy) => qualified(instanceOf(copy)) + (copy.instance_gone ? " (gone)" : "");

/** @type {(copy: DivergedCopy, item: Item | undefined) => Problem} */
const divergedProblem = (copy, item) => ({
  subject: item && !copy.instance_gone ? containerSubject(item) : { type: "container", name: copyName(copy) },
  kind: "diverged_copy",
  tone: "doubt",
  text: `${copy.location} keeps ${keptData(copy)}`,
  copy,
});

/** @type {(problems: Problem[], w: Warning, subject: Subject) => void} */
function addWarning(problems, w, subject) {
  const kind = w.code ?? ""; // a member of 0.5.0 sends no code
  const status = { warning: w, isAcknowledged: w.status === "acknowledged" };
  /** @param {Problem} p */
  const isSame = (p) =>
    p.kind === kind && !p.warning && (p.copy ? p.copy.id === w.entity_id : subjectKey(p.subject) === subjectKey(subject));
  const observed = problems.find(isSame);
  // The leader resolves these only after a delay.
  const isOver = kind === "instance_crashed" || kind === "diverged_copy";
  const place = subject.type === "pool" || subject.type === "network" ? ` (${memberSubject(w.location).name})` : "";
  if (observed) Object.assign(observed, status);
  else if (!isOver)
    problems.push({ subject, kind, tone: tones[w.severity] ?? "doubt", text: w.type + place, advice: w.last_message, ...status });
}

/**
 * findingKey has a 64-bit FNV-1a hash of all that a finding says, so that its acknowledgement covers no other finding.
 * @param {Finding} f
 */
function findingKey(f) {
  const text = new TextEncoder().encode(JSON.stringify([f.severity, f.members, f.cause]));
  const hash = text.reduce((sum, byte) => BigInt.asUintN(64, (sum ^ BigInt(byte)) * 0x100000001b3n), 0xcbf29ce484222325n);
  return `${acknowledgedKey}.${f.code}.${hash.toString(16)}`;
}

/**
 * isSettled reports whether the rollout shows the end of a problem that a warning or the last diagnosis still has.
 * @type {(p: Problem, rollout: Rollout) => boolean}
 */
const isSettled = ({ kind }, rollout) => (kind === "rollout_stopped" && !rollout.reason) || (kind === "format_held" && !rollout.held);

/**
 * addOutage adds a container that is down, unless it runs again or has the problem from a more recent source.
 * @type {(problems: Problem[], f: Finding, item: Item | undefined) => void}
 */
function addOutage(problems, f, item) {
  if (!item || item.container.status === "Running") return;
  const subject = containerSubject(item);
  const outageKinds = ["instance_down", "instance_crashed", "instance_restarted"];
  const isKnown = problems.some((p) => outageKinds.includes(p.kind) && p.subject.page === subject.page);
  if (!isKnown) problems.push({ subject, kind: "instance_down", tone: "bad", text: f.cause });
}

/** @type {(problems: Problem[], f: Finding, config: Config, items: Map<string, Item>) => void} */
function addFinding(problems, f, config, items) {
  if (supersededFindings.includes(f.code)) return;
  const item = items.get(containerKey({ project: f.project ?? "", name: f.instance ?? "" }));
  if (f.code === "instance_down") {
    addOutage(problems, f, item);
    return;
  }
  const subject = memberSubject(f.members?.length === 1 ? f.members[0] : "");
  const offline = f.code === "member_offline" && problems.find((p) => p.kind === f.code && p.subject.page === subject.page);
  if (offline) {
    offline.advice = `${f.cause}. ${capitalized(f.next_step)}`;
    return;
  }
  const warned = problems.find(
    ({ warning: w }) =>
      w?.code && w.code === f.warning_code && w.entity_id === f.entity_id && memberSubject(w.location).page === subject.page,
  );
  if (warned) {
    if (!warned.advice?.includes(f.next_step)) warned.advice += `. ${capitalized(f.next_step)}`;
    return;
  }
  // Nothing records the end of a finding, so the acknowledgement of an error could hide the next outage.
  const serverKey = f.severity === "error" ? undefined : findingKey(f);
  const isAcknowledged = serverKey !== undefined && isAcknowledgedIn(serverKey, config);
  problems.push({
    subject,
    kind: f.code,
    tone: tones[f.severity] ?? "doubt",
    text: f.cause,
    advice: f.next_step,
    movable: f.code === "group_shares_member" ? item : undefined,
    serverKey,
    isAcknowledged,
  });
}

/**
 * useProblems returns the problems that are known so far. isComplete says that all sources have answered.
 * @param {Item[]} items
 * @param {Rollout | null | undefined} rollout
 */
export function useProblems(items, rollout) {
  /** @type {Resource<DivergedCopy[]>} */
  const copies = useResource(urlSource(`/1.0/diverged-copies${sources.everywhere}`, 10));
  /** @type {Resource<Warning[]>} */
  const warnings = useResource(isAdministrator() ? urlSource("/1.0/warnings?recursion=1", 5) : null);
  /** @type {Resource<{config: Config}>} */
  const server = useResource(isAdministrator() ? urlSource("/1.0", 30) : null);
  const diagnosis = useResource(isAdministrator() ? sources.diagnosis : null);
  const statuses = useResource(sources.backupStatuses);

  const byKey = new Map(items.map((item) => [containerKey(item.container), item]));
  const problems = [
    ...cluster.value.members.filter((m) => isDown(m) && m.status !== "Evacuated").map((m) => offlineProblem(m.server_name, items)),
    ...items.flatMap(containerProblems),
    ...(server.value ? unscheduledVolumes(statuses.value ?? [], server.value.config) : []),
    ...(copies.value ?? []).map((copy) => divergedProblem(copy, byKey.get(containerKey(instanceOf(copy))))),
  ];
  for (const w of warnings.value ?? []) {
    if (w.status !== "resolved") addWarning(problems, w, warningSubject(w, byKey));
  }
  for (const f of diagnosis.value?.findings ?? []) addFinding(problems, f, server.value?.config ?? {}, byKey);
  const used = isAdministrator() ? [copies, warnings, server, diagnosis, statuses] : [copies];
  const error = used.find((resource) => resource.error)?.error;
  const current = problems.filter((p) => !rollout || !isSettled(p, rollout));
  return { problems: current, error, isComplete: used.every((resource) => resource.value), checkedAt: diagnosis.value?.checked_at };
}
