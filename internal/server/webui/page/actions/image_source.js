// The fields that name an image, and what they mean to the API and on the command line.

import { path } from "../core/api.js";
import { incus } from "../core/format.js";
import { html } from "../core/html.js";
import { urlSource, useResource } from "../core/resource.js";
import { useState } from "../lib/hooks.js";
import { h } from "../lib/preact.js";
import { choiceField, textField } from "../widgets/fields.js";
import { loaded, note, toolbar } from "../widgets/parts.js";

/** @import {Content} from "../core/html.js" */
/** @import {Resource} from "../core/resource.js" */
/** @import {Container, Image} from "../core/types.js" */
/** @import {Values} from "../widgets/fields.js" */

/** @type {Record<string, {title: string, example: string, protocol: string, server?: string}>} by the names of the client's remotes */
const remotes = {
  images: {
    title: "System image from linuxcontainers.org",
    example: "debian/13",
    protocol: "simplestreams",
    server: "https://images.linuxcontainers.org",
  },
  mirror: { title: "System image from another server", example: "debian/13", protocol: "simplestreams" },
  docker: { title: "Application from Docker Hub", example: "nginx:latest", protocol: "oci", server: "https://docker.io" },
  registry: { title: "Application from another registry", example: "team/app:1.0", protocol: "oci" },
};

/** @type {(image: Image) => string} */
export const imageName = (image) => image.aliases?.[0]?.name ?? image.fingerprint.slice(0, 12);

/** @type {(localImages: Image[], name: string) => Image | undefined} */
const imageNamed = (localImages, name) => localImages.find((image) => imageName(image) === name);

/** @type {(values: Values, localImages: Image[]) => boolean} whether the values of imageFields name the image of an application */
export const isApplication = ({ origin = "", image = "" }, localImages) =>
  (remotes[origin]?.protocol ?? imageNamed(localImages, image)?.properties?.type) === "oci";

/** @type {(typed: string) => string} */
const serverURL = (typed) => typed.trim().replace(/^(?!\w+:\/\/)(?=.)/, "https://");

/** @type {(origin: string) => [string, string]} */
export const remoteChoice = (origin) => [origin, remotes[origin].title];

export const remoteChoices = Object.keys(remotes).map(remoteChoice);

/**
 * ServerImage contacts the image server only on request, because many clusters have no access to the internet.
 * @param {{server: string, project: string, example: string}} props
 */
function ServerImage({ server, project, example }) {
  const [listed, setListed] = useState("");
  const url = path`/1.0/images/remote-aliases?server=${server}&project=${project}`;
  /** @type {Resource<{name: string, description: string}[]>} */
  const aliases = useResource(listed === url ? urlSource(url, Infinity) : null);
  if (aliases.value?.length) {
    return choiceField("image", "Image", [["", "Choose an image"], ...aliases.value.map(({ name }) => name)], { required: true });
  }
  return [
    textField("image", "Image", { required: true, placeholder: example }),
    listed === url
      ? loaded(aliases, () => note("The server has no image for this architecture."))
      : toolbar(
          html`<button type="button" name="browse" disabled=${!server} onClick=${() => setListed(url)}>List the server's images</button>`,
        ),
  ];
}

/**
 * presentImage returns the values of imageFields for the image of an application container, if that has come from a registry.
 * @type {(c: Container) => Values}
 */
export function presentImage({ config }) {
  const image = config["image.id"];
  const suffix = `/${image} (OCI)`;
  if (!config["image.description"]?.endsWith(suffix)) return {};
  return { image, registry: `https://${config["image.description"].slice(0, -suffix.length)}` };
}

/**
 * imageFields has the fields origin, image and registry.
 * @param {Values} values
 * @param {[string, string][]} origins "local", the keys of remotes, or "" for no image
 * @param {Image[]} localImages
 * @param {Values} [defaults]
 * @returns {Content[]}
 */
export function imageFields({ origin = "", project = "default", registry = "" }, origins, localImages, defaults = {}) {
  const described = localImages.map((image) => {
    const description = image.properties?.description;
    return /** @type {[string, string]} */ ([imageName(image), description ? `${imageName(image)} (${description})` : imageName(image)]);
  });
  const { protocol, example, server = serverURL(registry) } = remotes[origin] ?? {};
  const address = {
    required: true,
    placeholder: "https://…",
    pattern: "(?!\\s*http:)[^@]+",
    title: "An HTTPS address without a user name or password",
    defaultValue: defaults.registry,
  };
  if (localImages.length !== 1 || !localImages[0].aliases?.length) described.unshift(["", "Choose an image"]);
  const help = "Without a user name or password. The project's images.registry keys provide those.";
  return [
    choiceField("origin", "Image source", origins),
    origin === "local" && choiceField("image", "Image", described, { required: true }),
    origin === "registry" && textField("registry", "Registry", { ...address, help }),
    origin === "mirror" && textField("registry", "Image server", address),
    protocol === "simplestreams" && h(ServerImage, { server, project, example }),
    protocol === "oci" && textField("image", "Image", { required: true, placeholder: example, defaultValue: defaults.image }),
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
    const fingerprint = imageNamed(localImages, name)?.fingerprint;
    const isAmbiguous = /^-|:/.test(name); // the client would read a flag or a remote
    return { source: origin ? { type: "image", fingerprint } : undefined, argument: isAmbiguous ? fingerprint : name, preamble: "" };
  }
  const { protocol, server = serverURL(registry) } = remotes[origin];
  const preamble = !remotes[origin].server ? `${incus("", "remote", "add", origin, server, "--protocol", protocol)}\n` : "";
  return { source: { type: "image", mode: "pull", protocol, server, alias: name }, argument: `${origin}:${name}`, preamble };
}
