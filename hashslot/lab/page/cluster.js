// Turns a frame into what the views need, and fills in the fields that older recordings lack.

const FLAGS = { failed: "FAIL", suspected: "PFAIL" };
const POLLS_PER_SECOND = 50;  // More than a node gets from the lab and from its replicas.

export function describeCluster(frame) {
  const { killed = [], paused = [], partitioned = [], cut_links: cutLinks = [], lagging = [], lag_ms: lags = [], slow = [] } = frame.faults ?? {};
  const hosts = new Set(frame.nodes.map(({ name }) => name.slice(0, name.lastIndexOf(":") + 1)));
  const stripHost = (text) => hosts.size === 1 ? text.replaceAll([...hosts][0], "") : text;
  const nodes = new Map(frame.nodes.map((node) => {
    const [, delay, delaysClients] = slow.find(([id]) => id === node.id) ?? [], [, lagMs] = lags.find(([id]) => id === node.id) ?? [];
    // A long delay outlasts the lab's polls.
    const fault = killed.includes(node.id) ? "killed" : paused.includes(node.id) ? "paused" : node.answers || delaysClients ? "" : "no reply";
    const isPartitioned = partitioned.includes(node.id);
    const isLagging = node.role === "replica" && lagging.includes(node.id);
    const slowness = [delay && `${delaysClients ? "slow" : "slow link"} +${delay}\u00a0ms`, isLagging && (lagMs ? `lagging +${lagMs}\u00a0ms` : "lagging")].filter(Boolean).join(" · ");
    // What was done to the node, followed by what its peers make of it.
    const problem = [fault, isPartitioned && "partitioned", !fault && FLAGS[node.state] && slowness, FLAGS[node.state]].filter(Boolean).join(" · ");
    const isLinkCut = [node.id, node.follows].some((id) => partitioned.includes(id)) || cutLinks.some((pair) => pair.includes(node.id) && pair.includes(node.follows));
    return [node.id, { zone: "", ...node, label: stripHost(node.name), fault, problem, slowness, isPartitioned, isLinkCut, isLagging }];
  }));
  const unserved = frame.unserved ?? frame.slots.filter(([, , owner]) => !nodes.get(owner)?.answers);
  const shards = frame.shards.map(({ number, nodes: ids }) => {
    const [primary, ...followers] = ids.map((id) => Object.assign(nodes.get(id), { shard: number }));
    for (const node of followers) if (node.role === "primary") node.role = "old primary";
    const isUnserved = frame.slots.some(([first, , owner]) => owner === primary.id && unserved.some(([start]) => start === first));
    return { number, primary, followers, isUnserved };
  });
  const hasNetworkFaults = Object.entries(frame.faults ?? {}).some(([kind, { length }]) => length && kind !== "killed" && kind !== "paused");
  const zones = [...new Set([...nodes.values()].map(({ zone }) => zone))].filter(Boolean).sort();
  const isIdle = frame.load.text === "none" && frame.nodes.every(({ requests }) => requests < POLLS_PER_SECOND);
  return { isIdle, nodes, shards, zones, unserved, hasNetworkFaults, stripHost, slots: frame.slots, moving: frame.moving };
}
