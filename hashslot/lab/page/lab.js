// The page of `hashslot lab`: reads a stream of JSON frames and displays the latest one. Memory use stays bounded.

import { Chart } from "./chart.js";
import { SlotMap, color } from "./map.js";

const $ = (id) => document.getElementById(id);
const TOKEN = new URLSearchParams(location.hash.slice(1)).get("token") ?? "none";
const MAX_EVENTS = 200, EVENT_CLASSES = { failed: "bad", silent: "bad", suspected: "bad", outage: "bad", elected: "good", back: "good" };
const NODE_ACTIONS = [["kill", "Kill"], ["pause", "Pause"], ["cut", "Partition"], ["start", "Start"], ["failover", "Promote"], ["remove", "Remove"]];
const CLUSTER_ACTIONS = [["add", "Add node"], ["rebalance", "Rebalance"], ["heal", "Heal partitions"]];

let nodes = [], latest = null, actions = null;
let hostPrefix = "";  // The host prefix that all node names share. It is stripped, leaving only the ports.
const colorIndexes = new Map();  // The color index of each primary, by node ID.

const map = new SlotMap($("map"), $("map-names"), describeSlot), chart = new Chart($("chart"));

function createElement(tag, text = "", attributes = {}) {
  const element = document.createElement(tag);
  element.textContent = text;
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, value);
  return element;
}

// Skips unchanged text, because screen readers announce every write.
function setText(element, text) { if (element.textContent !== String(text)) element.textContent = text; }

const number = new Intl.NumberFormat("en"), stripHost = (text) => hostPrefix ? text.replaceAll(hostPrefix, "") : text;
const nameOf = (id) => { const node = nodes.find((item) => item.id === id); return node ? stripHost(node.name) : "no owner"; };

function formatBytes(bytes) {
  for (const unit of ["B", "kB", "MB", "GB"]) { if (bytes < 1000) return `${bytes < 10 && unit !== "B" ? bytes.toFixed(1) : Math.round(bytes)} ${unit}`; bytes /= 1000; }
  return `${bytes.toFixed(1)} TB`;
}

function formatDuration(ms) {
  if (ms === null || ms === undefined) return "–";
  return ms < 1000 ? `${ms < 100 ? +ms.toPrecision(2) : Math.round(ms)} ms` : `${(ms / 1000).toFixed(1)} s`;
}

// Frames ---------------------------------------------------------------------------------------------------------------

async function readFrames() {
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
      showFrame(frame);
    }
  }
}

async function stayConnected() {
  for (;;) {
    try {
      await readFrames();
      setText($("state"), "The lab has stopped. This page reconnects when it is restarted.");
    } catch (error) {
      setText($("state"), error instanceof TypeError ? "Cannot reach the lab. Is it still running?" : error.message);
    }
    await new Promise((done) => setTimeout(done, 1000));
  }
}

function showFrame(frame) {
  latest = frame;
  nodes = frame.nodes;
  const hosts = new Set(nodes.map((item) => item.name.slice(0, item.name.lastIndexOf(":") + 1)));
  hostPrefix = hosts.size === 1 ? [...hosts][0] : "";
  if (frame.actions) setActions(frame.actions, Boolean(frame.replay));
  if (frame.whole) fillLoadForm(frame.load);
  for (const node of nodes) if (node.role === "primary" && !colorIndexes.has(node.id)) colorIndexes.set(node.id, colorIndexes.size);
  const colorOf = (id) => colorIndexes.get(id) ?? -1;
  if (frame.heat) {
    map.heat.set(Uint8Array.from(atob(frame.heat), (item) => item.charCodeAt(0)));
    setText($("heat-of"), frame.heat_of);
  }
  const names = new Map(nodes.map((item) => [colorOf(item.id), stripHost(item.name)]));
  names.delete(-1);
  map.show(frame.slots.map(([start, end, owner]) => [start, end, colorOf(owner)]), frame.moving.map(([start, end, , target]) => [start, end, colorOf(target)]), names);
  showNodes(colorOf);
  showMetrics(frame);
  for (const event of frame.events) addEvent(event);
  const up = nodes.filter((item) => item.state === "up").length, unavailable = frame.figures.slots_without_owner;
  setText($("state"), `${frame.replay ? "Replay: " : ""}${up} of ${nodes.length} nodes up, ${unavailable ? `${number.format(unavailable)} slots unavailable` : "all slots served"}`);
  $("state").className = unavailable ? "bad" : up < nodes.length ? "" : "good";
  setText($("clock"), `${frame.t.toFixed(0)} s`);
}

// Nodes ----------------------------------------------------------------------------------------------------------------

function setActions(names, isReplay) {
  if (String(names) === String(actions) && actions) return;
  actions = names;
  for (const part of document.querySelectorAll("[data-needs]")) part.hidden = !names.includes(part.dataset.needs);
  document.body.classList.toggle("acting", names.includes("failover"));
  $("key-part").hidden = isReplay;
  $("only-looking").hidden = isReplay || names.includes("failover");
  const buttons = (known, request) => known.filter(([name]) => names.includes(name)).map(([name, text]) => {
    const button = createElement("button", text, { type: "button", "data-action": name });
    button.addEventListener("click", () => runAction(button, { action: name, ...request() }));
    return button;
  });
  $("cluster-actions").replaceChildren(...buttons(CLUSTER_ACTIONS, () => ({})));
  $("node-actions").replaceChildren(...buttons(NODE_ACTIONS, () => ({ node: $("chosen").value })));
}

// Shows only the buttons that apply to the selected node.
function showActions() {
  const node = nodes.find((item) => item.id === $("chosen").value);
  for (const button of $("node-actions").children)
    button.hidden = { start: node?.answers, failover: node?.state !== "up" || node.role === "primary" }[button.dataset.action] ?? !node?.answers;
  for (const row of $("nodes").children) row.classList.toggle("chosen", row.dataset.id === node?.id);
}

function setOptions(select, offered) {
  const texts = offered.map((item) => [item.id, stripHost(item.name)]);
  if (String([...select.options].map((item) => [item.value, item.textContent])) === String(texts)) return;
  const chosen = select.value;
  select.replaceChildren(...texts.map(([id, name]) => createElement("option", name, { value: id })));
  if (offered.some((item) => item.id === chosen)) select.value = chosen;
}

function createRow(node) {
  const row = createElement("tr", "", { "data-id": node.id });
  const head = createElement("th", "", { scope: "row" });
  head.append(createElement("span", "", { class: "swatch" }), createElement("span"));
  row.append(head);
  for (let at = 0; at < 9; at++) row.append(createElement("td", "", at > 1 ? { class: "number" } : {}));
  row.addEventListener("click", () => { $("chosen").value = node.id; showActions(); });
  return row;
}

function showNodes(colorOf) {
  const body = $("nodes"), known = new Map([...body.children].map((row) => [row.dataset.id, row]));
  for (const [id, row] of known) if (!nodes.some((item) => item.id === id)) row.remove();
  nodes.forEach((node, at) => {
    const row = known.get(node.id) ?? createRow(node);
    if (body.children[at] !== row) body.insertBefore(row, body.children[at] ?? null);
    const replica = node.role === "replica", isLinked = !replica || !node.answers || node.link === "up";
    const texts = [
      node.state, replica ? `replica of ${nameOf(node.follows)}` : node.role,
      node.slots ? `${number.format(node.slots)} (${(node.slots / 163.84).toFixed(0)} %)` : "",
      number.format(node.requests), `${node.cpu} %`, number.format(node.keys), formatBytes(node.memory),
      replica ? `${isLinked ? "" : `${node.link}, `}${formatBytes(node.lag)}` : "", node.epoch,
    ];
    texts.forEach((text, cell) => setText(row.children[cell + 1], text));
    row.children[1].className = node.state === "up" ? "" : "bad";
    row.children[8].className = isLinked ? "number" : "number bad";
    const [swatch, name] = row.firstChild.children;
    setText(name, stripHost(node.name));
    swatch.className = replica ? "swatch replica" : "swatch";
    swatch.style.background = color(colorOf(replica ? node.follows : node.id));
  });
  setOptions($("chosen"), nodes);
  setOptions($("move-form").elements.node, nodes.filter((item) => item.role === "primary" && item.answers));
  showActions();
}

// Metrics --------------------------------------------------------------------------------------------------------------

function showMetrics({ t, figures, client, load }) {
  const values = {
    "Requests/s": number.format(client.requests ?? 0), "p50 latency": formatDuration(client.p50), "p99 latency": formatDuration(client.p99), "p99.9 latency": formatDuration(client.p999),
    "Redirects": number.format(client.redirects_in_all ?? 0), "Errors": number.format(client.errors_in_all ?? 0),
    "Busiest node / mean": figures.largest_to_mean ?? "–", "Keys moved (last change)": number.format(figures.keys_moved),
    "Last outage": `${figures.last_outage_s} s`, "Longest outage": `${figures.longest_outage_s} s`,
    "Bus traffic": figures.bus_bytes === null ? "not reported" : `${formatBytes(figures.bus_bytes)}/s`, "Load": load.text.replaceAll(",", ", "),
  };
  const list = $("figures");
  if (!list.children.length)
    for (const name of Object.keys(values)) { const part = createElement("div"); part.append(createElement("dt", name), createElement("dd")); list.append(part); }
  Object.values(values).forEach((text, at) => setText(list.children[at].lastChild, text));
  if (client.p50 !== undefined) chart.add(Math.floor(t), client);
  const measured = chart.past.some((item) => item.p50 !== null);
  $("latency").hidden = !measured;
  $("no-load").hidden = measured || load.text !== "none";
}

function fillLoadForm(load) {
  const fields = $("load-form").elements;
  for (const [name, value] of Object.entries(load)) if (fields[name]) fields[name].value = value;
}

function addEvent({ t, kind, text }) {
  const item = createElement("li");
  item.append(createElement("time", `${t.toFixed(2)} s`), createElement("span", stripHost(text), { class: EVENT_CLASSES[kind] ?? "" }));
  $("events").prepend(item);
  while ($("events").children.length > MAX_EVENTS) $("events").lastChild.remove();
}

function describeSlot(slot) {
  const at = ([start, end]) => start <= slot && slot <= end, owner = latest?.slots.find(at)?.[2], target = latest?.moving.find(at)?.[3];
  const text = `Slot ${slot}: ${nameOf(owner)}${target ? `, migrating to ${nameOf(target)}` : ""}`;
  setText($("slot"), text);
  $("map").setAttribute("aria-valuenow", slot);
  $("map").setAttribute("aria-valuetext", text);
}

// Actions --------------------------------------------------------------------------------------------------------------

async function post(request) {
  const reply = await fetch("ask", { method: "POST", headers: { "X-Lab-Token": TOKEN, "Content-Type": "application/json" }, body: JSON.stringify(request) });
  if (!reply.ok) throw new Error(await reply.text());
  return reply.json();
}

async function runAction(button, request) {
  const box = $("command");
  button.disabled = true;
  box.className = "quiet";
  box.textContent = `${button.textContent} …`;
  try {
    const reply = await post(request);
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
  runAction(event.submitter, { action: "move", slots: fields.slots.value.replaceAll(" ", ""), node: fields.node.value });
});

$("load-form").addEventListener("submit", (event) => {
  event.preventDefault();
  const parts = [...new FormData(event.target)].filter(([, value]) => value !== "").map(([name, value]) => `${name}=${value}`);
  runAction(event.submitter, { action: "load", load: parts.join(",") });
});

$("key-form").addEventListener("submit", async (event) => {
  event.preventDefault();
  const box = $("key-reply");
  try {
    const reply = await post({ key: event.target.elements.key.value });
    if (reply.error) throw new Error(reply.error);
    const list = createElement("ul"), answers = new Map();
    for (const [name, text] of Object.entries(reply.told)) answers.set(text, [...answers.get(text) ?? [], stripHost(name)]);
    for (const [text, names] of answers) list.append(createElement("li", `${names.join(", ")}: ${text}`));
    box.replaceChildren(createElement("p", `${reply.tag ? `Only the hash tag “${reply.tag}” is hashed. ` : ""}Slot ${reply.slot}, served by ${nameOf(reply.owner)}. Reply from each node:`), list);
    map.moveCursor(reply.slot);
  } catch (error) {
    box.replaceChildren(createElement("p", error.message, { class: "bad" }));
  }
});

$("chosen").addEventListener("change", showActions);
stayConnected();
