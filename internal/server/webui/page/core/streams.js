// The streams of a command or a console in a container.

import { asAPIError, call, get, openSockets, path } from "./api.js";

/** @import {Operation} from "./types.js" */

const refusal =
  "The browser could not open a WebSocket. A proxy in between must pass WebSockets on, and iOS may need a trusted certificate.";

/**
 * @typedef {object} Ending
 * @property {string} failure empty after a success
 * @property {boolean} isLost the connection broke before the output had ended
 * @property {boolean} [hasExited] the failure is only an exit code
 */

/**
 * @typedef {object} Session
 * @property {(data: Uint8Array<ArrayBuffer>) => void} write
 * @property {(width: number, height: number) => void} resize
 * @property {Promise<Ending>} ended
 */

/**
 * attach begins an operation with streams, and connects to them.
 * @param {string} url
 * @param {object} request
 * @param {(data: Uint8Array) => void} onOutput
 * @param {AbortSignal} signal ends the session; a command is killed
 * @returns {Promise<Session>}
 */
export async function attach(url, request, onOutput, signal) {
  /** @type {{value: Operation}} */
  const { value: operation } = await call("POST", url, request);
  const secrets = /** @type {Record<string, string>} */ (operation.metadata?.fds);
  const urls = [secrets.control, secrets[0]].map((secret) => path`/1.0/operations/${operation.id}/websocket?secret=${secret}`);
  const [control, stream] = await openSockets(...urls);

  function close() {
    control.close();
    stream.close();
  }
  let isComplete = false;
  stream.onmessage = ({ data }) => {
    isComplete = typeof data === "string"; // the server ends the output with a text message
    if (isComplete) close();
    else if (!signal.aborted) onOutput(new Uint8Array(data));
  };
  /** @type {Promise<CloseEvent>} */
  const closed = new Promise((resolve) => stream.addEventListener("close", resolve));
  closed.then(close);
  const opened = [control, stream].map((socket) => new Promise((resolve) => socket.addEventListener("open", resolve)));
  const isOpen = await Promise.race([Promise.all(opened).then(() => true), closed.then(() => false)]);
  signal.addEventListener("abort", close);
  addEventListener("pagehide", close, { signal }); // the browser may keep the page for its back button
  if (signal.aborted) close();

  return {
    write: (data) => sendIfOpen(stream, data),
    resize: (width, height) =>
      sendIfOpen(control, JSON.stringify({ command: "window-resize", args: { width: String(width), height: String(height) } })),
    ended: closed.then(async ({ wasClean }) => {
      if (isOpen && !isComplete && !wasClean) return { failure: "The connection was lost.", isLost: true };
      const ending = await endingOf(operation);
      return { ...ending, failure: ending.failure || (isOpen ? "" : refusal) };
    }),
  };
}

/** @type {(socket: WebSocket, data: string | Uint8Array<ArrayBuffer>) => void} */
function sendIfOpen(socket, data) {
  if (socket.readyState === WebSocket.OPEN) socket.send(data);
}

/** @type {(thrown: unknown) => Ending} */
export function endingAfter(thrown) {
  const { message, status } = asAPIError(thrown);
  return { failure: message, isLost: [0, 502, 503, 504].includes(status) };
}

/** @type {(operation: Operation) => Promise<Ending>} */
async function endingOf(operation) {
  try {
    /** @type {Operation} */
    const ended = await get(path`/1.0/operations/${operation.id}/wait?timeout=3`);
    return { failure: ended.err, isLost: ended.metadata?.reason === "shutting_down", hasExited: Number(ended.metadata?.return) > 0 };
  } catch (error) {
    const { failure, isLost } = endingAfter(error);
    return { failure, isLost: isLost || asAPIError(error).status === 404 }; // a restarted daemon has forgotten the operation
  }
}
