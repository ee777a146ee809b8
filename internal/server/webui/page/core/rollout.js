// The rolling reboot or upgrade that is in progress, or the last one.

import { asAPIError, get } from "./api.js";
import { isAdministrator, isClustered } from "./cluster.js";
import { urlSource, useResource } from "./resource.js";

/** @import {Resource} from "./resource.js" */
/** @import {Rollout} from "./types.js" */

export const rolloutURL = "/1.0/cluster/rollout";

/** hasRollouts reports whether the server has rollouts, and the client may see them. */
export const hasRollouts = () => isAdministrator() && isClustered();

/** @param {Rollout} r */
export const isInProgress = (r) => ["running", "paused", "canceling"].includes(r.status);

/** @returns {Promise<Rollout | null>} */
const loadRollout = () => get(rolloutURL).catch((error) => (asAPIError(error).status === 404 ? null : Promise.reject(error)));

/**
 * useRollout has the value null if the cluster has had no rollout, and no value unless hasRollouts.
 * @param {number} seconds the pause between two loads
 */
export const useRollout = (seconds) => useResource(hasRollouts() ? { key: rolloutURL, seconds, load: loadRollout } : null);

/** usePendingReboots returns why each member's host needs a reboot, by name. A reason is empty if the host needs none. */
export function usePendingReboots() {
  /** @type {Resource<Record<string, string>>} */
  const reasons = useResource(hasRollouts() ? { ...urlSource(`${rolloutURL}/pending-reboots`, 15), ignoresEvents: true } : null);
  return new Map(Object.entries(reasons.value ?? {}));
}
