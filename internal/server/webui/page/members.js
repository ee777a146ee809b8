// The members, as a picture and as a table.

import { find, shape, show, sortedBy, status, table } from "./view.js";

const leads = (member) => member.roles.includes("database-leader");
const votes = (member) => member.roles.includes("database");

export const isWitness = (member) => member.roles.includes("witness");

const role = (member) => (isWitness(member) ? `witness, ${raftRole(member)}` : raftRole(member));

function raftRole(member) {
  if (leads(member)) return "leader";
  if (votes(member)) return "voter";
  return member.roles.includes("database-standby") ? "stand-by" : "spare";
}

// A member that falls silent counts as online for some seconds more. Only its message tells.
const word = (member) => (member.status === "Online" && member.message.startsWith("No answer") ? "No response" : member.status);

const tone = (member) => ({ Online: "good", Offline: "bad" })[word(member)] ?? "doubt";

export const memberStatus = (member) => status(word(member), tone(member));

// maxNamed is how many members have room on one ring, with their names.
const maxNamed = 14;

// place returns where the member with that index is, of count members around the middle. Many lie as seeds in a sunflower.
function place(index, count) {
  const [angle, distance, size] = count <= maxNamed
    ? [(2 * Math.PI * index) / count + Math.PI, 1, 20]
    : [index * Math.PI * (3 - Math.sqrt(5)), 1.15 * Math.sqrt(0.2 + (0.8 * index) / count), Math.min(14, 85 / Math.sqrt(count))];
  return { x: Math.round(195 * distance * Math.cos(angle)), y: Math.round(122 * distance * Math.sin(angle)), size, named: count <= maxNamed };
}

function dot(member, { x, y, size, named }) {
  const name = member.server_name;
  const mark = { bad: "✕", doubt: "!" }[tone(member)] ?? (leads(member) ? "★" : "");
  const texts = [shape("text", { y: 6, class: "mark" }, mark), shape("text", { y: size + 18 }, name.length > 14 ? `…${name.slice(-13)}` : name)];
  return shape("g", { class: `${tone(member)} ${votes(member) ? "voter" : ""}`, transform: `translate(${x} ${y})` },
    shape("title", {}, `${name}: ${role(member)}, ${word(member)}`), shape("circle", { r: size }), ...(named ? texts : []));
}

// picture has the leader in the middle, if there is one. Voters are filled.
function picture(members) {
  const leader = members.find(leads);
  const around = members.filter((member) => member !== leader).map((member, i, all) => [member, place(i, all.length)]);
  const linked = around.filter(([member, { named }]) => leader && (named || votes(member)));
  return shape("g", {},
    ...linked.map(([member, { x, y }]) => shape("line", { class: tone(member), x2: x, y2: y })),
    ...around.map(([member, at]) => dot(member, at)),
    leader ? dot(leader, { x: 0, y: 0, size: 26, named: true }) : "");
}

// showMembers shows the members of the cluster; there are none on a standalone server.
export function showMembers(members) {
  const sorted = sortedBy(members, (member) => member.server_name);
  const well = sorted.filter((member) => tone(member) === "good");
  const troubled = sorted.filter((member) => tone(member) !== "good");
  show("#summary", members.length ? status(`${well.length} of ${members.length} members online`, troubled.length ? "doubt" : "good") : "");
  find("#members svg").toggleAttribute("hidden", members.length === 0);
  const inOneRow = members.filter((member) => !leads(member)).length <= 2;
  find("#members svg").setAttribute("viewBox", inOneRow ? "-260 -60 520 130" : "-260 -170 520 340");
  show("#members svg", picture(sorted));
  show("#members .rows", table([...troubled, ...well], {
    Name: (member) => member.server_name,
    Status: memberStatus,
    Role: role,
    Address: (member) => member.url.replace("https://", ""),
    Message: (member) => member.message,
  }, "This server is not clustered. Form one with: incus admin init"));
}
