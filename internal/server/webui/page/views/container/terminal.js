// A shell in a container, or its console.

import { asAPIError } from "../../core/api.js";
import { needsMember } from "../../core/cluster.js";
import { containerURL, isRunning } from "../../core/containers.js";
import { incus } from "../../core/format.js";
import { html } from "../../core/html.js";
import { route } from "../../core/router.js";
import { attach } from "../../core/streams.js";
import { useEffect, useRef, useState } from "../../lib/hooks.js";
import { commandBox } from "../../widgets/action.js";
import { card, notice, toolbar } from "../../widgets/parts.js";
import { queryChoice } from "../../widgets/table.js";

/** @import {Identity} from "../../core/containers.js" */

const shell = ["sh", "-c", "command -v bash >/dev/null && exec bash || exec sh"];

/**
 * runSession connects a terminal in the element to the container, until the signal aborts. It returns why the session has ended.
 * @param {HTMLElement} element
 * @param {Identity} c
 * @param {boolean} isConsole
 * @param {AbortSignal} signal
 */
async function runSession(element, c, isConsole, signal) {
  const { openTerminal } = await import("../../widgets/terminal.js"); // the largest part of the page
  signal.throwIfAborted();
  const { terminal, write, dispose } = openTerminal(element);
  signal.addEventListener("abort", dispose);
  const size = { width: terminal.cols, height: terminal.rows };
  const exec = { ...size, command: shell, interactive: true, "wait-for-websocket": true, environment: { TERM: "xterm-256color" } };
  const url = containerURL(c, isConsole ? "/console" : "/exec");
  const session = await attach(url, isConsole ? { ...size, type: "console" } : exec, write, signal);
  terminal.onData((text) => session.write(new TextEncoder().encode(text)));
  terminal.onBinary((text) => session.write(Uint8Array.from(text, (character) => character.charCodeAt(0))));
  terminal.onResize(({ cols, rows }) => session.resize(cols, rows));
  terminal.focus();
  return (await session.ended) || "The session has ended.";
}

/** @param {Identity & {isConsole: boolean}} props */
function Session({ project, name, isConsole }) {
  const box = useRef(/** @type {HTMLElement | null} */ (null));
  const [number, setNumber] = useState(0);
  const [ending, setEnding] = useState("");
  useEffect(() => {
    const controller = new AbortController();
    setEnding("");
    runSession(/** @type {HTMLElement} */ (box.current), { project, name }, isConsole, controller.signal)
      .catch((error) => asAPIError(error).message)
      .then((reason) => controller.signal.aborted || setEnding(reason));
    return () => controller.abort();
  }, [project, name, isConsole, number]);
  const again = html`<button type="button" onClick=${() => setNumber(number + 1)}>Connect again</button>`;
  return html`${ending && notice("doubt", toolbar(html`<span>${ending}</span>`, again))}<div class="screen"><div ref=${box} /></div>`;
}

/** @param {{item: import("../../core/inventory.js").Item}} props */
export function TerminalTab({ item: { container: c } }) {
  const isConsole = route.value.query.has("console");
  // An open session outlasts a short failure of the connection or a freeze.
  const hasBegun = useRef(false);
  const obstacle = needsMember(c.location) || (isRunning(c) ? "" : "The container is not running.");
  hasBegun.current ||= !obstacle;
  const kinds = queryChoice("console", "Kind of terminal", [
    ["", "Shell"],
    ["1", "Console"],
  ]);
  return card(
    "",
    toolbar(kinds, html`<span class="quiet">Shift+Tab leaves the terminal. Leaving this tab ends the session.</span>`),
    hasBegun.current ? html`<${Session} project=${c.project} name=${c.name} isConsole=${isConsole} />` : notice("doubt", obstacle),
    commandBox([isConsole ? incus(c.project, "console", c.name) : incus(c.project, "exec", c.name, "--", ...shell)]),
  );
}
