// The parts around every view: the state of the connection, and the list of open terminals.

import { cluster, isClustered, isDown } from "../core/cluster.js";
import { containerKey, containerPage, containerURL } from "../core/containers.js";
import { qualified } from "../core/format.js";
import { html } from "../core/html.js";
import { optionalSource, useOptional, useResource } from "../core/resource.js";
import { useStore } from "../core/store.js";
import { useLayoutEffect } from "../lib/hooks.js";
import { Icon } from "../widgets/icons.js";
import { badge, errorText, link, notice, toolbar } from "../widgets/parts.js";
import { terminals } from "../widgets/terminal_session.js";

/** How many other members the banner offers. */
const maxAlternatives = 5;

export function summary() {
  const { members, error, hasQuorum } = cluster.value;
  if (error) return badge("Not connected", "bad");
  if (!hasQuorum) return badge("No quorum", "bad");
  const online = members.filter((m) => !isDown(m)).length;
  const evacuated = members.filter((m) => m.status === "Evacuated").length;
  const text = `${online} of ${members.length} members online${evacuated > 0 ? `, ${evacuated} evacuated` : ""}`;
  return isClustered() && badge(text, online === members.length && evacuated === 0 ? "good" : "doubt");
}

/** alternatives links to the current view on other members. */
function alternatives() {
  const { members, self } = cluster.value;
  const others = members.filter((m) => m.server_name !== self && !isDown(m) && m.url.startsWith("https://")).slice(0, maxAlternatives);
  const links = others.map((m) => link(m.url + location.pathname, m.server_name));
  return links.length > 0 && toolbar(html`<span>Try another member, which may ask you to log in:</span>`, links);
}

/** @param {import("../core/api.js").APIError[]} failures of the data that the view can do without */
export function banner(failures) {
  const { self, error, hasQuorum, loadedAt } = cluster.value;
  const age = loadedAt && html`<p>The data below are from ${loadedAt.toLocaleTimeString()} or earlier. The page keeps trying.</p>`;
  if (error) return notice("bad", errorText(error), age, alternatives());
  const cause = html`<p>${self} cannot reach a leader. Changes are refused, and this page may be out of date. Containers keep running,
    unless automatic failover protects them. The overview has the doctor's findings.</p>`;
  if (!hasQuorum) return notice("bad", cause);
  const distinct = [...new Map(failures.map((failure) => [failure.message, failure])).values()];
  return (
    distinct.length > 0 && notice("bad", html`<p>Some data could not be loaded, so this view is incomplete.</p>`, distinct.map(errorText))
  );
}

/**
 * TerminalLink discards an ended terminal once its container is deleted or renamed.
 * @param {{session: import("../widgets/terminal_session.js").TerminalSession}} props
 */
function TerminalLink({ session }) {
  const { container, isConsole } = session;
  const source = { ...optionalSource(containerURL(container), 10), key: `terminal of ${containerKey(container)}` };
  const isGone = useOptional(useResource(session.isLive() ? null : source)) === null;
  useLayoutEffect(() => {
    if (isGone) session.discard();
  }, [isGone]);
  const text = `${qualified(container)}${isConsole ? " console" : ""}${session.isLive() ? "" : " (ended)"}`;
  return link(containerPage(container, "terminal") + (isConsole ? "?console=1" : ""), html`<${Icon} name="terminal" />${text}`);
}

export function OpenTerminals() {
  const links = useStore(terminals)
    .filter((session) => session.isUsed)
    .map((session) => html`<${TerminalLink} key=${session} session=${session} />`);
  return links.length > 0 && html`<nav aria-label="Terminals"><small>Terminals</small>${links}</nav>`;
}
