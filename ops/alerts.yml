# Alerts for Prometheus:
#   rule_files: [alerts.yml]
# The severity "page" requires action immediately, "ticket" within about a day. The annotation "todo" says what to do.
# alerts-test.yml tests them: promtool test rules ops/alerts-test.yml
groups:
  - name: etcd
    rules:
      - alert: EtcdNoLeader
        expr: etcd_server_has_leader == 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} has no leader and rejects writes"
          todo: "The log of the machine names those that do not respond. Start them until a majority runs."

      - alert: EtcdMachineAway
        # The scrape job may have any name: an instance that reported this metric within two weeks is a machine.
        expr: up == 0 and on (job, instance) last_over_time(etcd_server_has_leader[2w])
        for: 2m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} does not respond"
          todo: "The cluster continues while a majority runs. Start the machine again, or remove it: etcd machine remove NAME -u URL, with the URL of a running machine."

      - alert: EtcdLeaderChanges
        expr: increase(etcd_server_leader_changes_seen_total[15m]) >= 4
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} has seen {{ $value | humanize }} leader changes in 15 minutes"
          todo: "Look for a slow disk or an unstable link."

      - alert: EtcdDiskFull
        expr: etcd_disk_is_short == 1
        labels: {severity: page}
        annotations:
          summary: "the disk of {{ $labels.instance }} is nearly full, and writes are rejected"
          todo: "Free some space, or restart the machine with a lower --retain. Writes are accepted again automatically."

      - alert: EtcdRetainDoesNotFit
        expr: etcd_log_retain_fits == 0
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "the disk of {{ $labels.instance }} is too small for its --retain, and writes will be rejected once it is full"
          todo: "Enlarge the volume, or restart the machine with a lower --retain or without it. For the sizes, run etcd status."

      - alert: EtcdDiskSlow
        expr: histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket[5m])) > 0.25
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "the 99th percentile of fsync on {{ $labels.instance }} is {{ $value | humanizeDuration }}"
          todo: "Look for other programs that use this disk."

      - alert: EtcdArchiveDamaged
        expr: etcd_log_is_damaged == 1
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "a sealed file of {{ $labels.instance }} is damaged: its old history cannot be read"
          todo: "Current keys are intact. The machine fetches the file from another one by itself, but has not succeeded yet: start those that are down. If none has that history, restore the file from a copy; the log of the machine names it."

      - alert: EtcdGuessing
        expr: rate(etcd_auth_failures_total[5m]) > 1
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $value | humanize }} authentications a second fail on {{ $labels.instance }}"
          todo: "Its log names the addresses."

      - alert: EtcdOverloaded
        expr: rate(etcd_shed_total{why="overloaded"}[5m]) > 1
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} rejects {{ $value | humanize }} requests a second: more writes arrive than it can process"
          todo: "Find the busiest keys (etcd log stats -d DIR), and limit their clients (--rate-limit). Or use a faster disk."

      - alert: EtcdQuotaFull
        # Without a lower quota, the divisor follows from the data limit, which has its own alerts.
        expr: >-
          etcd_mvcc_db_total_size_in_bytes / etcd_server_quota_backend_bytes > 0.9
          unless etcd_data_footprint_bytes / etcd_data_limit_bytes > 0.9
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the quota is used"
          todo: "Delete keys, or raise the quota: etcd quota set SIZE -d DIR, on a machine."

      - alert: EtcdDataLimitNear
        expr: etcd_data_footprint_bytes / etcd_data_limit_bytes >= 0.8 < 1
        labels: {severity: ticket}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the data limit is used on {{ $labels.instance }}"
          todo: "Delete keys, or give more memory to the machine that etcd status names, and restart it."

      - alert: EtcdDataLimitReached
        expr: etcd_data_footprint_bytes >= etcd_data_limit_bytes
        labels: {severity: page}
        annotations:
          summary: "the data limit is reached on {{ $labels.instance }}, and writes that add data are rejected"
          todo: "Delete keys, or restart the machine that etcd status names with more memory or a higher --data-limit. Writes are accepted again automatically."

      - alert: EtcdCertificateEnds
        expr: etcd_tls_not_after_seconds - time() < 7 * 86400
        labels: {severity: ticket}
        annotations:
          summary: "the certificate for {{ $labels.port }} of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          todo: "Replace its file, for example with etcd cert machine NAME --host HOST --renew. The machine reloads it within ten seconds, without a restart."

      - alert: EtcdBackupBehind
        expr: etcd_backup_lag_seconds > 300
        labels: {severity: ticket}
        annotations:
          summary: "the backup of {{ $labels.instance }} is {{ $value | humanizeDuration }} old"
          todo: "Its log names the reason, such as a full or missing disk."

      - alert: EtcdMirrorDiverged
        expr: etcd_mirror_is_diverged == 1
        labels: {severity: page}
        annotations:
          summary: "the mirror {{ $labels.instance }} has stopped: its source has another history, and may have lost writes"
          todo: "Keep the data directory of the mirror, which may have the only copy of those writes, and start a new mirror in another one. For the evidence, run etcd mirror status."

      - alert: EtcdMirrorBehind
        expr: (etcd_mirror_is_following == 0 or etcd_mirror_lag_seconds > 60) unless etcd_mirror_is_diverged == 1
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "the mirror {{ $labels.instance }} does not keep up with its source"
          todo: "Changes that the source compacts meanwhile will be missing. For the reason, run etcd mirror status."

      - alert: EtcdMirrorGap
        # The count would not show a rise after a long absence.
        expr: time() - etcd_mirror_last_gap_time_seconds < 3600
        labels: {severity: ticket}
        annotations:
          summary: "the history of the mirror {{ $labels.instance }} has a new gap"
          todo: "If this recurs, let the source compact later, or raise --mirror-backlog. For the cause, run etcd mirror status."

      - alert: EtcdMirrorNotCompared
        expr: time() - etcd_mirror_compared_time_seconds > 2 * 86400 unless etcd_mirror_is_diverged == 1
        labels: {severity: ticket}
        annotations:
          summary: "the mirror {{ $labels.instance }} was not compared with its source for {{ $value | humanizeDuration }}"
          todo: "To compare now, or to see why that fails, run etcd mirror verify."
