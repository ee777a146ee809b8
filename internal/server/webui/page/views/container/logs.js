// A container's console output and log files.

import { asAPIError, getText, path } from "../../core/api.js";
import { needsMember } from "../../core/cluster.js";
import { containerURL, isRunning } from "../../core/containers.js";
import { incus } from "../../core/format.js";
import { html } from "../../core/html.js";
import { urlSource, useResource } from "../../core/resource.js";
import { route } from "../../core/router.js";
import { attach } from "../../core/streams.js";
import { useEffect, useLayoutEffect, useRef, useState } from "../../lib/hooks.js";
import { commandBox } from "../../widgets/action.js";
import { card, loaded, note, notice, toolbar } from "../../widgets/parts.js";
import { queryChoice } from "../../widgets/table.js";

/** @import {Resource} from "../../core/resource.js" */

/** How many characters at the end of a log are shown. */
const maxLength = 200_000;

/** Milliseconds between two updates of a growing log. */
const updatePause = 200;

// biome-ignore lint/suspicious/noControlCharactersInRegex: it matches escape sequences and control characters
const controls = /\x1b\[[0-?]*[ -/]*[@-~]|\x1b\][^\x07\x1b\n]*(\x07|\x1b\\)|[\x00-\x08\x0b-\x1f\x7f]/g;

/**
 * LogText stays scrolled to the end, unless the user has scrolled away from it.
 * @param {{text: string}} props
 */
function LogText({ text }) {
  const box = useRef(/** @type {HTMLElement | null} */ (null));
  const isAtEnd = !box.current || box.current.scrollHeight - box.current.scrollTop - box.current.clientHeight < 20;
  useLayoutEffect(() => {
    if (isAtEnd) box.current?.scrollTo(0, box.current.scrollHeight);
  });
  return html`
    ${text.length >= maxLength && note("Only the end of the log is shown.")}
    <pre ref=${box} class="log" role="group" aria-label="Log" tabindex="0">${text.slice(-maxLength).replace(controls, "") || "The log is empty."}</pre>`;
}

/** @param {{url: string}} props */
function Stored({ url }) {
  const resource = useResource({ key: `text of ${url}`, load: () => getText(url), seconds: Infinity });
  return loaded(resource, (text) => html`<${LogText} text=${text} />`);
}

/** @param {{url: string}} props */
function Followed({ url }) {
  const [text, setText] = useState("");
  const [failure, setFailure] = useState("");
  useEffect(() => {
    const controller = new AbortController();
    const decoder = new TextDecoder();
    let received = "";
    /** @param {Uint8Array} data */
    function append(data) {
      received = (received + decoder.decode(data, { stream: true })).slice(-maxLength);
    }
    const timer = setInterval(() => setText(received), updatePause);
    attach(url, { type: "log" }, append, controller.signal)
      .then((session) => session.ended)
      .catch((error) => asAPIError(error).message)
      .then((reason) => setFailure(reason || "The container has stopped."));
    return () => {
      clearInterval(timer);
      controller.abort();
    };
  }, [url]);
  // A member of release 0.3.0, or a proxy without WebSockets, can send only the stored log.
  const log = failure && !text ? html`<${Stored} url=${url} />` : html`<${LogText} text=${text} />`;
  return html`${failure && notice("doubt", `The log is no longer followed. ${failure}`)}${log}`;
}

/** @param {{item: import("../../core/inventory.js").Item, samples: import("../../core/sources.js").Usage[]}} props */
export function Logs({ item: { container: c }, samples }) {
  const obstacle = needsMember(c.location);
  /** @type {Resource<string[]>} */
  const urls = useResource(obstacle ? null : urlSource(containerURL(c, "/logs"), 30));
  if (obstacle) return notice("doubt", obstacle);

  const files = (urls.value ?? []).map((url) => decodeURIComponent(new URL(url, location.origin).pathname.split("/").at(-1) ?? ""));
  const file = route.value.query.get("file");
  const consoleURL = containerURL(c, "/console");
  const run = samples.at(-1)?.state.started_at;
  const output = isRunning(c) ? run && html`<${Followed} key=${run} url=${consoleURL} />` : html`<${Stored} url=${consoleURL} />`;
  const command = file ? ["info", c.name, `--show-log=${file}`] : ["console", c.name, "--show-log", isRunning(c) && "--follow"];
  return card(
    "",
    toolbar(queryChoice("file", "Log", [["", "Console output"], ...files.map((name) => /** @type {[string, string]} */ ([name, name]))])),
    file ? html`<${Stored} url=${containerURL(c, path`/logs/${file}`)} />` : output,
    commandBox([incus(c.project, ...command)]),
  );
}
