// The members, their join tokens, their mesh, and their rollout.

import { addMember, revokeToken, tokenPage } from "../actions/members.js";
import { reboot } from "../actions/rollouts.js";
import { cluster, findMember, isAdministrator, isClustered, isDown } from "../core/cluster.js";
import { date, isTime } from "../core/format.js";
import { html } from "../core/html.js";
import { useMesh } from "../core/mesh.js";
import { useOptional, useResource } from "../core/resource.js";
import { hasRollouts, usePendingReboots, useRollout } from "../core/rollout.js";
import { route } from "../core/router.js";
import * as sources from "../core/sources.js";
import { actionButton } from "../widgets/action.js";
import { Copyable } from "../widgets/copy.js";
import { card, grid, heading, link, loaded, note, notice, toolbar } from "../widgets/parts.js";
import { table } from "../widgets/table.js";
import { diagram, roleOf } from "./diagram.js";
import { memberTable } from "./member_table.js";
import { meshCard } from "./mesh.js";
import { rolloutCard } from "./rollout.js";

/** @import {Operation} from "../core/types.js" */

/** @typedef {{serverName: string, fingerprint: string, addresses: string[], secret: string, expiresAt: string, mesh?: object}} Token */

/** @param {Operation} operation */
const tokenOf = (operation) => /** @type {Token} */ (operation.metadata);

/** @param {Token} token */
function encoded({ serverName, fingerprint, addresses, secret, expiresAt, mesh }) {
  const json = JSON.stringify({ server_name: serverName, fingerprint, addresses, secret, expires_at: expiresAt, mesh: mesh ?? undefined });
  return btoa(String.fromCharCode(...new TextEncoder().encode(json)));
}

/** @param {{token: Token}} props */
function Waiting({ token }) {
  return card(
    `Waiting for ${token.serverName} to join`,
    html`<p>On that server, run <code>incus admin init</code>, answer yes to clustering and to joining, and paste this token:</p>`,
    html`<${Copyable} label="Token" text=${encoded(token)} />`,
  );
}

/**
 * joining follows the server that the URL names.
 * @param {Operation[]} tokens
 */
function joining(tokens) {
  const { query } = route.value;
  const name = query.get("joining") ?? query.get("replacing");
  const token = tokens.map(tokenOf).find((candidate) => candidate.serverName === name);
  if (token) return html`<${Waiting} key=${token.secret} token=${token} />`;
  const m = name && findMember(name);
  if (!m || isDown(m)) return null;
  if (query.has("joining")) return notice("good", `${name} has joined the cluster: ${roleOf(m)}, ${m.message}`);
  return notice("quiet", `${name} is online. Its token was used or revoked, or has expired.`); // the former server may be back
}

/** @param {Operation[]} rows */
const tokenTable = (rows) =>
  table({
    id: "tokens",
    label: "Join tokens",
    rows,
    key: (op) => op.id,
    sort: "Name",
    empty: "There are no tokens.",
    columns: [
      {
        name: "Name",
        value: (op) => tokenOf(op).serverName,
        cell: (op) => link(tokenPage(tokenOf(op).serverName), tokenOf(op).serverName),
      },
      { name: "Expires", cell: (op) => (isTime(tokenOf(op).expiresAt) ? date(tokenOf(op).expiresAt) : "never") },
      { name: "Actions", kind: "actions", cell: (op) => actionButton(revokeToken(tokenOf(op).serverName, op)) },
    ],
  });

export function Members() {
  const hasTokens = isAdministrator() && isClustered();
  const operations = useResource(hasTokens ? sources.operations : null);
  const items = useOptional(useResource(sources.containers))?.map((container) => ({ container }));
  const tokens = operations.value?.filter((op) => op.class === "token" && op.status === "Running" && op.metadata?.serverName);
  const mesh = useMesh();
  const namesWithToken = (tokens ?? []).map((op) => tokenOf(op).serverName);
  const add = addMember(namesWithToken, Boolean(mesh.value?.enabled));
  const rollout = useRollout(2);
  const pendingReboots = usePendingReboots();
  const rebootButton = actionButton(reboot(rollout.value, [...pendingReboots.values()].some(Boolean)), { namesSubject: true });
  return html`
    ${heading("Members", toolbar(rebootButton, actionButton(add, { namesSubject: true, isPrimary: true })))}
    ${tokens && joining(tokens)}
    ${hasRollouts() && (rollout.value || rollout.error) && html`<div class="stack">${loaded(rollout, (r) => r && rolloutCard(r, items))}</div>`}
    ${card("", memberTable(items, 10, pendingReboots))}
    ${meshCard(mesh)}
    ${
      isClustered() &&
      grid(
        card("Roles", diagram(cluster.value.members), note("The leader is in the middle, and voters are filled.")),
        hasTokens && card("Join tokens", loaded({ ...operations, value: tokens }, tokenTable)),
      )
    }`;
}
