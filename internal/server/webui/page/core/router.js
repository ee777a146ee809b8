// The page's URL, which has the view and the state of its lists.

import { Store } from "./store.js";

const base = "/ui/";

/** @typedef {{segments: string[], query: URLSearchParams}} Route */

/** @returns {Route} */
function parse() {
  const query = new URLSearchParams(location.search);
  try {
    return { segments: location.pathname.slice(base.length).split("/").filter(Boolean).map(decodeURIComponent), query };
  } catch {
    return { segments: [location.pathname], query }; // no view has such a name
  }
}

export const route = new Store(parse());

/** @param {string[]} segments */
export const pageURL = (...segments) => base + segments.map(encodeURIComponent).join("/");

/** @param {string} url */
export function navigate(url) {
  history.pushState(null, "", url);
  route.set(parse());
}

/**
 * setQuery changes parameters without a new entry in the history. An empty value removes its parameter.
 * @param {Record<string, string>} changes
 */
export function setQuery(changes) {
  const url = new URL(location.href);
  for (const [name, value] of Object.entries(changes)) {
    if (value) url.searchParams.set(name, value);
    else url.searchParams.delete(name);
  }
  history.replaceState(null, "", url);
  route.set(parse());
}

addEventListener("popstate", () => route.set(parse()));

addEventListener("click", (event) => {
  const href = event.target instanceof Element ? event.target.closest("a")?.getAttribute("href") : "";
  if (!href?.startsWith(base) || event.ctrlKey || event.metaKey || event.shiftKey || event.altKey) return;
  event.preventDefault();
  navigate(href);
});
