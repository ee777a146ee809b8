// A container's console output and log files.

import { asAPIError, download, getText, path } from "../../core/api.js";
import { needsMember } from "../../core/cluster.js";
import { containerURL, isRunning } from "../../core/containers.js";
import { counted, incus } from "../../core/format.js";
import { html } from "../../core/html.js";
import { urlSource, useOptional, useResource } from "../../core/resource.js";
import { route } from "../../core/router.js";
import { attach, endingAfter } from "../../core/streams.js";
import { useEffect, useLayoutEffect, useMemo, useRef, useState } from "../../lib/hooks.js";
import { commandBox } from "../../widgets/action.js";
import { button, card, errorText, loaded, note, notice, toolbar } from "../../widgets/parts.js";
import { filterField, queryChoice } from "../../widgets/table.js";

/** @import {Resource} from "../../core/resource.js" */

/** How many characters at the end of a log are shown. */
const maxLength = 200_000;

/** How many characters at the end of a log are searched. */
const maxSearched = 4_000_000;

/** How many of the last matching lines are shown. */
const maxMatches = 1000;

/** Milliseconds between two updates of a growing log. */
const updatePause = 200;

// biome-ignore lint/suspicious/noControlCharactersInRegex: it matches escape sequences and control characters
export const controls = /\x1b\[[0-?]*[ -/]*[@-~]|\x1b\][^\x07\x1b\n]*(\x07|\x1b\\)|[\x00-\x08\x0b-\x1f\x7f]/g;

/** @param {string} text */
const tail = (text) => ({
  remark: text.length > maxLength ? "Only the end of the log is shown." : "",
  content: text.slice(-maxLength).replace(controls, "") || "The log is empty.",
});

/**
 * search returns the lines that contain a phrase in any case, and marks its first occurrence in each.
 * @param {string} text
 * @param {string} phrase
 */
function search(text, phrase) {
  const pattern = new RegExp(phrase.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&"), "i");
  const lines = text.slice(-maxSearched).replace(controls, "").split("\n");
  const matches = lines.filter((line) => pattern.test(line));
  const remarks = [
    `${counted(matches.length, "matching line")}.`,
    matches.length > maxMatches && `The last ${maxMatches.toLocaleString()} are shown.`,
    text.length >= maxSearched && "Only the end of the log was searched.",
  ];
  const content = matches.slice(-maxMatches).map((line) => {
    const start = line.search(pattern);
    const end = start + phrase.length;
    return [line.slice(0, start), html`<mark>${line.slice(start, end)}</mark>`, `${line.slice(end)}\n`];
  });
  return { remark: remarks.filter(Boolean).join(" "), content };
}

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
  const phrase = route.value.query.get("filter");
  const { remark, content } = useMemo(() => (phrase ? search(text, phrase) : tail(text)), [text, phrase]);
  return html`
    ${remark && note(remark)}
    <pre ref=${box} class="log" role="group" aria-label="Log" tabindex="0">${content}</pre>`;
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
      received += decoder.decode(data, { stream: true });
      if (received.length > 2 * maxSearched) received = received.slice(-maxSearched);
    }
    const timer = setInterval(() => setText(received), updatePause);
    attach(url, { type: "log" }, append, controller.signal)
      .then((session) => session.ended)
      .catch(endingAfter)
      .then((ending) => setFailure(ending.failure || "The container has stopped."));
    return () => {
      clearInterval(timer);
      controller.abort();
    };
  }, [url]);
  // A proxy without WebSockets can send only the stored log.
  const log = failure && !text ? html`<${Stored} url=${url} />` : html`<${LogText} text=${text} />`;
  return html`${failure && notice("doubt", `The log is no longer followed. ${failure}`)}${log}`;
}

/** @param {{item: import("../../core/inventory.js").Item, samples: import("../../core/sources.js").Usage[]}} props */
export function Logs({ item: { container: c }, samples }) {
  const obstacle = needsMember(c.location);
  /** @type {Resource<string[]>} */
  const urls = useResource(obstacle ? null : urlSource(containerURL(c, "/logs"), 30));
  const logs = useOptional(urls) ?? [];
  const [downloadError, setDownloadError] = useState(/** @type {import("../../core/api.js").APIError | null} */ (null));
  if (obstacle) return notice("doubt", obstacle);

  const files = logs.map((url) => decodeURIComponent(new URL(url, location.origin).pathname.split("/").at(-1) ?? ""));
  const file = route.value.query.get("file");
  const consoleURL = containerURL(c, "/console");
  const run = samples.at(-1)?.state.started_at;
  const output = isRunning(c) ? run && html`<${Followed} key=${run} url=${consoleURL} />` : html`<${Stored} url=${consoleURL} />`;
  const command = file ? ["info", c.name, `--show-log=${file}`] : ["console", c.name, "--show-log", isRunning(c) && "--follow"];
  const url = file ? containerURL(c, path`/logs/${file}`) : consoleURL;
  function save() {
    setDownloadError(null);
    download(url, `${c.name}-${file ?? "console.log"}`).catch((error) => setDownloadError(asAPIError(error)));
  }
  return card(
    "",
    toolbar(
      queryChoice("file", "Log", [["", "Console output"], ...files.map((name) => /** @type {[string, string]} */ ([name, name]))]),
      filterField("Search the log", "Search"),
      button("download", "Download", save),
    ),
    downloadError && notice("bad", errorText(downloadError)),
    file ? html`<${Stored} url=${url} />` : output,
    commandBox([incus(c.project, ...command)]),
  );
}
