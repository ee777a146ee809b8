// The page of a browser that the server does not trust, and the account of one that it trusts.

import { logout, permissionsOf } from "../actions/clients.js";
import { asAPIError, path } from "../core/api.js";
import { cluster, isAdministrator, refreshCluster, wasTrusted } from "../core/cluster.js";
import { html } from "../core/html.js";
import { leftover, linkedToken, logIn, parseToken } from "../core/login.js";
import { urlSource, useResource } from "../core/resource.js";
import { useStore } from "../core/store.js";
import { useLayoutEffect, useState } from "../lib/hooks.js";
import { actionButton } from "../widgets/action.js";
import { textField, useFormValues } from "../widgets/fields.js";
import { Icon } from "../widgets/icons.js";
import { button, card, errorText, heading, note, notice, preformatted, toolbar } from "../widgets/parts.js";

/** @import {APIError} from "../core/api.js" */

/** A member serves only HTTPS, so this page has come through incus webui, which accepts only the token of its own link. */
const isProxied = location.protocol === "http:";

/**
 * TokenForm waits for a click also with the token of a member's link. Otherwise a mail scanner would use the token up, and any
 * site could log the browser in as somebody else.
 * @param {{linked: string}} props
 */
function TokenForm({ linked }) {
  const { values, attributes } = useFormValues();
  const [error, setError] = useState(/** @type {APIError | null} */ (null));
  const [isBusy, setBusy] = useState(false);
  const name = parseToken(values.token ?? "")?.name;
  /** @param {SubmitEvent} event */
  async function submit(event) {
    event.preventDefault();
    if (isBusy) return;
    setBusy(true);
    setError(null);
    await logIn(values.token ?? "").then(refreshCluster, (thrown) => setError(asAPIError(thrown)));
    setBusy(false);
  }
  return html`<form ...${attributes} onSubmit=${submit}>
    ${textField("token", "Token", { required: true, defaultValue: linked })}
    ${error && notice("bad", errorText(error))}
    <button type="submit" class="primary" aria-disabled=${isBusy}>${name ? `Log in as ${name}` : "Log in"}</button>
  </form>`;
}

const otherLogins = () =>
  html`<details>
    <summary>Other ways to log in</summary>
    <p>For a single session over SSH, run this command on this computer, and open the link that it prints:</p>
    ${preformatted("Tunnel", `ssh -t -L 8080:127.0.0.1:8080 ${location.hostname.replace(/[[\]]/g, "")} incus webui --port 8080`)}
    <p>You can also import a trusted client certificate into the browser, and then restart the browser.</p>
  </details>`;

/**
 * ProxyLogin redeems the link of incus webui.
 * @param {{linked: string}} props
 */
function ProxyLogin({ linked }) {
  const [error, setError] = useState(/** @type {APIError | null} */ (null));
  useLayoutEffect(() => {
    if (linked) logIn(linked).then(refreshCluster, (thrown) => setError(asAPIError(thrown)));
  }, [linked]);
  if (error) return notice("bad", errorText(error));
  return note(linked ? "Logging in…" : html`Run <code>incus webui</code>, and open the link that it prints.`);
}

/** @param {string} fingerprint */
const leftoverNotice = (fingerprint) =>
  notice(
    "doubt",
    "This browser has deleted its key, but the server has not confirmed the logout. An administrator can remove the entry with ",
    html`<code>incus config trust remove ${fingerprint.slice(0, 12)}</code>`,
  );

export function Login() {
  const linked = useStore(linkedToken);
  useLayoutEffect(() => () => linkedToken.set(""), []);
  if (isProxied) {
    return html`<div class="login">${card("", heading("Log in"), html`<${ProxyLogin} key=${linked} linked=${linked} />`)}</div>`;
  }
  return html`<div class="login">
    ${card(
      "",
      heading("Log in"),
      leftover && leftoverNotice(leftover),
      wasTrusted() && notice("doubt", "The server no longer trusts this browser."),
      !linked && html`<p>Ask an administrator for a token, or run this command on a member:</p>`,
      !linked && preformatted("Command", "incus config trust add my-browser"),
      html`<${TokenForm} key=${linked} linked=${linked} />`,
      note(`A token works once. This browser then stays logged in at ${location.host} until you log out.`),
      otherLogins(),
    )}
  </div>`;
}

/** UnusedLink explains why a login link has no effect in a browser that is logged in. */
export function UnusedLink() {
  const text = html`<span>This browser is already logged in, so the link was not used. To use it, log out and open it again.</span>`;
  const dismiss = button("close", "Dismiss", () => linkedToken.set(""));
  return useStore(linkedToken) && notice("doubt", toolbar(text, dismiss));
}

export function Account() {
  const { user, isLocal } = useStore(cluster);
  /** @type {import("../core/resource.js").Resource<import("../core/types.js").Client>} */
  const certificate = useResource(isLocal ? null : urlSource(path`/1.0/certificates/${user}`, Infinity));
  const client = certificate.value; // the fingerprint stands in for its name
  const name = isLocal ? user : client?.name || user.slice(0, 12);
  return html`<section id="account" aria-label="Account">
    <p><${Icon} name="user" /> <strong>${name}</strong></p>
    <small>${client ? permissionsOf(client) : isAdministrator() && "Administrator"}</small>
    ${actionButton(logout(name))}
  </section>`;
}
