# redis_exporter converts each node's INFO output to Prometheus metrics, and lists the nodes (since its version 1.70).
global:
  scrape_interval: 5s

rule_files: [alerts.yml]

scrape_configs:
  - job_name: hashslot
    metrics_path: /scrape
    http_sd_configs:
      - {url: "http://redis-exporter:9121/discover-cluster-nodes", refresh_interval: 30s}
    # The exporter asks only node-0. These nodes are also scraped if that is down when Prometheus starts.
    static_configs:
      - targets: [node-0:7000, node-1:7001, node-2:7002, node-3:7003, node-4:7004, node-5:7005]
    relabel_configs:
      # Only for Compose: a container's IP address changes, so use its name, which follows from its port.
      - {source_labels: [__address__], regex: '.*:(700(\d)|70(\d\d))', target_label: __address__, replacement: "node-$2$3:$1"}
      - {source_labels: [__address__], target_label: __param_target}
      - {source_labels: [__param_target], target_label: instance}
      - {target_label: __address__, replacement: "redis-exporter:9121"}

  # The machine's memory and disks, and the file backup.prom of `hashslot cluster backup --keep`.
  - job_name: hashslot-machine
    static_configs:
      - targets: [machine-exporter:9100]
