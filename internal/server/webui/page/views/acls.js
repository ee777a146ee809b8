// Network ACLs.

import { incus, qualified } from "../core/format.js";
import { urlSource } from "../core/resource.js";
import { everywhere } from "../core/sources.js";
import { badge, card } from "../widgets/parts.js";
import { table } from "../widgets/table.js";
import { descriptionColumn, useCatalog, usersCard, usersColumn, wide } from "./catalog.js";

/** @import {ACL, Rule} from "../core/types.js" */

/** @type {import("../core/resource.js").Source<ACL[]>} */
const acls = urlSource(`/1.0/network-acls${everywhere}`, 15);

/** @type {(subjects: string | undefined, ports: string | undefined) => string} */
const endpoint = (subjects, ports) => `${subjects?.replaceAll(",", ", ") || "any"}${ports ? `, port ${ports}` : ""}`;

/** @type {(title: string, rules: Rule[] | null) => import("../core/html.js").Content} */
const rulesCard = (title, rules) =>
  card(
    title,
    table({
      id: title.toLowerCase(),
      label: title,
      rows: rules ?? [],
      key: (rule) => JSON.stringify(rule),
      empty: "There are no rules.",
      columns: [
        { name: "Action", value: (rule) => rule.action, cell: (rule) => badge(rule.action) },
        { name: "Protocol", value: (rule) => [rule.protocol || "any", rule.icmp_type, rule.icmp_code].filter(Boolean).join(" ") },
        { name: "Source", kind: "text", value: (rule) => endpoint(rule.source, rule.source_port) },
        { name: "Destination", kind: "text", value: (rule) => endpoint(rule.destination, rule.destination_port) },
        { name: "State", value: (rule) => rule.state },
        { name: "Description", kind: "text", value: (rule) => rule.description ?? "" },
      ],
    }),
  );

/** @param {{segments: string[]}} props */
export const ACLs = ({ segments }) =>
  useCatalog(
    {
      section: "acls",
      title: "ACLs",
      noun: "ACL",
      source: acls,
      segments: (acl) => [acl.project, acl.name],
      name: qualified,
      columns: [
        { name: "Ingress rules", kind: "number", value: (acl) => acl.ingress?.length ?? 0 },
        { name: "Egress rules", kind: "number", value: (acl) => acl.egress?.length ?? 0 },
        usersColumn,
        descriptionColumn,
      ],
      details: (acl) => [usersCard(acl), wide(rulesCard("Ingress", acl.ingress)), wide(rulesCard("Egress", acl.egress))],
      showCommand: (acl) => incus(acl.project, "network", "acl", "show", acl.name),
      createCommand: "incus network acl create",
    },
    segments,
  );
