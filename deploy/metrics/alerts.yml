# Alert rules for nodes that redis_exporter scrapes in the job `hashslot`, as in prometheus.yml.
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
