// The page of `hashslot lab`: reads a stream of JSON frames and passes each to the views. Memory use stays bounded.

import { Chart } from "./chart.js";
import { describeCluster } from "./cluster.js";
import { Controls } from "./controls.js";
import { $, formatBytes, formatCount, formatDuration, formatPercent, html, setText, setTextAndClass } from "./dom.js";
import { SlotMap } from "./map.js";
import { ShardViews } from "./shards.js";

const MAX_EVENTS = 200, NOTABLE_IMBALANCE = 1.75, SILENCE_MS = 6000;
const EVENT_CLASSES = { failed: "bad", lost: "bad", error: "bad", outage: "bad", elected: "good", done: "action", redirects: "quiet" };

let latest = null, cluster = null;
let token = null;  // That of the lab whose frames are shown.
let isLogPinned = true;  // The log follows new events unless the user has scrolled up.

const map = new SlotMap($("map")), chart = new Chart($("chart"));
const shards = new ShardViews((id) => { $("chosen").value = id; showNodes(); });
const controls = new Controls(post, showNodes, (slot) => { map.moveCursor(slot); $("map").classList.add("marked"); });

// The connection -------------------------------------------------------------------------------------------------------

// A restarted lab has another token, and opening its URL in this tab does not reload the page.
const readToken = () => new URLSearchParams(location.hash.slice(1)).get("token") ?? "";
const buildHeaders = () => ({ "X-Lab-Token": readToken() });

function showDisconnected(reason) {
  setTextAndClass($("state"), reason, "warn");
  document.body.classList.add("disconnected");
}

async function post(request) {
  const reply = await fetch("ask", { method: "POST", headers: { ...buildHeaders(), "Content-Type": "application/json" }, body: JSON.stringify(request) });
  if (!reply.ok) throw new Error(await reply.text());
  return reply.json();
}

async function readFrames() {
  const reply = await fetch("frames", { headers: buildHeaders() }).catch(() => { throw new Error("Cannot reach the lab. Is it still running?"); });
  if (!reply.ok) throw new Error((await reply.text()).trim());
  const reader = reply.body.pipeThrough(new TextDecoderStream()).getReader();
  for (let rest = ""; ;) {
    const timer = setTimeout(showDisconnected, SILENCE_MS, "The lab is not responding. This page shows its last state.");
    const { value, done } = await reader.read().catch(() => ({ done: true }));
    clearTimeout(timer);
    if (done) return;
    const lines = (rest + value).split("\n");
    rest = lines.pop();
    for (const line of lines) receiveFrame(JSON.parse(line));
  }
}

async function stayConnected() {
  for (;;) {
    const reason = await readFrames().then(() => "The lab has stopped. Start it again, and open the URL that it prints.", (error) => error.message);
    showDisconnected(reason);
    await new Promise((done) => setTimeout(done, 1000));
  }
}

// Frames ---------------------------------------------------------------------------------------------------------------

// A stream begins with a whole frame, which has the history. In a replay that has not begun, it has no cluster yet.
function receiveFrame(frame) {
  if (frame.whole) {
    latest = null;
    document.body.classList.remove("disconnected");
    if (token !== readToken()) controls.reset();
    token = readToken();
    controls.setAllowed(frame.actions, Boolean(frame.replay) || frame.t === undefined);
    $("events").replaceChildren();
    chart.reset();
    for (const point of frame.history ?? []) chart.addPoint(point.t, point);
  }
  if (frame.t === undefined || (frame.t <= latest?.t && !frame.ended)) return;
  document.body.classList.remove("disconnected");
  latest = frame;
  cluster = describeCluster(frame);
  if (frame.heat) {
    map.setHeat(frame.heat, frame.heat_max);
    const period = frame.heat_period?.map(Math.round).join(" to ");
    setText($("heat-of"), period ? `${frame.heat_of}, ${period} s` : frame.heat_of);
  }
  map.show(cluster);
  chart.addPoint(frame.t, frame.client);
  showNodes();
  showState(frame);
  showResults(frame);
  showFigures(frame);
  for (const event of frame.events) addEvent({ ...event, text: cluster.stripHost(event.text) });
}

function showNodes() {
  controls.show(latest, cluster);
  shards.show(cluster, controls.selected);
}

function showState({ t, replay, ended, figures, client, load, log, activity, overload = "" }) {
  const up = [...cluster.nodes.values()].filter(({ fault, state }) => !fault && state !== "failed").length, unserved = figures.slots_without_owner;
  const text = `${ended ? "The replay has ended · " : replay ? "Replay · " : ""}${unserved ? `${formatCount(unserved)} slots unserved` : "All slots served"} · ${up} of ${cluster.nodes.size} nodes up`;
  setTextAndClass($("state"), text, unserved ? "bad" : up < cluster.nodes.size || cluster.hasNetworkFaults ? "warn" : "good");
  setText($("activity"), activity ? `${cluster.stripHost(activity)} …` : "");
  setText($("overload"), overload);
  $("overload").hidden = !overload;
  setText($("clock"), `${Math.floor(t)} s`);
  if (load.text === "none") setTextAndClass($("load-note"), controls.allowed.includes("load") ? "No load. Raise Requests/s below" : replay ? "No load" : "No load. Add one with --load zipf:1.1");
  else if (client.behind) setTextAndClass($("load-note"), "The load generator is behind, so these figures understate the cluster", "warn");
  else if (log) setTextAndClass($("load-note"), describeReplay(load.replay, log), log.state === "failed" ? "bad" : "");
  else setTextAndClass($("load-note"), `Load: ${load.text.replaceAll(",", ", ")}`);
}

function describeReplay({ file, rdb, speed, repeat }, log) {
  const getName = (path) => path.split(/[\\/]/).pop();
  return {
    loading: `Loading ${getName(rdb)}: ${formatCount(log.keys_loaded)} keys`,
    running: `Replaying ${getName(file)} at ${speed}×${repeat ? `, pass ${formatCount(log.passes + 1)}` : ""}`,
    finished: `The replay of ${getName(file)} has ended`,
    failed: `The replay of ${getName(file)} has failed. See the events.`,
  }[log.state];
}

const formatCounts = (counts) => Object.entries(counts).map(([kind, count]) => `${formatCount(count)}\u00a0${kind}`).join(", ");

// The nodes' own hit rate includes the reads of all clients, so that of the generated load is preferred.
const getHitRate = ({ client, figures }) => client.hit_rate ?? figures.hit_rate;

function showResults(frame) {
  const { figures, writes, log, load, nodes } = frame;
  const show = (id, value, note, className = "") => {
    setTextAndClass($(id).children[1], value, `value ${className}`);
    setText($(id).children[2], note);
  };
  $("hit-rate").hidden = !load.fill && !nodes.some(({ maxmemory }) => maxmemory);
  show("hit-rate", formatPercent(getHitRate(frame)), `Over 10 s; ${formatCount(figures.evictions ?? 0)} evictions/s`);
  if (writes?.paused) show("lost", writes.lost ? formatCount(writes.lost) : "–", "Not checked during evictions", writes.lost ? "bad" : "");
  else if (writes?.acknowledged) show("lost", formatCount(writes.lost), `of ${formatCount(writes.acknowledged)} checked writes`, writes.lost ? "bad" : "");
  else show("lost", "–", writes ? "Checked only under load" : "Not recorded");
  const longest = figures.longest_outage_s, ratio = cluster.isIdle ? null : figures.largest_to_mean;
  const note = longest ? `Longest outage ${longest.toFixed(1)} s` : "";
  if (figures.slots_without_owner) show("outage", "now", note || "Slots are unserved", "bad");
  else show("outage", longest ? `${figures.last_outage_s.toFixed(1)} s` : "–", note || "None so far");
  $("rejected").hidden = !log;
  const rejected = Object.values(log?.rejected ?? {}).reduce((sum, count) => sum + count, 0);
  if (log) show("rejected", formatCount(rejected), formatCounts(log.rejected) || "None so far", rejected ? "bad" : "");
  show("imbalance", ratio ? `${ratio.toFixed(1)}×` : "–", "By requests; 1.0 is even", ratio >= NOTABLE_IMBALANCE ? "warn" : "");
}

function showFigures(frame) {
  const { figures, client, log } = frame;
  const values = {
    "p50 latency, 10 s": formatDuration(client.p50), "p99 latency, 10 s": formatDuration(client.p99), "p99.9 latency, 10 s": formatDuration(client.p999),
    "Redirects": formatCount(client.redirects_in_all ?? 0), "Errors": formatCount(client.errors_in_all ?? 0),
    "Keys last migrated": formatCount(figures.keys_moved), "Bus traffic": figures.bus_bytes === null ? "not reported" : `${formatBytes(figures.bus_bytes)}/s`,
    ..."evictions" in figures && { "Hit rate, 10 s": formatPercent(getHitRate(frame)), "Keys evicted": formatCount(figures.evictions_in_all) },
    ...log && { "Replayed": formatCount(log.served), "Skipped in the log": formatCount(log.skipped), "Other error replies": formatCounts(log.error_replies) || "0" },
  };
  const list = $("figures");
  if (list.children.length !== Object.keys(values).length) list.replaceChildren(...Object.keys(values).map((name) => html("div", {}, html("dt", {}, name), html("dd"))));
  Object.values(values).forEach((text, index) => setText(list.children[index].lastChild, text));
}

function addEvent(event) {
  const list = $("events");
  list.append(html("li", {}, html("time", {}, `${event.t.toFixed(1)} s`), html("span", { class: EVENT_CLASSES[event.kind] ?? "" }, event.text)));
  if (list.children.length > MAX_EVENTS) list.firstChild.remove();
  chart.addEvent(event);
  scrollLog();
}

let scrollRequest = null;

function scrollLog() {
  scrollRequest ??= requestAnimationFrame(() => {
    scrollRequest = null;
    if (isLogPinned) $("log").scrollTop = $("log").scrollHeight;
  });
}

$("log").addEventListener("scroll", ({ target: log }) => {
  if (scrollRequest === null) isLogPinned = log.scrollHeight - log.scrollTop - log.clientHeight < 24;
});
new ResizeObserver(scrollLog).observe($("log"));
stayConnected();
