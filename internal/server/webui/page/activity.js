// The progress and outcome of the operations that this page has started.

import { get } from "./api.js";
import { element, find, status } from "./view.js";

/** @typedef {import("./types.js").Operation} Operation */

/**
 * @param {Operation} operation
 * @returns {string}
 */
const progressOf = (operation) =>
  Object.entries(operation.metadata ?? {}).filter(([key]) => key.endsWith("_progress")).map(([, text]) => text).join("; ");

/**
 * follow waits for the end of an operation. It polls without timers: browsers delay those in background tabs for longer
 * than the server keeps an ended operation.
 * @param {Operation} operation
 * @param {(progress: string) => void} report
 * @returns {Promise<Operation>} rejects unless the operation has succeeded
 */
async function follow(operation, report) {
  while (operation.status_code < 200) {
    report(progressOf(operation));
    operation = await get(`/1.0/operations/${operation.id}/wait?timeout=1`);
  }
  if (operation.status_code !== 200) throw new Error(operation.err);
  return operation;
}

/**
 * track shows an operation from its request to its outcome. A plain success stays until the next operation; errors and
 * notes stay until they are dismissed.
 * @param {string} title
 * @param {Promise<{value: Operation}>} request
 * @returns {Promise<void>} resolves when the operation has ended, also after a failure
 */
export async function track(title, request) {
  const entry = element("li", {});
  const dismiss = element("button", {}, "Dismiss");
  dismiss.addEventListener("click", () => entry.remove());
  /** @type {(tone: string, text: string, ...rest: Node[]) => void} */
  const report = (tone, text, ...rest) => entry.replaceChildren(status(title, tone), element("p", {}, text), ...rest);
  report("doubt", "In progress");
  for (const done of document.querySelectorAll("#activity .done")) done.remove();
  find("#activity").append(entry);
  try {
    const ended = await follow((await request).value, (progress) => report("doubt", progress || "In progress"));
    const notes = ended.metadata?.remains;
    report("good", notes ? `Done. ${notes}` : "Done", dismiss);
    entry.classList.toggle("done", !notes);
  } catch (error) {
    report("bad", error.message, dismiss);
  }
}
