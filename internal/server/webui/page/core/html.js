// Markup for Preact. An interpolated string always becomes a text node or an attribute's value, never markup.

import htm from "../lib/htm.js";
import { h } from "../lib/preact.js";

/** @typedef {import("../lib/preact.js").ComponentChildren} Content */

/** @type {(strings: TemplateStringsArray, ...values: unknown[]) => Content} */
export const html = htm.bind(h);
