// The frame of the page: the navigation, the state of the connection, and the view that the URL names.

import { cluster, isClustered, memberStatus, watchCluster } from "./core/cluster.js";
import { html } from "./core/html.js";
import { pageURL, route } from "./core/router.js";
import { useStore } from "./core/store.js";
import { useLayoutEffect, useRef } from "./lib/hooks.js";
import { render } from "./lib/preact.js";
import { ACLs } from "./views/acls.js";
import { ContainerPage } from "./views/container/page.js";
import { Containers } from "./views/containers.js";
import { Create } from "./views/create.js";
import { Images } from "./views/images.js";
import { MemberPage } from "./views/member.js";
import { Members } from "./views/members.js";
import { Forwards, Networks } from "./views/networks.js";
import { Operations } from "./views/operations.js";
import { Overview } from "./views/overview.js";
import { Pools, Volumes } from "./views/storage.js";
import { ActionDialog } from "./widgets/action.js";
import { badge, errorText, heading, notFound, notice, preformatted } from "./widgets/parts.js";
import { TaskList } from "./widgets/task_list.js";

/** @import {Content} from "./core/html.js" */

/** @typedef {(props: {segments: string[]}) => Content} View gets the URL's segments after the section's name */

/** @type {Map<string, {title: string, view: View, detail?: View, parent?: string}>} by the URL's first segment */
const sections = new Map([
  ["", { title: "Overview", view: Overview }],
  ["containers", { title: "Containers", view: Containers, detail: ContainerPage }],
  ["create", { title: "Create a container", view: Create, parent: "containers" }],
  ["members", { title: "Members", view: Members, detail: MemberPage }],
  ["pools", { title: "Pools", view: Pools }],
  ["volumes", { title: "Volumes", view: Volumes }],
  ["networks", { title: "Networks", view: Networks }],
  ["forwards", { title: "Forwards", view: Forwards }],
  ["acls", { title: "ACLs", view: ACLs }],
  ["images", { title: "Images", view: Images }],
  ["operations", { title: "Operations", view: Operations }],
]);

const untrusted = () =>
  html`${heading("This browser is not trusted")}
    <p>Run this command on a member, or on a client that the cluster trusts, and open the link that it prints:</p>
    ${preformatted("Command", "incus webui")}
    <p>You can also import a trusted client certificate into the browser, and then restart the browser.</p>`;

function summary() {
  const { members, error, hasQuorum } = cluster.value;
  if (error) return badge("Not connected", "bad");
  if (!hasQuorum) return badge("No quorum", "bad");
  const online = members.filter((m) => memberStatus(m) === "Online").length; // an evacuated member may be off
  return isClustered() && badge(`${online} of ${members.length} members online`, online === members.length ? "good" : "doubt");
}

function banner() {
  const { self, error, hasQuorum } = cluster.value;
  if (error) return notice("bad", errorText(error));
  const cause = html`<p>${self} cannot reach a leader. Changes are refused, and this page may be out of date. Containers keep running,
    unless automatic failover protects them. The overview has the doctor's findings.</p>`;
  return !hasQuorum && notice("bad", cause);
}

/** @param {string} current */
function navigation(current) {
  const listed = [...sections].filter(([, section]) => !section.parent);
  return html`<nav aria-label="Sections">
    ${listed.map(([name, { title }]) => html`<a href=${pageURL(name)} aria-current=${name === current ? "page" : undefined}>${title}</a>`)}
  </nav>`;
}

function App() {
  const { access, self } = useStore(cluster);
  const [name = "", ...segments] = useStore(route).segments;
  const section = sections.get(name);
  const isTrusted = access === "administrator" || access === "restricted";

  // The tabs of a container are one view.
  const viewKey = [name, ...segments.slice(0, section?.detail ? 2 : undefined)].join("/");
  const shownKey = useRef(viewKey);
  const main = useRef(/** @type {HTMLElement | null} */ (null));
  useLayoutEffect(() => {
    if (shownKey.current !== viewKey) {
      scrollTo(0, 0);
      main.current?.focus({ preventScroll: true });
    }
    shownKey.current = viewKey;
    document.title = [main.current?.querySelector("h1")?.textContent, self || "incusd"].filter(Boolean).join(" · ");
  });

  const view = (segments.length > 0 && section?.detail) || section?.view;
  const content = view ? html`<${view} key=${viewKey} segments=${segments} />` : notFound("page", pageURL(), "overview");
  return html`
    <header id="top">
      <button type="button" class="skip" onClick=${() => main.current?.focus()}>Skip to the content</button>
      <a class="brand" href=${pageURL()}><img src="/ui/icon.svg" alt="" /> ${self || "incusd"}</a>
      <span id="summary">${summary()}</span>
      ${isTrusted && navigation(section?.parent ?? name)}
    </header>
    <main ref=${main} tabindex="-1">
      <div id="problem">${banner()}</div>
      ${isTrusted && content}${access === "untrusted" && untrusted()}
    </main>
    <${TaskList} />
    <${ActionDialog} />`;
}

render(html`<${App} />`, /** @type {HTMLElement} */ (document.getElementById("app")));
watchCluster();
