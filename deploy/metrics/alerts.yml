# Alert rules for nodes that redis_exporter scrapes in the job `hashslot`, as in prometheus.yml.
# Those for memory, disks and backups need node_exporter in the job `hashslot-machine`.
groups:
  - name: hashslot
    rules:
      - alert: HashslotNodeDown
        expr: redis_up{job="hashslot"} == 0 or up{job="hashslot"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} or its exporter does not answer."
          description: Start the node. For a local cluster, run `hashslot up --dir` with its directory.

      - alert: HashslotRedundancyLost
        expr: redis_cluster_synced_replicas{job="hashslot"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The primary {{ $labels.instance }} has no replica in sync, so its latest writes have one copy."
          description: Start or replace its replica. `hashslot cluster check` names the node that is missing.

      - alert: HashslotShardWaiting
        expr: >-
          redis_cluster_sync_awaited_nodes{job="hashslot"} > 0
          or redis_cluster_slots_fail{job="hashslot"} > 0
          or redis_cluster_state{job="hashslot"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} reports a shard that serves no keys."
          description: Run `hashslot cluster check`, and start the node that it names. Do not force a failover first.

      - alert: HashslotKeysDiscarded
        expr: redis_cluster_discarded_sets{job="hashslot"} > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has discarded keys, which may exist nowhere else."
          description: Run `hashslot cluster list-discarded`, then `restore-discarded` and `dismiss-discarded`.

      - alert: HashslotAofFailing
        expr: redis_aof_last_write_status{job="hashslot"} == 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot write its append-only file."
          description: See the node's log. If its disk is full, make room, but do not delete the node's files.

      - alert: HashslotSnapshotFailing
        expr: redis_rdb_last_bgsave_status{job="hashslot"} == 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} could not save its last snapshot."
          description: See the node's log for the cause, such as a full disk. Remove that, and run BGSAVE.

      - alert: HashslotWritesRefused
        expr: redis_cluster_writes_refused{job="hashslot"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The primary {{ $labels.instance }} refuses writes."
          description: Run `hashslot cluster check`. It says whether the cause is the disk, too few replicas or maxmemory.

      - alert: HashslotUndoWindowShort
        expr: redis_cluster_undo_window_short{job="hashslot"} == 1
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has deleted retained AOFs early, so less can be undone than aof-retention says."
          description: Make room on its disk, raise aof-retention-max-size if that is set, or lower aof-retention.

      - alert: HashslotDirectoryDeleted
        expr: redis_cluster_dir_deleted{job="hashslot"} == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has its data only in memory, because its directory has been deleted."
          description: Once another node has its data, stop the node and replace it.

      - alert: HashslotNodeNotMonitored
        expr: max(redis_cluster_known_nodes{job="hashslot"}) > count(up{job="hashslot"}) or absent(up{job="hashslot"})
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The cluster has nodes that Prometheus does not scrape, so the dashboard and the alerts miss them.
          description: Start the node from which redis_exporter discovers the others, or add them to the targets.

      - alert: HashslotMaxmemoryNear
        expr: >-
          redis_memory_used_bytes{job="hashslot"} > 0.85 * (redis_memory_max_bytes > 0)
          and on (instance) redis_instance_info{maxmemory_policy="noeviction"}
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses over 85% of maxmemory, at which it will refuse writes."
          description: Delete keys, raise maxmemory, or add a shard.

      - alert: HashslotMemoryLow
        expr: node_memory_MemAvailable_bytes{job="hashslot-machine"} / node_memory_MemTotal_bytes < 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The machine of {{ $labels.instance }} has less than 10% of its memory left."
          description: Delete keys, set maxmemory, or add memory, before the kernel kills a node.

      - alert: HashslotDiskLow
        expr: >-
          min by (instance, device) (node_filesystem_avail_bytes{job="hashslot-machine"} / node_filesystem_size_bytes) < 0.15
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The disk {{ $labels.device }} of {{ $labels.instance }} has less than 15% of its room left."
          description: Enlarge it, or delete files, but none in appendonlydir.

      # On Kubernetes, kube-state-metrics has the time. The alert also fires if no backup is known.
      - alert: HashslotBackupOld
        expr: >-
          absent(
            time() - hashslot_backup_timestamp_seconds < 13 * 3600
            or time() - kube_cronjob_status_last_successful_time{cronjob="hashslot-backup"} < 13 * 3600
          )
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: No backup has succeeded in the last 13 hours.
          description: Start the scheduled backups, or see their log. Check that node_exporter runs.
