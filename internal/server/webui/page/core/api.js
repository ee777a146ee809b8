// Requests to the REST API.

/** Milliseconds. The daemon answers or refuses sooner; removing a member takes longest. */
const readTimeout = 60_000;
const writeTimeout = 120_000;

/** An APIError is a refusal by the server or, with the status 0, the lack of a response. */
export class APIError extends Error {
  /**
   * @param {string} message
   * @param {number} status
   * @param {string} hint the next step
   */
  constructor(message, status, hint) {
    super(message);
    this.status = status;
    this.hint = hint;
  }
}

/** @type {(error: unknown) => APIError} */
export const asAPIError = (error) =>
  error instanceof APIError ? error : new APIError(error instanceof Error ? error.message : String(error), 0, "");

/**
 * path is a template tag that escapes each value as one segment or parameter of a URL.
 * @param {TemplateStringsArray} strings
 * @param {string[]} values
 */
export const path = (strings, ...values) => String.raw(strings, ...values.map(encodeURIComponent));

/**
 * send returns the text and the headers of a successful response.
 * @param {string} method
 * @param {string} url
 * @param {unknown} [body]
 * @param {Record<string, string>} [headers]
 */
async function send(method, url, body, headers) {
  const signal = AbortSignal.timeout(method === "GET" ? readTimeout : writeTimeout);
  let response;
  let text;
  try {
    response = await fetch(url, { method, headers, signal, body: JSON.stringify(body), cache: "no-store" });
    text = await response.text();
  } catch {
    const hint =
      method === "GET" ? "if you use incus webui, check that it is still running" : "the change may have been made; check before you retry";
    throw new APIError("The server is not responding", 0, hint);
  }
  if (!response.ok) throw refusal(text, response.status);
  return { text, headers: response.headers };
}

/** @type {(text: string, status: number) => APIError} */
function refusal(text, status) {
  try {
    const envelope = JSON.parse(text);
    return new APIError(envelope.error, envelope.error_code, envelope.metadata?.hint ?? "");
  } catch {
    return new APIError(text.slice(0, 300), status, ""); // a proxy has answered
  }
}

/**
 * call returns the metadata and the headers of a response. It throws an APIError.
 * @template T
 * @param {string} method
 * @param {string} url
 * @param {unknown} [body]
 * @param {Record<string, string>} [headers]
 * @returns {Promise<{value: T, headers: Headers, isAsync: boolean}>}
 */
export async function call(method, url, body, headers) {
  const response = await send(method, url, body, headers);
  const envelope = JSON.parse(response.text);
  // A wait for an operation sends its HTTP status before it knows the outcome.
  if (envelope.type === "error") throw refusal(response.text, 0);
  return { value: envelope.metadata, headers: response.headers, isAsync: envelope.type === "async" };
}

/** @type {<T>(url: string) => Promise<T>} */
export const get = async (url) => (await call("GET", url)).value;

/** @type {(url: string) => Promise<string>} */
export const getText = async (url) => (await send("GET", url)).text;

/** @param {string} url a path and query of the API */
export function openSocket(url) {
  const socket = new WebSocket(location.origin.replace(/^http/, "ws") + url);
  socket.binaryType = "arraybuffer";
  return socket;
}
