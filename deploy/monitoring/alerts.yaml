# Alert rules for Prometheus. Each cluster is one job whose name starts with "kvstore".
groups:
  - name: kvstore
    rules:
      - alert: KvstoreMemberDown
        expr: up{job=~"kvstore.*"} == 0
        for: 3m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: Check its process and log. Replace the member if its data is lost.

      - alert: KvstoreMajorityDown
        expr: avg by (job) (up{job=~"kvstore.*"}) <= 0.5
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Half or more of the members of {{ $labels.job }} do not answer"
          description: Writes need a quorum of the voting members. Start the members that are down.

      - alert: KvstoreNoLeader
        expr: etcd_server_has_leader{job=~"kvstore.*"} == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has no leader"
          description: Check that a majority of the members are running and can reach each other's peer URLs.

      - alert: KvstoreFrequentElections
        expr: |
          max by (job) (increase(etcd_server_leader_changes_seen_total{job=~"kvstore.*"}[15m])) > 4
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The leader of {{ $labels.job }} changes often"
          description: Look for slow disks, packet loss or CPU limits, or raise --election-timeout.

      - alert: KvstoreProposalsFailing
        expr: rate(etcd_server_proposals_failed_total{job=~"kvstore.*"}[5m]) > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Writes are failing on {{ $labels.instance }}"
          description: The cluster is overloaded or has no stable leader.

      - alert: KvstoreOverloaded
        expr: rate(raftyard_proposals_rejected_total{job=~"kvstore.*"}[2m]) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} rejects writes because it cannot apply them fast enough"
          description: Find the clients that send many or expensive writes, and slow them down.

      - alert: KvstoreRequestsFailing
        expr: |
          sum by (job, instance) (rate(grpc_server_handled_total{job=~"kvstore.*", grpc_type="unary",
            grpc_code=~"Unknown|Internal|Unavailable|DataLoss|DeadlineExceeded|ResourceExhausted"}[5m]))
          / sum by (job, instance) (rate(grpc_server_handled_total{grpc_type="unary"}[5m])) > 0.05
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "More than 5% of the requests fail on {{ $labels.instance }}"
          description: Check the member's log and `kvctl alarm list`.

      - alert: KvstoreSlowDisk
        expr: |
          histogram_quantile(0.99,
            rate(etcd_disk_wal_fsync_duration_seconds_bucket{job=~"kvstore.*"}[5m])) > 0.5
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Log syncs take more than 0.5 s on {{ $labels.instance }}"
          description: Move the data directory to a faster or less busy disk.

      - alert: KvstoreSlowNetwork
        expr: |
          histogram_quantile(0.99,
            rate(etcd_network_peer_round_trip_time_seconds_bucket{job=~"kvstore.*"}[5m])) > 0.25
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Round trips from {{ $labels.instance }} to a peer take more than 0.25 s"
          description: Check the network and the load of both members.

      - alert: KvstoreQuotaLow
        expr: |
          etcd_mvcc_db_total_size_in_use_in_bytes{job=~"kvstore.*"}
          / etcd_server_quota_backend_bytes > 0.8
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} uses more than 80% of its quota"
          description: Compact the history, delete keys, or raise --quota-backend-bytes.

      - alert: KvstoreQuotaExhausted
        expr: |
          etcd_mvcc_db_total_size_in_use_in_bytes{job=~"kvstore.*"}
          / etcd_server_quota_backend_bytes > 0.95
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} uses more than 95% of its quota"
          description: Writes are rejected at 100%. Free up space, then run `kvctl alarm disarm`.

      - alert: KvstoreDiskLow
        expr: raftyard_disk_low{job=~"kvstore.*"} == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ $labels.instance }} is nearly full"
          description: A full disk stops the member. Free up space or inodes on that disk, or enlarge it.

      - alert: KvstoreFragmented
        expr: |
          etcd_mvcc_db_total_size_in_bytes{job=~"kvstore.*"} > 500e6
          and etcd_mvcc_db_total_size_in_use_in_bytes / etcd_mvcc_db_total_size_in_bytes < 0.5
        for: 30m
        labels: { severity: info }
        annotations:
          summary: "More than half of the database file of {{ $labels.instance }} is unused"
          description: Run `kvctl defrag` to return the space to the file system.

      - alert: KvstoreFileDescriptorsLow
        expr: os_fd_used{job=~"kvstore.*"} / os_fd_limit > 0.8
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} uses more than 80% of its file descriptors"
          description: Raise the limit, or find the client that does not close its connections.

      - alert: KvstoreEventLoopBlocked
        expr: raftyard_event_loop_gap_seconds{job=~"kvstore.*"} > 0.5
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} repeatedly pauses for more than 0.5 s"
          description: Pauses cause elections. Look for CPU limits, swapping or a slow disk.

      - alert: KvstoreBackgroundTaskFailing
        expr: raftyard_background_task_failing{job=~"kvstore.*"} == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The task {{ $labels.task }} is failing on {{ $labels.instance }}"
          description: The member's log has the reason.

      - alert: KvstoreCertificateProblem
        expr: raftyard_certificate_problems{job=~"kvstore.*"} > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} reports the problem {{ $labels.code }}"
          description: Renew or correct the file that the member's log names. No restart is needed.

      - alert: KvstoreLogLinesLost
        expr: increase(raftyard_log_lines_lost_total{job=~"kvstore.*"}[10m]) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot write its log messages"
          description: Check the destinations in --log-outputs for a full disk or a process that has stopped reading.
