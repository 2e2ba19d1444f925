// The page of `hashslot lab`: reads frames, one line of JSON each, and shows the last one. Nothing here grows with time.

import { Chart } from "./chart.js";
import { SlotMap, colour } from "./map.js";

const $ = (id) => document.getElementById(id);
const TOKEN = new URLSearchParams(location.hash.slice(1)).get("token") ?? "none";
const MOST_EVENTS = 200, KINDS = { failed: "bad", silent: "bad", suspected: "bad", outage: "bad", elected: "good", back: "good" };
const NODE_ACTIONS = [["kill", "Kill"], ["pause", "Pause"], ["cut", "Cut off"], ["start", "Start"], ["failover", "Promote"], ["remove", "Remove"]];
const CLUSTER_ACTIONS = [["add", "Add a node"], ["rebalance", "Rebalance"], ["heal", "Heal all cuts"]];

let nodes = [], latest = null, actions = null;
let home = "";  // What all nodes' names begin with: their ports say enough then.
const places = new Map();  // Of primaries: which colour each has.

const map = new SlotMap($("map"), $("map-names"), tellSlot), chart = new Chart($("chart"));

function make(tag, text = "", attributes = {}) {
  const element = document.createElement(tag);
  element.textContent = text;
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, value);
  return element;
}

// Screen readers say again what is written again.
function write(element, text) { if (element.textContent !== String(text)) element.textContent = text; }

const number = new Intl.NumberFormat("en"), short = (text) => home ? text.replaceAll(home, "") : text;
const nameOf = (id) => { const node = nodes.find((one) => one.id === id); return node ? short(node.name) : "nobody"; };

function size(bytes) {
  for (const unit of ["B", "kB", "MB", "GB"]) { if (bytes < 1000) return `${bytes < 10 && unit !== "B" ? bytes.toFixed(1) : Math.round(bytes)} ${unit}`; bytes /= 1000; }
  return `${bytes.toFixed(1)} TB`;
}

function time(ms) {
  if (ms === null || ms === undefined) return "–";
  return ms < 1000 ? `${ms < 100 ? +ms.toPrecision(2) : Math.round(ms)} ms` : `${(ms / 1000).toFixed(1)} s`;
}

// Frames ---------------------------------------------------------------------------------------------------------------

async function read() {
  const reply = await fetch("frames", { headers: { "X-Lab-Token": TOKEN } });
  if (!reply.ok) throw new Error((await reply.text()).trim());
  const reader = reply.body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "", first = true;
  for (;;) {
    const { value, done } = await reader.read();
    if (done) return;
    const lines = (rest + value).split("\n");
    rest = lines.pop();
    for (const line of lines) {
      const frame = JSON.parse(line);
      if (frame.t === undefined || (!first && frame.t <= latest.t && !frame.whole)) continue;
      if (first || frame.whole) $("events").replaceChildren();
      first = false;
      show(frame);
    }
  }
}

async function stay() {
  for (;;) {
    try {
      await read();
      write($("state"), "The lab has ended. This page goes on when it runs again.");
    } catch (error) {
      write($("state"), error instanceof TypeError ? "The lab does not answer. Does it run?" : error.message);
    }
    await new Promise((done) => setTimeout(done, 1000));
  }
}

function show(frame) {
  latest = frame;
  nodes = frame.nodes;
  const homes = new Set(nodes.map((one) => one.name.slice(0, one.name.lastIndexOf(":") + 1)));
  home = homes.size === 1 ? [...homes][0] : "";
  if (frame.actions) setActions(frame.actions, Boolean(frame.replay));
  if (frame.whole) fillLoad(frame.load);
  for (const node of nodes) if (node.role === "primary" && !places.has(node.id)) places.set(node.id, places.size);
  const place = (id) => places.get(id) ?? -1;
  if (frame.heat) {
    map.heat.set(Uint8Array.from(atob(frame.heat), (one) => one.charCodeAt(0)));
    write($("heat-of"), frame.heat_of);
  }
  const names = new Map(nodes.map((one) => [place(one.id), short(one.name)]));
  names.delete(-1);
  map.show(frame.slots.map(([start, end, owner]) => [start, end, place(owner)]), frame.moving.map(([start, end, , target]) => [start, end, place(target)]), names);
  showNodes(place);
  showFigures(frame);
  for (const event of frame.events) addEvent(event);
  const up = nodes.filter((one) => one.state === "up").length, without = frame.figures.slots_without_owner;
  write($("state"), `${frame.replay ? "Replay: " : ""}${up} of ${nodes.length} nodes up, ${without ? `${number.format(without)} slots without an owner` : "all slots served"}`);
  $("state").className = without ? "bad" : up < nodes.length ? "" : "good";
  write($("clock"), `${frame.t.toFixed(0)} s`);
}

// Nodes ----------------------------------------------------------------------------------------------------------------

function setActions(names, replays) {
  if (String(names) === String(actions) && actions) return;
  actions = names;
  for (const part of document.querySelectorAll("[data-needs]")) part.hidden = !names.includes(part.dataset.needs);
  document.body.classList.toggle("acting", names.includes("failover"));
  $("key-part").hidden = replays;
  $("only-looking").hidden = replays || names.includes("failover");
  const buttons = (known, what) => known.filter(([name]) => names.includes(name)).map(([name, text]) => {
    const button = make("button", text, { type: "button", "data-action": name });
    button.addEventListener("click", () => run(button, { action: name, ...what() }));
    return button;
  });
  $("cluster-actions").replaceChildren(...buttons(CLUSTER_ACTIONS, () => ({})));
  $("node-actions").replaceChildren(...buttons(NODE_ACTIONS, () => ({ node: $("chosen").value })));
}

// Only what makes sense for the chosen node can be pressed.
function showActions() {
  const node = nodes.find((one) => one.id === $("chosen").value);
  for (const button of $("node-actions").children)
    button.hidden = { start: node?.answers, failover: node?.state !== "up" || node.role === "primary" }[button.dataset.action] ?? !node?.answers;
  for (const row of $("nodes").children) row.classList.toggle("chosen", row.dataset.id === node?.id);
}

function offer(select, offered) {
  const texts = offered.map((one) => [one.id, short(one.name)]);
  if (String([...select.options].map((one) => [one.value, one.textContent])) === String(texts)) return;
  const chosen = select.value;
  select.replaceChildren(...texts.map(([id, name]) => make("option", name, { value: id })));
  if (offered.some((one) => one.id === chosen)) select.value = chosen;
}

function rowOf(node) {
  const row = make("tr", "", { "data-id": node.id });
  const head = make("th", "", { scope: "row" });
  head.append(make("span", "", { class: "swatch" }), make("span"));
  row.append(head);
  for (let at = 0; at < 9; at++) row.append(make("td", "", at > 1 ? { class: "number" } : {}));
  row.addEventListener("click", () => { $("chosen").value = node.id; showActions(); });
  return row;
}

function showNodes(place) {
  const body = $("nodes"), known = new Map([...body.children].map((row) => [row.dataset.id, row]));
  for (const [id, row] of known) if (!nodes.some((one) => one.id === id)) row.remove();
  nodes.forEach((node, at) => {
    const row = known.get(node.id) ?? rowOf(node);
    if (body.children[at] !== row) body.insertBefore(row, body.children[at] ?? null);
    const replica = node.role === "replica", isLinked = !replica || !node.answers || node.link === "up";
    const texts = [
      node.state, replica ? `replica of ${nameOf(node.follows)}` : node.role,
      node.slots ? `${number.format(node.slots)} (${(node.slots / 163.84).toFixed(0)} %)` : "",
      number.format(node.requests), `${node.cpu} %`, number.format(node.keys), size(node.memory),
      replica ? `${isLinked ? "" : `${node.link}, `}${size(node.lag)}` : "", node.epoch,
    ];
    texts.forEach((text, cell) => write(row.children[cell + 1], text));
    row.children[1].className = node.state === "up" ? "" : "bad";
    row.children[8].className = isLinked ? "number" : "number bad";
    const [swatch, name] = row.firstChild.children;
    write(name, short(node.name));
    swatch.className = replica ? "swatch replica" : "swatch";
    swatch.style.background = colour(place(replica ? node.follows : node.id));
  });
  offer($("chosen"), nodes);
  offer($("move-form").elements.node, nodes.filter((one) => one.role === "primary" && one.answers));
  showActions();
}

// Figures --------------------------------------------------------------------------------------------------------------

function showFigures({ t, figures, client, load }) {
  const told = {
    "requests/s": number.format(client.requests ?? 0), "median": time(client.p50), "99 %": time(client.p99), "99.9 %": time(client.p999),
    "redirects": number.format(client.redirects_in_all ?? 0), "errors": number.format(client.errors_in_all ?? 0),
    "busiest node, times the mean": figures.largest_to_mean ?? "–", "keys moved by the last change": number.format(figures.keys_moved),
    "last time without an owner": `${figures.last_outage_s} s`, "longest such time": `${figures.longest_outage_s} s`,
    "bus": figures.bus_bytes === null ? "not told" : `${size(figures.bus_bytes)}/s`, "load": load.text.replaceAll(",", ", "),
  };
  const list = $("figures");
  if (!list.children.length)
    for (const name of Object.keys(told)) { const part = make("div"); part.append(make("dt", name), make("dd")); list.append(part); }
  Object.values(told).forEach((text, at) => write(list.children[at].lastChild, text));
  if (client.p50 !== undefined) chart.add(Math.floor(t), client);
  const measured = chart.past.some((one) => one.p50 !== null);
  $("latency").hidden = !measured;
  $("no-load").hidden = measured || load.text !== "none";
}

function fillLoad(load) {
  const fields = $("load-form").elements;
  for (const [name, value] of Object.entries(load)) if (fields[name]) fields[name].value = value;
}

function addEvent({ t, kind, text }) {
  const item = make("li");
  item.append(make("time", `${t.toFixed(2)} s`), make("span", short(text), { class: KINDS[kind] ?? "" }));
  $("events").prepend(item);
  while ($("events").children.length > MOST_EVENTS) $("events").lastChild.remove();
}

function tellSlot(slot) {
  const at = ([start, end]) => start <= slot && slot <= end, owner = latest?.slots.find(at)?.[2], target = latest?.moving.find(at)?.[3];
  const text = `Slot ${slot}: ${nameOf(owner)}${target ? `, on its way to ${nameOf(target)}` : ""}`;
  write($("slot"), text);
  $("map").setAttribute("aria-valuenow", slot);
  $("map").setAttribute("aria-valuetext", text);
}

// Doing ----------------------------------------------------------------------------------------------------------------

async function ask(what) {
  const reply = await fetch("ask", { method: "POST", headers: { "X-Lab-Token": TOKEN, "Content-Type": "application/json" }, body: JSON.stringify(what) });
  if (!reply.ok) throw new Error(await reply.text());
  return reply.json();
}

async function run(button, what) {
  const box = $("command");
  button.disabled = true;
  box.className = "quiet";
  box.textContent = `${button.textContent} …`;
  try {
    const reply = await ask(what);
    box.textContent = reply.error ?? reply.command;
    box.className = reply.error ? "bad" : "";
  } catch (error) {
    box.textContent = error.message;
    box.className = "bad";
  }
  button.disabled = false;
}

$("move-form").addEventListener("submit", (event) => {
  event.preventDefault();
  const fields = event.target.elements;
  run(event.submitter, { action: "move", slots: fields.slots.value.replaceAll(" ", ""), node: fields.node.value });
});

$("load-form").addEventListener("submit", (event) => {
  event.preventDefault();
  const parts = [...new FormData(event.target)].filter(([, value]) => value !== "").map(([name, value]) => `${name}=${value}`);
  run(event.submitter, { action: "load", load: parts.join(",") });
});

$("key-form").addEventListener("submit", async (event) => {
  event.preventDefault();
  const box = $("key-reply");
  try {
    const reply = await ask({ key: event.target.elements.key.value });
    if (reply.error) throw new Error(reply.error);
    const list = make("ul"), answers = new Map();
    for (const [name, told] of Object.entries(reply.told)) answers.set(told, [...answers.get(told) ?? [], short(name)]);
    for (const [told, names] of answers) list.append(make("li", `${names.join(", ")}: ${told}`));
    box.replaceChildren(make("p", `${reply.tag ? `Only its tag “${reply.tag}” counts. ` : ""}Slot ${reply.slot}, which ${nameOf(reply.owner)} has. What nodes tell a client that asks them:`), list);
    map.go(reply.slot);
  } catch (error) {
    box.replaceChildren(make("p", error.message, { class: "bad" }));
  }
});

$("chosen").addEventListener("change", showActions);
stay();
