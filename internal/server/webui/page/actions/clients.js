// Actions on trusted clients, their tokens, and this browser's login.

import { path } from "../core/api.js";
import { cluster, needsAdministrator, reloadPage } from "../core/cluster.js";
import { credential } from "../core/credential.js";
import { incus } from "../core/format.js";
import { html } from "../core/html.js";
import { logOut } from "../core/login.js";
import { navigate, pageURL } from "../core/router.js";
import { checkField, choiceField, textField } from "../widgets/fields.js";

/** @import {Client, Operation, Project} from "../core/types.js" */
/** @import {Action} from "../widgets/action.js" */
/** @import {Values} from "../widgets/fields.js" */

/** @param {Pick<Client, "type" | "restricted" | "projects">} client */
export function permissionsOf({ type, restricted, projects }) {
  if (restricted && projects.length === 0) return "No project";
  if (type === "metrics") return restricted ? `Metrics of ${projects.join(", ")}` : "Metrics";
  return restricted ? `Project${projects.length > 1 ? "s" : ""} ${projects.join(", ")}` : "Administrator";
}

/** @param {Operation} token */
export const invitationPage = (token) => pageURL("clients") + path`?invited=${token.id}`;

/** @param {string} fingerprint */
const removalCommand = (fingerprint) => incus("", "config", "trust", "remove", fingerprint.slice(0, 12));

/** @type {(allProjects: Project[]) => Action} */
export function addUser(allProjects) {
  /** @param {Values} values */
  const chosen = (values) => allProjects.filter((project) => values[`project_${project.name}`]);
  return {
    verb: "Add",
    subject: "a user",
    obstacle: needsAdministrator(),
    body: (values) => [
      html`<p>This issues a token with which one browser or one <code>incus</code> client can log in, once.</p>`,
      textField("name", "Name", { required: true, placeholder: "jane-laptop", help: "The audit log shows this name." }),
      choiceField("access", "Permissions", [
        ["restricted", "Only the chosen projects"],
        ["all", "Administrator"],
      ]),
      values.access === "all"
        ? html`<p class="doubt">An administrator can become root on every member.</p>`
        : allProjects.map(({ name }) => checkField(`project_${name}`, name)),
    ],
    isReady: (values) => values.access === "all" || chosen(values).length > 0,
    steps(values) {
      const name = values.name?.trim();
      const restricted = values.access !== "all";
      const projects = chosen(values).map((project) => project.name);
      const request = { name, type: "client", token: true, restricted, projects };
      const flags = restricted ? ["--restricted", `--projects=${projects.join(",")}`] : [];
      return [
        {
          command: incus("", "config", "trust", "add", name, ...flags),
          run: async (task) => navigate(invitationPage(await task.request("POST", "/1.0/certificates", request))),
        },
      ];
    },
  };
}

/** @type {(name: string, token: Operation) => Action} */
export const revokeInvitation = (name, token) => ({
  verb: "Revoke",
  icon: "close",
  subject: `the token of ${name}`,
  isDestructive: true,
  obstacle: needsAdministrator(),
  body: () => html`<p>Nobody can log in with this token or its link afterwards.</p>`,
  steps: () => [
    {
      command: incus("", "config", "trust", "revoke-token", name),
      run: (task) => task.request("DELETE", path`/1.0/operations/${token.id}`),
    },
  ],
});

/** @type {(client: Client) => Action} */
export const revokeClient = ({ name, fingerprint }) => ({
  verb: "Revoke",
  icon: "close",
  subject: `the access of ${name}`,
  isDestructive: true,
  obstacle: needsAdministrator(),
  body: () => [
    html`<p>This removes ${name} from the trust store, and ends its terminals. Its containers keep running.</p>`,
    fingerprint === cluster.value.user && html`<p class="bad">This is your own access. You will need a new token to log in.</p>`,
  ],
  steps: () => [{ command: removalCommand(fingerprint), run: (task) => task.request("DELETE", path`/1.0/certificates/${fingerprint}`) }],
});

/** @type {(name: string) => Action} */
export function logout(name) {
  const { user } = cluster.value;
  const otherLogin =
    location.protocol === "https:"
      ? "This browser presents a client certificate. To log out, remove it in the browser's settings."
      : "This login lasts as long as the command incus webui. To log out, press Ctrl+C there.";
  return {
    verb: "Log out",
    icon: "logout",
    subject: name,
    obstacle: credential?.fingerprint === user ? "" : otherLogin,
    body: () => html`<p>This ends the login in all tabs, and the commands in their terminals. You will need a new token to log in.</p>`,
    steps: () => [{ command: removalCommand(user), run: () => logOut(user).then(reloadPage) }],
  };
}
