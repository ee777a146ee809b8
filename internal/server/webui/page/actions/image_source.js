// The fields that name an image, and what they mean to the API and on the command line.

import { incus } from "../core/format.js";
import { choiceField, textField } from "../widgets/fields.js";

/** @import {Content} from "../core/html.js" */
/** @import {Image} from "../core/types.js" */
/** @import {Values} from "../widgets/fields.js" */

/** @type {Record<string, {title: string, example: string, protocol: string, server?: string}>} by the names of the client's remotes */
const remotes = {
  images: {
    title: "System image (images:)",
    example: "debian/13",
    protocol: "simplestreams",
    server: "https://images.linuxcontainers.org",
  },
  docker: { title: "Application from Docker Hub (docker:)", example: "nginx:latest", protocol: "oci", server: "https://docker.io" },
  registry: { title: "Application from another registry", example: "team/app:1.0", protocol: "oci" },
};

/** @type {(image: Image) => string} */
export const imageName = (image) => image.aliases?.[0]?.name ?? image.fingerprint.slice(0, 12);

/** @type {(origin: string) => [string, string]} */
export const remoteChoice = (origin) => [origin, remotes[origin].title];

/**
 * imageFields has the fields origin, image and registry.
 * @param {Values} values
 * @param {[string, string][]} origins "local", the keys of remotes, or "" for no image
 * @param {Image[]} localImages
 * @returns {Content[]}
 */
export function imageFields({ origin = "" }, origins, localImages) {
  const described = localImages.map((image) => {
    const description = image.properties?.description;
    return /** @type {[string, string]} */ ([imageName(image), description ? `${imageName(image)} (${description})` : imageName(image)]);
  });
  const help = "Without a user name or password. The project's images.registry keys provide those.";
  return [
    choiceField("origin", "Image source", origins),
    origin === "local" && choiceField("image", "Image", described, { required: true }),
    origin === "registry" &&
      textField("registry", "Registry", { required: true, placeholder: "https://…", pattern: "https://[^@]+", help }),
    origin in remotes && textField("image", "Image", { required: true, placeholder: remotes[origin].example }),
  ];
}

/**
 * imageSource returns the source for a request, the argument for a command, and the command that has to precede that one.
 * @param {Values} values
 * @param {Image[]} localImages
 */
export function imageSource({ origin = "", image = "", registry = "" }, localImages) {
  const name = image.trim();
  if (!(origin in remotes)) {
    const fingerprint = localImages.find((candidate) => imageName(candidate) === name)?.fingerprint;
    const isAmbiguous = /^-|:/.test(name); // the client would read a flag or a remote
    return { source: origin ? { type: "image", fingerprint } : undefined, argument: isAmbiguous ? fingerprint : name, preamble: "" };
  }
  const { protocol, server = registry.trim() } = remotes[origin];
  const preamble = origin === "registry" ? `${incus("", "remote", "add", origin, server, "--protocol", protocol)}\n` : "";
  return { source: { type: "image", mode: "pull", protocol, server, alias: name }, argument: `${origin}:${name}`, preamble };
}
