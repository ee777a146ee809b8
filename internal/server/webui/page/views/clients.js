// The trusted clients, and the tokens that admit new ones.

import { addUser, invitationPage, permissionsOf, revokeClient, revokeInvitation } from "../actions/clients.js";
import { cluster, isAdministrator } from "../core/cluster.js";
import { base64, utf8 } from "../core/encoding.js";
import { date } from "../core/format.js";
import { html } from "../core/html.js";
import { loginLink } from "../core/login.js";
import { urlSource, useOptional, useResource } from "../core/resource.js";
import { route } from "../core/router.js";
import * as sources from "../core/sources.js";
import { actionButton } from "../widgets/action.js";
import { Copyable } from "../widgets/copy.js";
import { card, heading, link, loaded, note, toolbar } from "../widgets/parts.js";
import { filterField, table } from "../widgets/table.js";

/** @import {Client, Operation} from "../core/types.js" */

/** @typedef {{request: Client, fingerprint: string, addresses: string[], secret: string, expiresAt?: string}} Token */

/** @type {import("../core/resource.js").Source<Client[]>} */
const certificates = urlSource("/1.0/certificates?recursion=1", 10);

/** @param {Operation} operation */
const tokenOf = (operation) => /** @type {Token} */ (operation.metadata);

/** @param {Operation} operation */
const nameOf = (operation) => tokenOf(operation).request.name;

/** @param {Token} token */
function invitation({ request, fingerprint, addresses, secret, expiresAt = "0001-01-01T00:00:00Z" }) {
  const text = base64(utf8(JSON.stringify({ client_name: request.name, fingerprint, addresses, secret, expires_at: expiresAt })));
  // The address of incus webui or of a tunnel is of no use on another computer.
  const isLoopback = ["127.0.0.1", "[::1]", "localhost"].includes(location.hostname);
  const url = loginLink(isLoopback ? `https://${addresses[0]}` : location.origin, text);
  return card(
    `Waiting for ${request.name} to log in`,
    html`<p>Send the link or the token privately: whoever uses either first gets the access.</p>`,
    html`<${Copyable} key=${url} label="Link" text=${url} />`,
    html`<p>The token is for the login page of any member, or for <code>incus remote add NAME TOKEN</code>.</p>`,
    html`<${Copyable} key=${text} label="Token" text=${text} />`,
    note(html`If the browser warns about the server's certificate, its SHA-256 fingerprint must be <code>${fingerprint}</code>.`),
  );
}

/** @param {Client[]} all */
const clientTable = (all) =>
  table({
    label: "Trusted clients",
    rows: all.filter((client) => client.type !== "server"),
    key: (client) => client.fingerprint,
    sort: "Name",
    empty: "There are no trusted clients. Add a user to log in from another computer.",
    columns: [
      { name: "Name", value: (client) => client.name + (client.fingerprint === cluster.value.user ? " (you)" : "") },
      { name: "Permissions", kind: "text", value: permissionsOf },
      { name: "Description", kind: "text", value: (client) => client.description },
      {
        name: "Fingerprint",
        value: (client) => client.fingerprint,
        cell: (client) => html`<code>${client.fingerprint.slice(0, 12)}</code>`,
      },
      { name: "Actions", kind: "actions", cell: (client) => actionButton(revokeClient(client)) },
    ],
  });

/** @param {Operation[]} rows */
const tokenTable = (rows) =>
  table({
    id: "tokens",
    label: "Unused tokens",
    rows,
    key: (op) => op.id,
    sort: "Name",
    empty: "There are no unused tokens.",
    columns: [
      { name: "Name", value: nameOf, cell: (op) => link(invitationPage(op), nameOf(op)) },
      { name: "Permissions", kind: "text", value: (op) => permissionsOf(tokenOf(op).request) },
      { name: "Expires", cell: (op) => date(tokenOf(op).expiresAt) },
      { name: "Actions", kind: "actions", cell: (op) => actionButton(revokeInvitation(nameOf(op), op)) },
    ],
  });

export function Clients() {
  const clients = useResource(certificates);
  const projects = useOptional(useResource(sources.projects));
  const operations = useResource(isAdministrator() ? sources.operations : null);
  const tokens = operations.value?.filter((op) => op.class === "token" && op.status === "Running" && op.metadata?.request);
  const invited = tokens?.find((op) => op.id === route.value.query.get("invited"));
  const add = projects && actionButton(addUser(projects), { namesSubject: true, isPrimary: true });
  return html`
    ${heading("Users", toolbar(filterField("Filter the users"), add))}
    ${invited && invitation(tokenOf(invited))}
    ${card("Trusted clients", loaded(clients, clientTable))}
    ${isAdministrator() && card("Unused tokens", loaded({ ...operations, value: tokens }, tokenTable))}`;
}
