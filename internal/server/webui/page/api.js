// Calls of the REST API.

const patience = 15000; // milliseconds; the daemon answers or refuses sooner

// call returns the metadata and the headers of the answer. A refusal is thrown.
export async function call(method, path, body) {
  let response, envelope;
  try {
    response = await fetch(path, { method, body: body && JSON.stringify(body), signal: AbortSignal.timeout(patience) });
    envelope = await response.json();
  } catch {
    throw new Error("The server is not responding. If you use incus webui, check that it is still running.");
  }
  if (!response.ok || envelope.type === "error") { // a wait for an operation sends its status before it knows the outcome
    const hint = envelope.metadata?.hint;
    throw new Error(hint ? `${envelope.error} (${hint})` : envelope.error);
  }
  return { value: envelope.metadata, headers: response.headers };
}

export async function get(path) {
  return (await call("GET", path)).value;
}

// repeat calls refresh again and again while the page can be seen. Events would not do: a member that falls silent
// sends none. The longer a call takes, the longer is the pause, so that no page keeps a large cluster busy.
export async function repeat(pause, refresh) {
  for (;;) {
    const began = performance.now();
    if (!document.hidden) await refresh();
    const took = performance.now() - began;
    await new Promise((done) => setTimeout(done, pause + Math.min(5 * took, 5 * pause)));
  }
}
