// The table of the replicas that a member holds.

import { status, table } from "./view.js";

/** @typedef {import("./types.js").Replica} Replica */

/**
 * age returns the time since a replica's last round, in the largest unit that fits twice.
 * @param {Replica} replica
 */
function age({ age_seconds: seconds }) {
  if (seconds < 0) return "no data yet";
  const [size, unit] = [[86400, "d"], [3600, "h"], [60, "min"]].find(([size]) => seconds >= 2 * size) ?? [1, "s"];
  return `${Math.floor(seconds / size)} ${unit}`;
}

/**
 * @param {Replica[]} replicas
 * @returns {Node | string} nothing if there are none
 */
export function replicaTable(replicas) {
  if (replicas.length === 0) return "";
  return table(replicas, {
    "Replica of": (r) => `${r.instance} on ${r.owner}`,
    State: (r) => status(r.state, { current: "good", failing: "bad", unassigned: "bad" }[r.state] ?? "doubt"),
    Failover: (r) => status(r.failover, { protected: "good", unprotected: "bad", manual: "quiet", inactive: "quiet" }[r.failover] ?? "doubt"),
    Project: (r) => r.project,
    Age: age,
    "": (r) => r.failure ?? r.failover_reason ?? "",
  });
}
