// The actions, switches, experiments and forms. Each sends one POST request. Frames, not replies, decide what is shown.

import { $, html, setText } from "./dom.js";

// For each action on the selected node, whether it applies to that node. For a zone, it must apply to one of its nodes.
const NODE_ACTIONS = {
  kill: (node) => node.fault !== "killed",
  pause: (node) => !node.fault,
  restart: () => true,
  start: (node) => node.fault === "paused",
  partition: (node) => !node.isPartitioned && !node.fault,
  lag: (node) => node.role === "replica" && !node.isLagging && !node.fault,
  "cut-link": (node) => node.role === "replica" && !node.isLinkCut && !node.fault,
  slow: (node) => !node.fault,
  "slow-link": (node) => !node.fault,
  failover: (node, isZone) => !isZone && node.role === "replica" && !node.problem,
  remove: (node, isZone) => !isZone && node.fault !== "paused",
};

// These shape the generated keys, and so do not apply to those of a file.
const KEY_SHAPE_INPUTS = ["skew", "keys", "tags", "split"];

// Spaces separate slots as commas do, except around a hyphen.
const normalizeSlots = (text) => text.replace(/ *- */g, "-").split(/[ ,]+/).filter(Boolean).join(",");

function showAlert(text) {
  $("alert").hidden = !text;
  setText($("alert-text"), text);
}

export class Controls {
  // `post` sends a request and returns the reply. `onChange` is called when the selection changes, `onSlot` with the slot of a key.
  constructor(post, onChange, onSlot) {
    this.post = post;
    this.allowed = [];
    this.initialTexts = [$("progress"), $("command")].map((element) => [element, element.textContent]);
    $("chosen").addEventListener("change", onChange);
    $("alert-close").addEventListener("click", () => showAlert(""));
    for (const button of document.querySelectorAll("[data-action]")) button.addEventListener("click", () => this.runAction(button));
    for (const button of $("switches").children)
      button.addEventListener("click", () => this.send(button, { action: button.dataset.switch, state: button.ariaChecked === "true" ? "off" : "on" }));
    for (const item of $("experiments").children)
      item.querySelector("button").addEventListener("click", ({ target }) =>
        this.send(target, { action: "experiment", name: item.dataset.experiment, state: item.classList.contains("running") ? "off" : "on" }));
    const onSubmit = (id, handle) => $(id).addEventListener("submit", (event) => {
      event.preventDefault();
      handle($(id).querySelector("button"), new FormData($(id)));
    });
    onSubmit("move-form", (button, fields) => this.send(button, { action: "move-slot", slots: normalizeSlots(fields.get("slots")), node: this.selected }));
    onSubmit("load-form", (button, fields) => {
      const kept = [["keys", this.load.key_source], ["replica-reads", this.load.replica_reads], ["local-cache", this.load.local_cache], ["fanout", this.load.fanout], ["connections", this.load.connections], ["depth", this.load.depth]];
      const pairs = [...fields, ...kept].filter(([, value]) => value);
      this.send(button, { action: "load", load: pairs.map((pair) => pair.join("=")).join(",") });
    });
    onSubmit("replay-form", (button, fields) => this.send(button, { action: "load", load: `${this.load.text},speed=${fields.get("speed")}` }));
    onSubmit("key-form", async (button, fields) => {
      const reply = await this.send(button, { key: fields.get("key") });
      if (!reply) return;
      this.showKey(reply);
      onSlot(reply.slot);
    });
  }

  // The selected node's ID or zone, or null if nothing can be done to nodes.
  get selected() { return this.allowed.includes("failover") ? $("chosen").value : null; }

  // Forgets the result and the command of a lab that has stopped.
  reset() {
    for (const [element, text] of this.initialTexts) setText(element, text);
    delete $("progress").dataset.state;
    $("key-reply").replaceChildren();
    showAlert("");
  }

  setAllowed(names, isReplay) {
    this.allowed = names;
    for (const part of document.querySelectorAll("[data-needs]")) part.hidden = !names.includes(part.dataset.needs);
    $("key-part").hidden = isReplay;
    $("read-only").hidden = isReplay || names.includes("failover");
  }

  show(frame, cluster) {
    this.cluster = cluster;
    const focused = document.activeElement;
    this.showNodeActions(cluster);
    if (focused?.disabled) $("chosen").focus({ preventScroll: true });  // A disabled button would drop the focus.
    const isRunning = frame.experiment?.state === "running";
    for (const button of $("switches").children) {
      button.ariaChecked = Boolean(frame.switches?.[button.dataset.switch]);
      button.disabled = isRunning;
    }
    this.showExperiment(frame.experiment, isRunning);
    if (JSON.stringify(frame.load) !== JSON.stringify(this.load)) this.showLoad(frame.load);
  }

  showLoad(load) {
    this.load = load;
    $("load-form").hidden = Boolean(load.replay);
    $("replay-form").hidden = !load.replay;
    $("replay-form").elements.speed.value = load.replay?.speed ?? "";
    for (const input of $("load-form").querySelectorAll("input")) {
      input.disabled = Boolean(load.key_source) && KEY_SHAPE_INPUTS.includes(input.name);
      if (input.type === "checkbox") input.checked = Boolean(load[input.name]);
      else input.value = input.disabled ? "" : load[input.name] ?? "";
    }
    if (load.is_paced === false) $("load-form").elements.rate.value = "max";
  }

  showNodeActions(cluster) {
    const select = $("chosen"), nodes = [...cluster.nodes.values()], zones = this.allowed.includes("kill") ? cluster.zones : [];
    const labels = new Map([...nodes.map(({ id, label }) => [id, label]), ...zones.map((zone) => [zone, `all of ${zone}`])]);
    if (String([...select.options].map(({ value }) => value)) !== String([...labels.keys()])) {
      const chosen = labels.has(select.value) ? select.value : cluster.shards[0]?.primary.id;
      select.replaceChildren(...[...labels].map(([value, label]) => html("option", { value }, label)));
      select.value = chosen;
    }
    const node = cluster.nodes.get(select.value), targets = node ? [node] : nodes.filter(({ zone }) => zone === select.value);
    const findButton = (name) => document.querySelector(`[data-action=${name}]`);
    for (const [name, applies] of Object.entries(NODE_ACTIONS)) findButton(name).disabled = !targets.some((target) => applies(target, !node));
    document.querySelector("[data-delayed]").disabled = findButton("lag").disabled;
    findButton("heal").disabled = !cluster.hasNetworkFaults && !nodes.some(({ fault }) => fault);
    const move = $("move-form").querySelector("button");
    move.disabled = node?.role !== "primary" || Boolean(node.problem);
  }

  showExperiment(experiment, isRunning) {
    for (const item of $("experiments").children) {
      const isCurrent = isRunning && item.dataset.experiment === experiment.name, button = item.querySelector("button");
      item.classList.toggle("running", isCurrent);
      button.disabled = isRunning && !isCurrent;
      setText(button, isCurrent ? "Stop" : "Run");
      button.ariaLabel = `${button.textContent}: ${item.firstElementChild.textContent}`;
    }
    if (!experiment) return;
    $("progress").dataset.state = experiment.state;
    setText($("progress"), experiment.text);
    if (experiment.command && experiment.command !== this.experimentCommand) setText($("command"), experiment.command);
    this.experimentCommand = experiment.command;
  }

  runAction(button) {
    const { action } = button.dataset, node = this.cluster.nodes.get(this.selected);
    // The lab's own cluster is disposable. Any other may hold somebody's data.
    if (action === "remove" && !this.allowed.includes("kill") && !confirm(`Remove ${node.name} from the cluster${node.slots ? ", after moving all its slots" : ""}?`)) return;
    const ms = $("delay").value, options = { partition: { clients: $("clients").checked ? "on" : "off" }, slow: { ms }, "slow-link": { ms } };
    if ("delayed" in button.dataset) options.lag = { ms };
    this.send(button, action in NODE_ACTIONS ? { action, node: this.selected, ...options[action] } : { action });
  }

  // Sends `request` unless `button` still waits for its last one. Returns the reply, or shows the error and returns null.
  async send(button, request) {
    if (button.ariaBusy === "true") return null;
    button.ariaBusy = true;
    showAlert("");
    try {
      const reply = await this.post(request);
      if (reply.error) throw new Error(reply.error);
      if (reply.command) setText($("command"), reply.command);
      return reply;
    } catch (error) {
      showAlert(error instanceof TypeError ? "Cannot reach the lab. Is it still running?" : error.message);
      return null;
    } finally {
      button.ariaBusy = false;
    }
  }

  showKey({ tag, slot, owner, told }) {
    const answers = new Map();
    for (const [name, text] of Object.entries(told)) answers.set(text, [...answers.get(text) ?? [], this.cluster.stripHost(name)]);
    const summary = `${tag ? `Only the hash tag “${tag}” is hashed. ` : ""}Slot ${slot}, served by ${this.cluster.nodes.get(owner)?.label ?? "no node"}.`;
    $("key-reply").replaceChildren(html("p", {}, `${summary} The nodes replied at ${$("clock").textContent}:`),
      html("ul", {}, ...[...answers].map(([text, names]) => html("li", {}, `${names.join(", ")}: ${text}`))));
  }
}
