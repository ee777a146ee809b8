// The streams of a command or a console in a container.

import { asAPIError, call, get, openSocket, path } from "./api.js";

/** @import {Operation} from "./types.js" */

const refusal = "The browser could not open a WebSocket. If a proxy is in between, it must pass WebSockets on.";

/**
 * @typedef {object} Session
 * @property {(data: Uint8Array<ArrayBuffer>) => void} write
 * @property {(width: number, height: number) => void} resize
 * @property {Promise<string>} ended resolves with the reason of a failure, or with ""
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
  const [control, stream] = [secrets.control, secrets[0]].map((secret) =>
    openSocket(path`/1.0/operations/${operation.id}/websocket?secret=${secret}`),
  );

  function close() {
    control.close();
    stream.close();
  }
  // The server ends the output with a text message.
  stream.onmessage = ({ data }) => (typeof data === "string" ? close() : onOutput(new Uint8Array(data)));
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
    ended: closed.then(async () => (await failureOf(operation)) || (isOpen ? "" : refusal)),
  };
}

/** @type {(socket: WebSocket, data: string | Uint8Array<ArrayBuffer>) => void} */
function sendIfOpen(socket, data) {
  if (socket.readyState === WebSocket.OPEN) socket.send(data);
}

/** @param {Operation} operation */
async function failureOf(operation) {
  try {
    /** @type {Operation} */
    const ended = await get(path`/1.0/operations/${operation.id}/wait?timeout=3`);
    return ended.err;
  } catch (error) {
    return asAPIError(error).message;
  }
}
