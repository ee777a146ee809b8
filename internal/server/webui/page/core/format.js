// Numbers, times and names as text.

/** The text of a missing value. */
export const none = "–";

export const collator = new Intl.Collator(undefined, { numeric: true });

/** @param {number} count */
export function bytes(count) {
  const units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
  const power = Math.min(units.length - 1, Math.floor(Math.log2(Math.max(1, count)) / 10));
  const value = count / 1024 ** power;
  return `${value.toFixed(power > 0 && value < 10 ? 1 : 0)} ${units[power]}`;
}

/** @param {number} value */
export const percent = (value) => `${value.toFixed(value < 10 ? 1 : 0)} %`;

/**
 * duration uses the largest unit that fits twice.
 * @param {number} seconds
 */
export function duration(seconds) {
  if (seconds >= 2 * 86400) return `${Math.floor(seconds / 86400)} days`;
  if (seconds >= 2 * 3600) return `${Math.floor(seconds / 3600)} h`;
  if (seconds >= 2 * 60) return `${Math.floor(seconds / 60)} min`;
  return `${Math.max(0, Math.floor(seconds))} s`;
}

/**
 * isTime reports whether a time of the API is set. Go's zero time, and the start of 1970, mean never.
 * @param {string | undefined} time
 * @returns {time is string}
 */
export const isTime = (time) => Date.parse(time ?? "") > 0;

const dateFormat = new Intl.DateTimeFormat(undefined, { dateStyle: "medium", timeStyle: "medium" });

/** @param {string | undefined} time */
export const date = (time) => (isTime(time) ? dateFormat.format(new Date(time)) : "never");

/** @param {string | undefined} time */
export const ago = (time) => (isTime(time) ? `${duration((Date.now() - Date.parse(time)) / 1000)} ago` : "never");

/** @type {(count: number, noun: string) => string} */
export const counted = (count, noun) => `${count.toLocaleString()} ${noun}${count === 1 ? "" : "s"}`;

/** @type {(text: string) => string} */
export const capitalized = (text) => text.charAt(0).toUpperCase() + text.slice(1);

/**
 * qualified returns an object's name, with its project unless that is the default one.
 * @param {{project?: string, name: string}} object
 */
export const qualified = ({ project, name }) => (!project || project === "default" ? name : `${project}/${name}`);

/** @type {(config: Record<string, string>) => string[]} */
export const pairs = (config) => Object.entries(config).map(([key, value]) => `${key}=${value}`);

/** @param {string} word */
const shellQuoted = (word) => (/^[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`);

/**
 * incus returns a command line that is safe to paste into a shell. It omits arguments that are false or empty.
 * @param {string} project empty for a command that is in no project
 * @param {(string | false | undefined)[]} args
 */
export function incus(project, ...args) {
  const words = args.flatMap((word) => (word ? [word] : []));
  if (project && project !== "default") words.splice(words.includes("--") ? words.indexOf("--") : words.length, 0, "--project", project);
  return ["incus", ...words.map(shellQuoted)].join(" ");
}
