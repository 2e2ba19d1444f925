// The shard diagram and the node table. Their elements are rebuilt only when the topology changes, so they keep the focus.

import { $, formatBytes, formatCount, formatShardName, html, paintShard, setText, setTextAndClass } from "./dom.js";

// Returns the label and CSS class of the replication link that leads to `node`.
function describeLink(node, cluster) {
  if (node.role !== "replica") return ["replaced", "none"];
  const primary = cluster.nodes.get(node.follows), isSynchronous = typeof node.in_sync === "boolean";
  const state = isSynchronous ? node.in_sync ? "in sync" : "out of sync" : `lag ${formatBytes(node.lag)}`.replaceAll(" ", "\u00a0");
  const lastState = node.in_sync ? "was in sync" : state;
  if (node.isLinkCut) return [`link cut · ${lastState}`, "broken"];
  if (node.fault || !primary || primary.fault || node.link === "down") return [node.fault && !isSynchronous ? "link down" : `link down · ${lastState}`, "broken"];
  if (node.isLagging) return [`lagging · ${state}`, "behind"];
  if (node.link === "syncing") return ["full sync", "behind"];
  return isSynchronous ? [state, node.in_sync ? "in-sync" : "behind"] : [`async · ${state}`, ""];
}

export class ShardViews {
  // `onSelect` is called with the ID of a node that is clicked.
  constructor(onSelect) {
    this.onSelect = onSelect;
    this.parts = new Map();  // The elements that change with every frame, by node ID or shard number.
  }

  // `selected` is the selected node's ID or zone, or null if nodes cannot be selected.
  show(cluster, selected) {
    const topology = JSON.stringify(cluster.shards.map((shard) => [shard.number, shard.primary.id, shard.followers.map(({ id }) => id)]));
    if (topology !== this.topology) this.rebuild(cluster);
    this.topology = topology;
    const total = cluster.shards.reduce((sum, { primary }) => sum + (primary.slots ? primary.requests : 0), 0);
    for (const { number, primary, followers, isUnserved } of cluster.shards) {
      const { card, title, summary, share } = this.parts.get(number), percent = total && primary.slots && !cluster.isIdle ? Math.round(100 * primary.requests / total) : 0;
      card.classList.toggle("unserved", isUnserved);
      setText(title, primary.fault && !primary.slots && !followers.length ? "No shard" : formatShardName(number));
      setText(summary, isUnserved ? primary.fault || !primary.answers ? "unserved" : "CLUSTERDOWN" : !primary.slots ? "no slots" : cluster.isIdle ? "idle" : `${percent} % of load`);
      share.style.setProperty("--share", `${percent}%`);
    }
    for (const node of cluster.nodes.values()) this.showNode(node, cluster, selected);
  }

  rebuild(cluster) {
    const focused = document.activeElement?.closest(".node")?.dataset.id, rows = [];
    this.parts.clear();
    const createNode = (node, leads) => {
      const box = html("button", { type: "button", class: leads ? "node leads" : "node", "data-id": node.id }, html("b"), html("span"), html("span", { class: "detail" }));
      const row = paintShard(html("tr", { class: leads ? "" : "follows" }, html("th", { scope: "row" }), ...Array.from({ length: 10 }, () => html("td"))), node.shard);
      const link = leads ? null : html("div");
      box.addEventListener("click", () => this.onSelect(node.id));
      this.parts.set(node.id, { box, row, link });
      rows.push(row);
      return leads ? box : html("div", { class: "follower" }, link, box);
    };
    $("shards").replaceChildren(...cluster.shards.map(({ number, primary, followers }) => {
      const title = html("h3"), summary = html("span"), share = html("div", { class: "share" });
      const card = html("div", { class: "shard" }, html("div", { class: "shard-title" }, title, summary), share,
        createNode(primary, true), html("div", { class: "followers" }, ...followers.map((node) => createNode(node, false))));
      card.style.setProperty("--columns", Math.max(1, followers.length));
      this.parts.set(number, { card, title, summary, share });
      return paintShard(card, number);
    }));
    $("nodes").replaceChildren(...rows);
    this.parts.get(focused)?.box.focus();
  }

  showNode(node, cluster, selected) {
    const { box, row, link } = this.parts.get(node.id), isDown = Boolean(node.fault);
    const waiting = { pending: "awaiting a majority", fenced: "fenced" }[node.sync];
    const warning = node.problem || waiting || node.slowness;
    const detail = warning || `${formatCount(node.requests)} req/s`;
    box.lastChild.dataset.cpu = warning ? "" : ` · ${Math.round(node.cpu)} % CPU`;  // Shown if there is space.
    [node.label, node.zone ? `${node.role} · ${node.zone}` : node.role, detail].forEach((text, index) => setText(box.children[index], text));
    box.classList.toggle("faulty", Boolean(warning));
    box.classList.toggle("down", isDown);
    box.classList.toggle("partitioned", node.isPartitioned);
    box.setAttribute("aria-pressed", node.id === selected || (node.zone !== "" && node.zone === selected));
    box.disabled = selected === null;
    if (link) {
      const [text, className] = describeLink(node, cluster);
      setTextAndClass(link, text, `link ${className}`);
    }
    const isReplica = node.role === "replica";
    const statistics = [formatCount(node.requests), `${node.cpu.toFixed(1)} %`, formatCount(node.keys), formatBytes(node.memory),
      node.evictions === undefined ? "" : formatCount(node.evictions), isReplica ? formatBytes(node.lag) : ""];
    [
      node.zone ? `${node.label} · ${node.zone}` : node.label, node.problem || node.slowness || "up", isReplica ? `replica of ${cluster.nodes.get(node.follows)?.label ?? "?"}` : node.role,
      node.slots ? formatCount(node.slots) : "", ...statistics.map((text) => isDown ? "–" : text), node.epoch,
    ].forEach((text, index) => setText(row.children[index], text));
    row.classList.toggle("down", isDown);
    row.children[1].classList.toggle("bad", Boolean(node.problem));
  }
}
