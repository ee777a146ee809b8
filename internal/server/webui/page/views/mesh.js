// The card with the links of the mesh.

import { html } from "../core/html.js";
import { pairsOf } from "../core/mesh.js";
import { badge, card, lines, loaded, note, notice } from "../widgets/parts.js";
import { table } from "../widgets/table.js";

/** @import {Content} from "../core/html.js" */
/** @import {Pair} from "../core/mesh.js" */
/** @import {Resource} from "../core/resource.js" */
/** @import {Mesh, MeshMember} from "../core/types.js" */

/** @type {Record<Pair["state"], import("../widgets/parts.js").Tone>} */
const tones = { up: "good", down: "bad", unknown: "doubt" };

/** @param {Pair} pair */
const roundTrip = (pair) => (pair.state === "up" ? ((pair.forward ?? pair.reverse)?.round_trip_ms ?? 0) : 0);

/** @type {(pair: Pair) => Content} where each member receives the packets of the other one */
const endpoints = ({ from, to, forward, reverse }) =>
  lines([reverse?.endpoint && `${from} at ${reverse.endpoint}`, forward?.endpoint && `${to} at ${forward.endpoint}`].filter(Boolean));

/** @type {(m: MeshMember) => Content} */
const remarks = (m) => [
  m.silent && notice("doubt", `${m.name} does not answer.`),
  m.problem && notice("bad", `${m.name}: ${m.problem}`),
  m.rotation && note(`The key rotation of ${m.name} is pending: ${m.rotation}`),
];

/** @param {Mesh} mesh */
const linkTable = (mesh) =>
  table({
    id: "mesh",
    label: "Links of the mesh",
    rows: pairsOf(mesh),
    key: (pair) => `${pair.from} ${pair.to}`,
    sort: "State", // the links that are down come first
    pageSize: 10,
    empty: "There is no link yet, because the cluster has one member.",
    columns: [
      { name: "Members", value: (pair) => `${pair.from} and ${pair.to}` },
      { name: "State", value: (pair) => pair.state, cell: (pair) => badge(pair.state, tones[pair.state]) },
      { name: "Endpoints", cell: endpoints },
      { name: "Round trip", kind: "number", value: roundTrip, cell: (pair) => pair.state === "up" && `${roundTrip(pair).toFixed(1)} ms` },
    ],
  });

/** @type {(resource: Resource<Mesh>) => Content} nothing while the mesh is loading or disabled */
export const meshCard = (resource) =>
  (resource.value ? resource.value.enabled : resource.error) &&
  card(
    "Encrypted mesh",
    loaded(resource, (mesh) => html`${mesh.members?.map(remarks)}${linkTable(mesh)}`),
  );
