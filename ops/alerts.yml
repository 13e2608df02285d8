# Alerts for Prometheus:
#   rule_files: [alerts.yml]
# The severity "page" requires action immediately, "ticket" within about a day. The annotation "todo" says what to do,
# and "runbook" names the section of the manual.
# alerts-test.yml tests them: promtool test rules ops/alerts-test.yml
groups:
  - name: etcd
    rules:
      # Absent machines. Each job and namespace counts as one cluster.

      - alert: EtcdMachineAway
        # The scrape job may have any name: an instance that reported this metric within two weeks is a machine.
        expr: up == 0 and on (job, instance) last_over_time(etcd_server_has_leader[2w])
        for: 2m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} does not respond"
          todo: "The cluster continues while a majority runs. Start the machine again, or remove it: etcd machine remove NAME -d DIR, on a running machine."
          runbook: docs/runbooks.md#a-member-is-down

      - alert: EtcdNoMajorityUp
        # Machines that are down cannot report that they have no leader.
        expr: avg by (job, namespace) (up and on (job, instance) last_over_time(etcd_server_is_learner[2w]) == 0) <= 0.5
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "no majority of the machines of {{ $labels.job }} responds"
          todo: "Start the machines until a majority runs."
          runbook: docs/runbooks.md#lost-quorum

      - alert: EtcdTargetsVanished
        expr: >-
          count by (job, namespace) (last_over_time(etcd_server_has_leader[1d]))
          unless on (job, namespace) (up and on (job, instance) last_over_time(etcd_server_has_leader[2w]))
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "Prometheus no longer scrapes any machine of {{ $labels.job }}"
          todo: "Check that the machines exist, and the discovery of targets. For a cluster that was deleted on purpose, this ends after a day."
          runbook: docs/runbooks.md#all-machines-have-disappeared

      # Conditions. The machines decide on them, so these alerts have no thresholds, and agree with etcd status.

      - alert: EtcdNoLeader
        expr: max without (code, severity) (etcd_condition{code=~"no-leader|new-cluster"}) == 1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} has no leader and rejects writes"
          todo: "The log of the machine names those that do not respond. Start them until a majority runs."
          runbook: docs/runbooks.md#lost-quorum

      - alert: EtcdWritesStuck
        expr: max without (code, severity) (etcd_condition{code="writes-stuck"}) == 1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "the entries of the leader {{ $labels.instance }} reach no majority"
          todo: "Check whether the network between the machines drops large packets."
          runbook: docs/runbooks.md#writes-hang-while-all-machines-are-up

      - alert: EtcdMachineContradicts
        expr: max without (code, severity) (etcd_condition{code="machine-contradicts"}) == 1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "a member has writes that its leader {{ $labels.instance }} lacks"
          todo: "For the machine, run etcd status. Keep its directory: it may have the only copy of those writes."
          runbook: docs/runbooks.md#a-member-has-another-history

      - alert: EtcdMachineStuck
        expr: max without (code, severity) (etcd_condition{code=~"machine-stuck|machine-set-back"}) == 1
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "a follower of {{ $labels.instance }} responds, but stores no entries"
          todo: "For the machine and the cause, run etcd status."
          runbook: docs/runbooks.md#writes-hang-while-all-machines-are-up

      - alert: EtcdMachineUnreachable
        expr: max without (code, severity) (etcd_condition{code="machine-unreachable"}) == 1
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "the leader {{ $labels.instance }} does not reach all members"
          todo: "For the machine, run etcd status. If it runs, check the network to its peer port."
          runbook: docs/runbooks.md#a-member-is-down

      - alert: EtcdLinkBroken
        expr: max without (code, severity) (etcd_condition{code="link-broken"}) == 1
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} cannot reach a voter that runs, so the loss of another machine may stop writes"
          todo: "For the voter, run etcd status. Check the network and the firewalls between their peer ports."
          runbook: docs/runbooks.md#two-members-cannot-reach-each-other

      - alert: EtcdTwoClusters
        expr: max without (code, severity) (etcd_condition{code=~"cluster-split|replaced-cluster-runs"}) == 1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} has found a second history of its cluster, and clients may write to both"
          todo: "For the addresses, run etcd status. Stop one side, and keep its directories: they may have the only copy of some writes."
          runbook: docs/runbooks.md#two-clusters-run

      - alert: EtcdFilesVanished
        expr: max without (code, severity) (etcd_condition{code="files-vanished"}) == 1
        labels: {severity: page}
        annotations:
          summary: "files of the data directory of {{ $labels.instance }} have vanished"
          todo: "Do not stop this machine before you know that another one has the data. Otherwise save it first: etcd snapshot FILE --stale -u URL, with the CA and the credentials of root if clients need those."
          runbook: docs/runbooks.md#the-data-directory-was-deleted

      - alert: EtcdDiskFull
        expr: max without (code, severity) (etcd_condition{code="disk-full"}) == 1
        labels: {severity: page}
        annotations:
          summary: "the disk of {{ $labels.instance }} is nearly full: it rejects writes if it leads, and stops once its log has no space"
          todo: "Free some space, or enlarge the volume. If the history fills it, restart the machine with a lower --retain. Writes are accepted again automatically."
          runbook: docs/runbooks.md#the-disk-is-full

      - alert: EtcdDiskStalled
        expr: max without (code, severity) (etcd_condition{code="disk-stalled"}) == 1
        for: 30s
        labels: {severity: page}
        annotations:
          summary: "a write to the disk of {{ $labels.instance }} does not finish"
          todo: "Check the disk, and the programs that share it. The machine stops after a minute."
          runbook: docs/runbooks.md#the-disk-is-slow

      - alert: EtcdDataOutgrowsDisk
        expr: max without (code, severity) (etcd_condition{code="data-outgrows-disk"}) == 1
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "the disk of {{ $labels.instance }} is too small for its data, and writes will be rejected once it is full"
          todo: "Free some space, or enlarge the volume. For the sizes, and whether it helps to delete keys, run etcd status."
          runbook: docs/runbooks.md#the-disk-is-full

      - alert: EtcdRetainDoesNotFit
        expr: max without (code, severity) (etcd_condition{code="retain-does-not-fit"}) == 1
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "the disk of {{ $labels.instance }} is too small for its --retain, and writes will be rejected once it is full"
          todo: "Enlarge the volume, or restart the machine with a lower --retain or without it. For the sizes, run etcd status."
          runbook: docs/runbooks.md#the-disk-is-full

      - alert: EtcdArchiveDamaged
        expr: max without (code, severity) (etcd_condition{code="archive-damaged"}) == 1
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "a sealed file of {{ $labels.instance }} is damaged: its old history cannot be read"
          todo: "Current keys are intact. The machine fetches the file from another one by itself, but has not succeeded yet: start those that are down. If none has that history, restore the file from a copy; the log of the machine names it."
          runbook: docs/runbooks.md#history-cannot-be-read

      - alert: EtcdEventsNotStored
        expr: max without (code, severity) (etcd_condition{code="events-not-stored"}) == 1
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} cannot store events, so it cannot read the past"
          todo: "Remove the cause that its log names, and restart it."
          runbook: docs/runbooks.md#history-cannot-be-read

      - alert: EtcdDeletionRefused
        expr: max without (code, severity) (etcd_condition{code="deletion-refused"}) == 1
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} does not delete old files, since that would lose data"
          todo: "Watch its free disk space. For what would be lost, run etcd status."
          runbook: docs/runbooks.md#old-files-are-not-deleted

      - alert: EtcdNotErased
        expr: max without (code, severity) (etcd_condition{code=~"not-erased|retention-stalled"}) == 1
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "erased values stay in the files or the backup of {{ $labels.instance }}"
          todo: "For the cause, run etcd status."
          runbook: docs/runbooks.md#an-erased-secret-is-still-on-disk

      - alert: EtcdQuotaFull
        expr: max without (code, severity) (etcd_condition{code="quota-near"}) == 1
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "over 90 % of a quota is used on {{ $labels.instance }}"
          todo: "Delete keys, or raise the quota: etcd quota set SIZE -d DIR, on a machine. If etcd status names a prefix, put that before the size."
          runbook: docs/runbooks.md#database-space-exceeded

      - alert: EtcdDataLimitNear
        expr: max without (code, severity) (etcd_condition{code="data-limit-near"}) == 1
        labels: {severity: ticket}
        annotations:
          summary: "80 % of the data limit is used on {{ $labels.instance }}"
          todo: "Delete keys, or raise the limit that etcd status names."
          runbook: docs/runbooks.md#database-space-exceeded

      - alert: EtcdDataLimitReached
        expr: max without (code, severity) (etcd_condition{code="data-limit-reached"}) == 1
        labels: {severity: page}
        annotations:
          summary: "the data limit is reached on {{ $labels.instance }}, and writes that add data are rejected"
          todo: "Delete keys, or raise the limit that etcd status names: restart the machine with more memory or a higher --data-limit, or with a larger --quota-backend-bytes. Writes are accepted again automatically."
          runbook: docs/runbooks.md#database-space-exceeded

      - alert: EtcdCertificateEnds
        # The first part gives the label `port`.
        expr: >-
          etcd_tls_not_after_seconds - time() < 7 * 86400
          and on (job, instance) etcd_condition{code="certificate-expires"} == 1
        labels: {severity: ticket}
        annotations:
          summary: "the certificate for {{ $labels.port }} of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          todo: "Replace its file, for example with etcd cert machine NAME --host HOST --renew. The machine reloads it within ten seconds, without a restart."
          runbook: docs/runbooks.md#a-certificate-expires

      - alert: EtcdCaEnds
        expr: max without (code, severity) (etcd_condition{code="ca-expires"}) == 1
        labels: {severity: ticket}
        annotations:
          summary: "a CA that {{ $labels.instance }} trusts expires within a week"
          todo: "For the port, run etcd status. Replace that CA, or remove it from its file."
          runbook: docs/runbooks.md#a-certificate-expires

      - alert: EtcdBackupBehind
        expr: max without (code, severity) (etcd_condition{code="backup-behind"}) == 1
        labels: {severity: ticket}
        annotations:
          summary: "the backup of {{ $labels.instance }} is overdue"
          todo: "Its log names the reason, such as a full or missing disk."
          runbook: docs/runbooks.md#the-backup-is-old

      - alert: EtcdBackupUnusable
        expr: max without (code, severity) (etcd_condition{code="backup-unusable"}) == 1
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "the backup of {{ $labels.instance }} cannot be restored, or was not verified"
          todo: "For the cause, run etcd status."
          runbook: docs/runbooks.md#the-backup-is-damaged

      - alert: EtcdBackupDamaged
        expr: max without (code, severity) (etcd_condition{code="backup-damaged"}) == 1
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "the backup of {{ $labels.instance }} has lost older history"
          todo: "For the cause, run etcd status."
          runbook: docs/runbooks.md#the-backup-is-damaged

      - alert: EtcdBackupUpkeepFails
        expr: max without (code, severity) (etcd_condition{code="backup-upkeep-fails"}) == 1
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "the backup of {{ $labels.instance }} cannot be checked, repaired or shortened"
          todo: "For the cause, run etcd status."
          runbook: docs/runbooks.md#the-backup-is-damaged

      - alert: EtcdClockBehindLog
        expr: max without (code, severity) (etcd_condition{code="clock-behind-log"}) == 1
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "the logged time is over a minute ahead of the clock of {{ $labels.instance }}"
          todo: "Set the clocks of all machines. For the difference, run etcd status."
          runbook: docs/runbooks.md#the-times-are-wrong

      - alert: EtcdClockAheadOfLog
        expr: max without (code, severity) (etcd_condition{code="clock-ahead-of-log"}) == 1
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "the logged time is over a minute behind the clock of {{ $labels.instance }}"
          todo: "Set the clocks of all machines. For the difference, run etcd status."
          runbook: docs/runbooks.md#the-times-are-wrong

      - alert: EtcdMirrorDiverged
        expr: max without (code, severity) (etcd_condition{code="mirror-diverged"}) == 1
        labels: {severity: page}
        annotations:
          summary: "the mirror {{ $labels.instance }} has stopped: its source has another history, and may have lost writes"
          todo: "Keep the data directory of the mirror, which may have the only copy of those writes, and start a new mirror in another one. For the evidence, run etcd mirror status."
          runbook: docs/runbooks.md#the-mirror-does-not-follow

      - alert: EtcdMirrorBehind
        expr: max without (code, severity) (etcd_condition{code=~"mirror-interrupted|mirror-lagging"}) == 1
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "the mirror {{ $labels.instance }} does not keep up with its source"
          todo: "Changes that the source compacts meanwhile will be missing. For the reason, run etcd mirror status."
          runbook: docs/runbooks.md#the-mirror-does-not-follow

      - alert: EtcdMirrorGap
        expr: max without (code, severity) (etcd_condition{code="mirror-gap"}) == 1
        labels: {severity: ticket}
        annotations:
          summary: "the history of the mirror {{ $labels.instance }} has a new gap"
          todo: "If this recurs, let the source compact later, or raise --mirror-backlog. For the cause, run etcd mirror status."
          runbook: docs/runbooks.md#the-mirror-does-not-follow

      - alert: EtcdMirrorNotCompared
        expr: max without (code, severity) (etcd_condition{code="mirror-not-compared"}) == 1
        labels: {severity: ticket}
        annotations:
          summary: "the mirror {{ $labels.instance }} was not compared with its source for two days"
          todo: "To compare now, or to see why that fails, run etcd mirror verify."
          runbook: docs/runbooks.md#the-mirror-does-not-follow

      # Rates.

      - alert: EtcdLeaderChanges
        expr: increase(etcd_unplanned_leader_changes_total[15m]) >= 4
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} has seen {{ $value | humanize }} unplanned leader changes in 15 minutes"
          todo: "Look for a slow disk or an unstable link."
          runbook: docs/runbooks.md#the-leader-keeps-changing

      - alert: EtcdDiskSlow
        expr: histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket[5m])) > 0.25
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "the 99th percentile of fsync on {{ $labels.instance }} is {{ $value | humanizeDuration }}"
          todo: "Look for other programs that use this disk."
          runbook: docs/runbooks.md#the-disk-is-slow

      - alert: EtcdGuessing
        expr: rate(etcd_auth_failures_total[5m]) > 1
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $value | humanize }} authentications a second fail on {{ $labels.instance }}"
          todo: "Its log names the addresses."
          runbook: docs/runbooks.md#logins-fail

      - alert: EtcdOverloaded
        expr: rate(etcd_shed_total{why="overloaded"}[5m]) > 1
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} rejects {{ $value | humanize }} requests a second: more writes arrive than it can process"
          todo: "Find the busiest keys (etcd top -d DIR), and limit their clients (--rate-limit). Or use a faster disk."
          runbook: docs/runbooks.md#requests-are-rejected-as-overloaded
