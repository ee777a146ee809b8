// The rolling reboot or upgrade that is in progress, or the last one.

import { isAdministrator, isClustered } from "./cluster.js";
import { counted } from "./format.js";
import { optionalSource, urlSource, useOptional, useResource } from "./resource.js";

/** @import {Resource} from "./resource.js" */
/** @import {Rollout} from "./types.js" */

export const rolloutURL = "/1.0/cluster/rollout";

/** hasRollouts reports whether the server has rollouts, and the client may see them. */
export const hasRollouts = () => isAdministrator() && isClustered();

/** @param {Rollout} r */
export const isInProgress = (r) => ["running", "paused", "canceling"].includes(r.status);

/** @param {Rollout} r */
export function tallyOf(r) {
  const [done, skipped] = ["done", "skipped"].map((step) => r.members.filter((m) => m.step === step).length);
  return `${done} of ${counted(r.members.length, "member")} done${skipped > 0 ? `, ${skipped} skipped` : ""}`;
}

/**
 * useRollout has the value null if the cluster has had no rollout, and no value unless hasRollouts.
 * @param {number} seconds the pause between two loads
 * @returns {Resource<Rollout | null>}
 */
export const useRollout = (seconds) => useResource(hasRollouts() ? optionalSource(rolloutURL, seconds) : null);

/** usePendingReboots returns why each member's host needs a reboot, by name. A reason is empty if the host needs none. */
export function usePendingReboots() {
  /** @type {Resource<Record<string, string>>} */
  const reasons = useResource(hasRollouts() ? { ...urlSource(`${rolloutURL}/pending-reboots`, 15), ignoresEvents: true } : null);
  return new Map(Object.entries(useOptional(reasons) ?? {}));
}
