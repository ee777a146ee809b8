// The encrypted network between the members.

import { get } from "./api.js";
import { cluster, isAdministrator, isClustered } from "./cluster.js";
import { useResource } from "./resource.js";

/** @import {Mesh, MeshLink} from "./types.js" */

/**
 * A Pair is the link between two members. forward and reverse are the observations of from and of to.
 * @typedef {{from: string, to: string, state: "up" | "down" | "unknown", forward?: MeshLink, reverse?: MeshLink}} Pair
 */

const meshURL = "/1.0/cluster/mesh";

/** @returns {Promise<Mesh>} */
const loadMesh = () => get(meshURL);

/** useMesh has no value unless the client administers a cluster. Each load asks every member about every other one. */
export function useMesh() {
  const objects = cluster.value.members.length ** 2 / 2;
  const source = { key: meshURL, seconds: 5, objects, ignoresEvents: true, load: loadMesh };
  return useResource(isAdministrator() && isClustered() ? source : null);
}

/**
 * pairsOf returns each pair of members once. A link is down if the small or the large probes of either member fail.
 * @type {(mesh: Mesh) => Pair[]}
 */
export function pairsOf(mesh) {
  const members = mesh.members ?? [];
  return members.flatMap((first, index) =>
    members.slice(index + 1).map((second) => {
      const forward = first.links?.find((link) => link.to === second.name);
      const reverse = second.links?.find((link) => link.to === first.name);
      const isDown = [forward, reverse].some((link) => link && (!link.up || link.drops_large));
      return { from: first.name, to: second.name, state: isDown ? "down" : forward || reverse ? "up" : "unknown", forward, reverse };
    }),
  );
}
