// The fields of configuration keys. The daemon's description of a key decides its label, its help and its kind of field.

import { capitalized } from "../core/format.js";
import { html } from "../core/html.js";
import { findKey, parseRetention, parseTimeOfDay, plain, useKeys, valueText, weekdays } from "../core/keys.js";
import { useState } from "../lib/hooks.js";
import { h } from "../lib/preact.js";
import { checkField, choiceField, fieldRow, linesField, textField } from "./fields.js";
import { loaded } from "./parts.js";

/** @import {Content} from "../core/html.js" */
/** @import {Key, Keys} from "../core/keys.js" */
/** @import {Config} from "../core/types.js" */

/** @typedef {{name: string, label: string, value: string, placeholder: string, help: string, required: boolean}} Field */

/**
 * An Editor shows one value in several controls, each of which has the name FIELD/PART.
 * @typedef {object} Editor
 * @property {(value: string) => Config | undefined} split returns the parts, unless the controls cannot express the value
 * @property {(parts: Config) => string} join
 * @property {(field: Field, parts: Config) => Content} controls
 */

/** @type {Record<string, [unit: string, factor: number]>} for fractions, because a size has to be an integer */
const smallerUnits = { MiB: ["KiB", 1024], GiB: ["MiB", 1024], TiB: ["GiB", 1024] };

/** @type {Config} */
const unitNames = { s: "seconds", m: "minutes", h: "hours", "%": "% of the host" };

/** @type {Config} */
const expiryUnitNames = { S: "seconds", M: "minutes", H: "hours", d: "days", w: "weeks", m: "months", y: "years" };

/** @type {(usual: string, units: string[], names?: Config) => Editor} */
const quantityEditor = (usual, units, names = unitNames) => ({
  split(value) {
    const match = value.match(/^(\d*)([A-Za-z%]*)$/);
    return match ? { amount: match[1], unit: match[2] || (value ? "B" : usual) } : undefined;
  },
  join({ amount, unit }) {
    if (!amount.includes(".") || !smallerUnits[unit]) return amount && amount + unit;
    const [smaller, factor] = smallerUnits[unit];
    return Math.round(Number(amount) * factor) + smaller;
  },
  // A field of the type "number" would drop the letters of "1GiB", and leave 1 MiB.
  controls: ({ name, label, placeholder, required }, { amount, unit }) => html`<div class="quantity">
    <input name="${name}/amount" aria-label=${label} inputmode="decimal" pattern=" *[0-9]+([.][0-9]+)? *" title="A number without its unit"
      autocomplete="off" defaultValue=${amount} placeholder=${placeholder} required=${required} />
    <select name="${name}/unit" aria-label="Unit of ${label}" value=${unit}>
      ${[...new Set([...units, unit])].map((each) => html`<option key=${each} value=${each}>${names[each] ?? each}</option>`)}
    </select>
  </div>`,
});

/** @type {[string, string][]} an alias, the weekday of a cron expression, or "cron" */
const repetitions = [
  ["@never", "Never"],
  ["@hourly", "Every hour"],
  ["@daily", "Daily, at an automatic time"],
  ["@weekly", "Weekly, at an automatic time"],
  ["*", "Every day at…"],
  ...weekdays.map((name, n) => /** @type {[string, string]} */ ([String(n), `Every ${name} at…`])),
  ["cron", "By a cron expression…"],
];

/** @param {string} repeat */
const needsTime = (repeat) => /^[*0-6]$/.test(repeat);

/** @type {Editor} */
const scheduleEditor = {
  split(value) {
    const at = parseTimeOfDay(value);
    const isListed = !value || repetitions.some(([alias]) => alias === value);
    return { repeat: at?.day ?? (isListed ? value : "cron"), time: at?.time ?? "02:00", cron: value };
  },
  join({ repeat, time, cron }) {
    const [hour, minute = 0] = time.split(":").map(Number);
    if (needsTime(repeat)) return `${minute} ${hour} * * ${repeat}`;
    return repeat === "cron" ? cron : repeat;
  },
  controls: ({ name, placeholder }, { repeat, time, cron }) =>
    fieldRow(
      choiceField(`${name}/repeat`, "Repeat", [["", placeholder], ...repetitions], { defaultValue: repeat }),
      needsTime(repeat) &&
        textField(`${name}/time`, "Time on the member (HH:MM)", {
          defaultValue: time,
          required: true,
          pattern: "([01]?\\d|2[0-3]):[0-5]\\d",
        }),
      repeat === "cron" && textField(`${name}/cron`, "Minute, hour, day, month, weekday", { defaultValue: cron, required: true }),
    ),
};

const periods = ["last", "hourly", "daily", "weekly", "monthly", "yearly"];

/** @type {Editor} */
const retentionEditor = {
  split: (value) => Object.fromEntries(parseRetention(value)),
  join: (counts) => periods.flatMap((period) => (Number(counts[period]) > 0 ? [`${period}=${counts[period]}`] : [])).join(" "),
  controls: ({ name, placeholder }, counts) => html`<div class="fields counts">
      ${periods.map((period) => textField(`${name}/${period}`, capitalized(period), { defaultValue: counts[period], pattern: "\\d+" }))}
    </div>
    <small>${retentionEditor.join(counts) ? "All other backups are deleted." : placeholder}</small>`,
};

/** @type {Record<string, Editor | undefined>} by the format of a key */
const editors = {
  size: quantityEditor("GiB", ["MiB", "GiB", "TiB"]),
  memory: quantityEditor("MiB", ["MiB", "GiB", "%"]),
  duration: quantityEditor("m", ["s", "m", "h"]),
  expiry: quantityEditor("d", ["H", "d", "w", "m", "y"], expiryUnitNames),
  schedule: scheduleEditor,
  retention: retentionEditor,
};

/**
 * Compound puts the joined value into a hidden field. A value that is not edited keeps its spelling.
 * @param {{field: Field, editor: Editor}} props
 */
function Compound({ field, editor }) {
  const [edited, setEdited] = useState(/** @type {Config | undefined} */ (undefined));
  const parts = edited ?? editor.split(field.value) ?? {};
  /** @param {{target: HTMLInputElement}} event */
  const record = ({ target }) => setEdited({ ...parts, [target.name.slice(field.name.length + 1)]: target.value.trim() });
  return html`<fieldset class="field" onInput=${record} onChange=${record}>
    <legend>${field.label}</legend>${editor.controls(field, parts)}<small>${field.help}</small>
    <input type="hidden" name=${field.name} value=${edited ? editor.join(edited) : field.value} />
  </fieldset>`;
}

/**
 * FreeText has one line unless the user asks for more, so that Enter confirms the dialog and adds no line break to the value.
 * @param {{field: Field}} props
 */
function FreeText({ field: { name, label, value, ...options } }) {
  const [text, setText] = useState(value);
  const [hasLines, setHasLines] = useState(false);
  /** @param {{target: HTMLInputElement}} event */
  const record = ({ target }) => (target.name === name ? setText(target.value) : setHasLines(target.checked));
  return html`<div class="field" onInput=${record}>
    ${(hasLines ? linesField : textField)(name, label, { ...options, defaultValue: text })}${checkField(`${name}/lines`, "Several lines")}
  </div>`;
}

/**
 * @typedef {object} KeyOptions
 * @property {string} [name] of the field; the default is that of the key
 * @property {string} [value]
 * @property {string} [inherited] the value of a profile, which applies while the field is empty
 * @property {boolean} [required]
 */

/** @type {(key: Key, options: KeyOptions) => string} what an empty field means */
function emptyText(key, { value, inherited, required }) {
  if (required) return "";
  if (inherited) return `From a profile: ${valueText(key, inherited)}`;
  return key.defaultdesc && !value ? `Default: ${valueText(key, key.defaultdesc)}` : "Not set"; // a value may hide that of a profile
}

/** @type {(keys: Keys, keyName: string, options: KeyOptions) => Content} */
function describedField(keys, keyName, options) {
  const key = findKey(keys, keyName);
  const { name = keyName, value = "", required = false } = options;
  const label = key.label ?? (keyName || "Value");
  const placeholder = emptyText(key, options);
  const help = plain(key.shortdesc);
  const field = { name, label, value, placeholder, help, required };
  const editor = editors[key.format ?? ""];
  if (editor?.split(value)) return h(Compound, { key: key.format, field, editor });
  if (key.choices) {
    /** @type {[string, string][]} */
    const choices = [...new Set(["", ...key.choices, value])].map((choice) => [choice, choice ? valueText(key, choice) : placeholder]);
    return choiceField(name, label, choices, { defaultValue: value, help, required });
  }
  const textOptions = { defaultValue: value, placeholder, required, help: key.longdesc ? `${help} (${plain(key.longdesc)})` : help };
  if (key.format === "lines" || value.includes("\n")) return linesField(name, label, textOptions);
  return keys.has(keyName) ? textField(name, label, textOptions) : h(FreeText, { field });
}

/** @param {{entity: string, show: (keys: Keys) => Content}} props */
const Described = ({ entity, show }) => loaded(useKeys(entity), show);

/** @type {(entity: string, show: (keys: Keys) => Content) => Content} shows something that needs the descriptions of keys */
export const withKeys = (entity, show) => h(Described, { entity, show });

/** @type {(entity: string, key: string, options?: KeyOptions) => Content} */
export const keyField = (entity, key, options = {}) => withKeys(entity, (keys) => describedField(keys, key, options));
