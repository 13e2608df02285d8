# In each test the metrics begin healthy, and then go wrong. The thresholds of conditions are tested in src/base/health.
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - name: healthy
    interval: 1m
    input_series:
      - {series: 'up{job="etcd", instance="a"}', values: '1x60'}
      - {series: 'etcd_server_has_leader{job="etcd", instance="a"}', values: '1x60'}
      - {series: 'etcd_server_leader_changes_seen_total{instance="a"}', values: '1x60'}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{instance="a", le="0.008"}', values: '0+600x60'}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{instance="a", le="1"}', values: '0+600x60'}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{instance="a", le="+Inf"}', values: '0+600x60'}
      - {series: 'etcd_auth_failures_total{instance="a"}', values: '0x60'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 1h, exp_samples: []}

  - name: a machine does not respond, with any name of the scrape job
    interval: 1m
    input_series:
      - {series: 'up{job="etcd", instance="a"}', values: '1x9 0x1500'}
      - {series: 'etcd_server_has_leader{job="etcd", instance="a"}', values: '1x9 stale'}
      - {series: 'up{job="kv store", instance="b"}', values: '1x9 0x1500'}
      - {series: 'etcd_server_has_leader{job="kv store", instance="b"}', values: '1x9 stale'}
      - {series: 'up{job="kv store", instance="c"}', values: '1x1510'}
      - {series: 'etcd_server_has_leader{job="kv store", instance="c"}', values: '1x1510'}
      - {series: 'up{job="another program", instance="d"}', values: '0x1510'}
    promql_expr_test:
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 10m
        exp_samples: []
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 1d
        exp_samples:
          - {labels: 'ALERTS{alertname="EtcdMachineAway", alertstate="firing", instance="a", job="etcd", severity="ticket"}', value: 1}
          - {labels: 'ALERTS{alertname="EtcdMachineAway", alertstate="firing", instance="b", job="kv store", severity="ticket"}', value: 1}

  - name: all machines are down
    interval: 1m
    input_series:
      - {series: 'up{job="etcd", instance="a"}', values: '1x9 0x50'}
      - {series: 'etcd_server_has_leader{job="etcd", instance="a"}', values: '1x9 stale'}
      - {series: 'etcd_server_is_learner{job="etcd", instance="a"}', values: '0x9 stale'}
      - {series: 'up{job="etcd", instance="b"}', values: '1x9 0x50'}
      - {series: 'etcd_server_has_leader{job="etcd", instance="b"}', values: '1x9 stale'}
      - {series: 'etcd_server_is_learner{job="etcd", instance="b"}', values: '0x9 stale'}
      - {series: 'up{job="etcd", instance="c"}', values: '1x9 0x50'}
      - {series: 'etcd_server_has_leader{job="etcd", instance="c"}', values: '1x9 stale'}
      - {series: 'etcd_server_is_learner{job="etcd", instance="c"}', values: '0x9 stale'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 9m, exp_samples: []}
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 15m
        exp_samples:
          - {labels: 'ALERTS{alertname="EtcdMachineAway", alertstate="firing", instance="a", job="etcd", severity="ticket"}', value: 1}
          - {labels: 'ALERTS{alertname="EtcdMachineAway", alertstate="firing", instance="b", job="etcd", severity="ticket"}', value: 1}
          - {labels: 'ALERTS{alertname="EtcdMachineAway", alertstate="firing", instance="c", job="etcd", severity="ticket"}', value: 1}
          - {labels: 'ALERTS{alertname="EtcdNoMajorityUp", alertstate="firing", job="etcd", severity="page"}', value: 1}

  - name: a voter and two replicas are down, which leaves a majority
    interval: 1m
    input_series:
      - {series: 'up{job="etcd", instance="a"}', values: '1x60'}
      - {series: 'etcd_server_has_leader{job="etcd", instance="a"}', values: '1x60'}
      - {series: 'etcd_server_is_learner{job="etcd", instance="a"}', values: '0x60'}
      - {series: 'up{job="etcd", instance="b"}', values: '1x60'}
      - {series: 'etcd_server_has_leader{job="etcd", instance="b"}', values: '1x60'}
      - {series: 'etcd_server_is_learner{job="etcd", instance="b"}', values: '0x60'}
      - {series: 'up{job="etcd", instance="c"}', values: '1x9 0x50'}
      - {series: 'etcd_server_has_leader{job="etcd", instance="c"}', values: '1x9 stale'}
      - {series: 'etcd_server_is_learner{job="etcd", instance="c"}', values: '0x9 stale'}
      - {series: 'up{job="etcd", instance="d"}', values: '1x9 0x50'}
      - {series: 'etcd_server_has_leader{job="etcd", instance="d"}', values: '1x9 stale'}
      - {series: 'etcd_server_is_learner{job="etcd", instance="d"}', values: '1x9 stale'}
      - {series: 'up{job="etcd", instance="e"}', values: '1x9 0x50'}
      - {series: 'etcd_server_has_leader{job="etcd", instance="e"}', values: '1x9 stale'}
      - {series: 'etcd_server_is_learner{job="etcd", instance="e"}', values: '1x9 stale'}
    promql_expr_test:
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 15m
        exp_samples:
          - {labels: 'ALERTS{alertname="EtcdMachineAway", alertstate="firing", instance="c", job="etcd", severity="ticket"}', value: 1}
          - {labels: 'ALERTS{alertname="EtcdMachineAway", alertstate="firing", instance="d", job="etcd", severity="ticket"}', value: 1}
          - {labels: 'ALERTS{alertname="EtcdMachineAway", alertstate="firing", instance="e", job="etcd", severity="ticket"}', value: 1}

  - name: the targets vanish
    interval: 1m
    input_series:
      - {series: 'up{job="etcd", instance="a"}', values: '1x9 stale'}
      - {series: 'etcd_server_has_leader{job="etcd", instance="a"}', values: '1x9 stale'}
      - {series: 'etcd_server_is_learner{job="etcd", instance="a"}', values: '0x9 stale'}
      - {series: 'up{job="etcd", instance="b"}', values: '1x9 stale'}
      - {series: 'etcd_server_has_leader{job="etcd", instance="b"}', values: '1x9 stale'}
      - {series: 'etcd_server_is_learner{job="etcd", instance="b"}', values: '0x9 stale'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 12m, exp_samples: []}
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 20m
        exp_samples:
          - {labels: 'ALERTS{alertname="EtcdTargetsVanished", alertstate="firing", job="etcd", severity="page"}', value: 1}
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 25h, exp_samples: []}

  - name: one target of several is removed
    interval: 1m
    input_series:
      - {series: 'up{job="etcd", instance="a"}', values: '1x60'}
      - {series: 'etcd_server_has_leader{job="etcd", instance="a"}', values: '1x60'}
      - {series: 'etcd_server_is_learner{job="etcd", instance="a"}', values: '0x60'}
      - {series: 'up{job="etcd", instance="b"}', values: '1x9 stale'}
      - {series: 'etcd_server_has_leader{job="etcd", instance="b"}', values: '1x9 stale'}
      - {series: 'etcd_server_is_learner{job="etcd", instance="b"}', values: '0x9 stale'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 30m, exp_samples: []}

  - name: each condition has its alert, until it is over
    interval: 1m
    input_series:
      - {series: 'etcd_condition{instance="no-leader", code="no-leader", severity="any"}', values: '0x9 1x29 0x20'}
      - {series: 'etcd_condition{instance="new-cluster", code="new-cluster", severity="any"}', values: '0x9 1x29 0x20'}
      - {series: 'etcd_condition{instance="writes-stuck", code="writes-stuck", severity="any"}', values: '0x9 1x29 0x20'}
      - {series: 'etcd_condition{instance="machine-stuck", code="machine-stuck", severity="any"}', values: '0x9 1x29 0x20'}
      - {series: 'etcd_condition{instance="machine-contradicts", code="machine-contradicts", severity="any"}', values: '0x9 1x29 0x20'}
      - {series: 'etcd_condition{instance="machine-set-back", code="machine-set-back", severity="any"}', values: '0x9 1x29 0x20'}
      - {series: 'etcd_condition{instance="machine-unreachable", code="machine-unreachable", severity="any"}', values: '0x9 1x29 0x20'}
      - {series: 'etcd_condition{instance="link-broken", code="link-broken", severity="any"}', values: '0x9 1x29 0x20'}
      - {series: 'etcd_condition{instance="cluster-split", code="cluster-split", severity="any"}', values: '0x9 1x29 0x20'}
      - {series: 'etcd_condition{instance="replaced-cluster-runs", code="replaced-cluster-runs", severity="any"}', values: '0x9 1x29 0x20'}
      - {series: 'etcd_condition{instance="files-vanished", code="files-vanished", severity="any"}', values: '0x9 1x29 0x20'}
      - {series: 'etcd_condition{instance="disk-full", code="disk-full", severity="any"}', values: '0x9 1x29 0x20'}
      - {series: 'etcd_condition{instance="disk-stalled", code="disk-stalled", severity="any"}', values: '0x9 1x29 0x20'}
      - {series: 'etcd_condition{instance="data-outgrows-disk", code="data-outgrows-disk", severity="any"}', values: '0x9 1x29 0x20'}
      - {series: 'etcd_condition{instance="retain-does-not-fit", code="retain-does-not-fit", severity="any"}', values: '0x9 1x29 0x20'}
      - {series: 'etcd_condition{instance="archive-damaged", code="archive-damaged", severity="any"}', values: '0x9 1x29 0x20'}
      - {series: 'etcd_condition{instance="events-not-stored", code="events-not-stored", severity="any"}', values: '0x9 1x29 0x20'}
      - {series: 'etcd_condition{instance="deletion-refused", code="deletion-refused", severity="any"}', values: '0x9 1x29 0x20'}
      - {series: 'etcd_condition{instance="not-erased", code="not-erased", severity="any"}', values: '0x9 1x29 0x20'}
      - {series: 'etcd_condition{instance="quota-near", code="quota-near", severity="any"}', values: '0x9 1x29 0x20'}
      - {series: 'etcd_condition{instance="data-limit-near", code="data-limit-near", severity="any"}', values: '0x9 1x29 0x20'}
      - {series: 'etcd_condition{instance="data-limit-reached", code="data-limit-reached", severity="any"}', values: '0x9 1x29 0x20'}
      - {series: 'etcd_tls_not_after_seconds{instance="certificate-expires", port="peers"}', values: '86400x60'}
      - {series: 'etcd_condition{instance="certificate-expires", code="certificate-expires", severity="any"}', values: '0x9 1x29 0x20'}
      - {series: 'etcd_condition{instance="ca-expires", code="ca-expires", severity="any"}', values: '0x9 1x29 0x20'}
      - {series: 'etcd_condition{instance="backup-behind", code="backup-behind", severity="any"}', values: '0x9 1x29 0x20'}
      - {series: 'etcd_condition{instance="backup-unusable", code="backup-unusable", severity="any"}', values: '0x9 1x29 0x20'}
      - {series: 'etcd_condition{instance="backup-damaged", code="backup-damaged", severity="any"}', values: '0x9 1x29 0x20'}
      - {series: 'etcd_condition{instance="backup-upkeep-fails", code="backup-upkeep-fails", severity="any"}', values: '0x9 1x29 0x20'}
      - {series: 'etcd_condition{instance="clock-behind-log", code="clock-behind-log", severity="any"}', values: '0x9 1x29 0x20'}
      - {series: 'etcd_condition{instance="clock-ahead-of-log", code="clock-ahead-of-log", severity="any"}', values: '0x9 1x29 0x20'}
      - {series: 'etcd_condition{instance="mirror-diverged", code="mirror-diverged", severity="any"}', values: '0x9 1x29 0x20'}
      - {series: 'etcd_condition{instance="mirror-interrupted", code="mirror-interrupted", severity="any"}', values: '0x9 1x29 0x20'}
      - {series: 'etcd_condition{instance="mirror-lagging", code="mirror-lagging", severity="any"}', values: '0x9 1x29 0x20'}
      - {series: 'etcd_condition{instance="mirror-gap", code="mirror-gap", severity="any"}', values: '0x9 1x29 0x20'}
      - {series: 'etcd_condition{instance="mirror-not-compared", code="mirror-not-compared", severity="any"}', values: '0x9 1x29 0x20'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 5m, exp_samples: []}
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 30m
        exp_samples:
          - {labels: 'ALERTS{alertname="EtcdNoLeader", alertstate="firing", instance="no-leader", severity="page"}', value: 1}
          - {labels: 'ALERTS{alertname="EtcdNoLeader", alertstate="firing", instance="new-cluster", severity="page"}', value: 1}
          - {labels: 'ALERTS{alertname="EtcdWritesStuck", alertstate="firing", instance="writes-stuck", severity="page"}', value: 1}
          - {labels: 'ALERTS{alertname="EtcdMachineContradicts", alertstate="firing", instance="machine-contradicts", severity="page"}', value: 1}
          - {labels: 'ALERTS{alertname="EtcdMachineStuck", alertstate="firing", instance="machine-stuck", severity="ticket"}', value: 1}
          - {labels: 'ALERTS{alertname="EtcdMachineStuck", alertstate="firing", instance="machine-set-back", severity="ticket"}', value: 1}
          - {labels: 'ALERTS{alertname="EtcdMachineUnreachable", alertstate="firing", instance="machine-unreachable", severity="ticket"}', value: 1}
          - {labels: 'ALERTS{alertname="EtcdLinkBroken", alertstate="firing", instance="link-broken", severity="ticket"}', value: 1}
          - {labels: 'ALERTS{alertname="EtcdTwoClusters", alertstate="firing", instance="cluster-split", severity="page"}', value: 1}
          - {labels: 'ALERTS{alertname="EtcdTwoClusters", alertstate="firing", instance="replaced-cluster-runs", severity="page"}', value: 1}
          - {labels: 'ALERTS{alertname="EtcdFilesVanished", alertstate="firing", instance="files-vanished", severity="page"}', value: 1}
          - {labels: 'ALERTS{alertname="EtcdDiskFull", alertstate="firing", instance="disk-full", severity="page"}', value: 1}
          - {labels: 'ALERTS{alertname="EtcdDiskStalled", alertstate="firing", instance="disk-stalled", severity="page"}', value: 1}
          - {labels: 'ALERTS{alertname="EtcdDataOutgrowsDisk", alertstate="firing", instance="data-outgrows-disk", severity="ticket"}', value: 1}
          - {labels: 'ALERTS{alertname="EtcdRetainDoesNotFit", alertstate="firing", instance="retain-does-not-fit", severity="ticket"}', value: 1}
          - {labels: 'ALERTS{alertname="EtcdArchiveDamaged", alertstate="firing", instance="archive-damaged", severity="ticket"}', value: 1}
          - {labels: 'ALERTS{alertname="EtcdEventsNotStored", alertstate="firing", instance="events-not-stored", severity="ticket"}', value: 1}
          - {labels: 'ALERTS{alertname="EtcdDeletionRefused", alertstate="firing", instance="deletion-refused", severity="ticket"}', value: 1}
          - {labels: 'ALERTS{alertname="EtcdNotErased", alertstate="firing", instance="not-erased", severity="ticket"}', value: 1}
          - {labels: 'ALERTS{alertname="EtcdQuotaFull", alertstate="firing", instance="quota-near", severity="ticket"}', value: 1}
          - {labels: 'ALERTS{alertname="EtcdDataLimitNear", alertstate="firing", instance="data-limit-near", severity="ticket"}', value: 1}
          - {labels: 'ALERTS{alertname="EtcdDataLimitReached", alertstate="firing", instance="data-limit-reached", severity="page"}', value: 1}
          - {labels: 'ALERTS{alertname="EtcdCertificateEnds", alertstate="firing", instance="certificate-expires", port="peers", severity="ticket"}', value: 1}
          - {labels: 'ALERTS{alertname="EtcdCaEnds", alertstate="firing", instance="ca-expires", severity="ticket"}', value: 1}
          - {labels: 'ALERTS{alertname="EtcdBackupBehind", alertstate="firing", instance="backup-behind", severity="ticket"}', value: 1}
          - {labels: 'ALERTS{alertname="EtcdBackupUnusable", alertstate="firing", instance="backup-unusable", severity="ticket"}', value: 1}
          - {labels: 'ALERTS{alertname="EtcdBackupDamaged", alertstate="firing", instance="backup-damaged", severity="ticket"}', value: 1}
          - {labels: 'ALERTS{alertname="EtcdBackupUpkeepFails", alertstate="firing", instance="backup-upkeep-fails", severity="ticket"}', value: 1}
          - {labels: 'ALERTS{alertname="EtcdClockBehindLog", alertstate="firing", instance="clock-behind-log", severity="ticket"}', value: 1}
          - {labels: 'ALERTS{alertname="EtcdClockAheadOfLog", alertstate="firing", instance="clock-ahead-of-log", severity="ticket"}', value: 1}
          - {labels: 'ALERTS{alertname="EtcdMirrorDiverged", alertstate="firing", instance="mirror-diverged", severity="page"}', value: 1}
          - {labels: 'ALERTS{alertname="EtcdMirrorBehind", alertstate="firing", instance="mirror-interrupted", severity="ticket"}', value: 1}
          - {labels: 'ALERTS{alertname="EtcdMirrorBehind", alertstate="firing", instance="mirror-lagging", severity="ticket"}', value: 1}
          - {labels: 'ALERTS{alertname="EtcdMirrorGap", alertstate="firing", instance="mirror-gap", severity="ticket"}', value: 1}
          - {labels: 'ALERTS{alertname="EtcdMirrorNotCompared", alertstate="firing", instance="mirror-not-compared", severity="ticket"}', value: 1}
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 45m, exp_samples: []}

  - name: a damaged sealed file that is fetched again
    interval: 1m
    input_series:
      - {series: 'etcd_condition{instance="a", code="archive-damaged", severity="problem"}', values: '0x9 1x4 0x20'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 13m, exp_samples: []}

  - name: planned handovers are no leader changes, also while a machine restarts
    interval: 1m
    input_series:
      - {series: 'etcd_server_leader_changes_seen_total{instance="planned"}', values: '1+1x60'}
      - {series: 'etcd_unplanned_leader_changes_total{instance="planned"}', values: '0x60'}
      - {series: 'etcd_server_leader_changes_seen_total{instance="restarting"}', values: '1+1x58 stale'}
      - {series: 'etcd_unplanned_leader_changes_total{instance="restarting"}', values: '0x58 stale'}
      - {series: 'etcd_server_leader_changes_seen_total{instance="failing"}', values: '1+1x60'}
      - {series: 'etcd_unplanned_leader_changes_total{instance="failing"}', values: '0+1x60'}
    promql_expr_test:
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 1h
        exp_samples:
          - {labels: 'ALERTS{alertname="EtcdLeaderChanges", alertstate="firing", instance="failing", severity="ticket"}', value: 1}

  - name: a slow disk
    interval: 1m
    input_series:
      - {series: 'up{job="etcd", instance="a"}', values: '1x60'}
      - {series: 'etcd_server_has_leader{job="etcd", instance="a"}', values: '1x60'}
      - {series: 'etcd_server_leader_changes_seen_total{instance="a"}', values: '1x60'}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{instance="a", le="0.008"}', values: '0+500x60'}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{instance="a", le="1"}', values: '0+600x60'}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{instance="a", le="+Inf"}', values: '0+600x60'}
      - {series: 'etcd_auth_failures_total{instance="a"}', values: '0x60'}
    promql_expr_test:
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 1h
        exp_samples:
          - {labels: 'ALERTS{alertname="EtcdDiskSlow", alertstate="firing", instance="a", severity="ticket"}', value: 1}

  - name: failed authentications
    interval: 1m
    input_series:
      - {series: 'up{job="etcd", instance="a"}', values: '1x60'}
      - {series: 'etcd_server_has_leader{job="etcd", instance="a"}', values: '1x60'}
      - {series: 'etcd_server_leader_changes_seen_total{instance="a"}', values: '1x60'}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{instance="a", le="0.008"}', values: '0+600x60'}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{instance="a", le="1"}', values: '0+600x60'}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{instance="a", le="+Inf"}', values: '0+600x60'}
      - {series: 'etcd_auth_failures_total{instance="a"}', values: '0+600x60'}
    promql_expr_test:
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 1h
        exp_samples:
          - {labels: 'ALERTS{alertname="EtcdGuessing", alertstate="firing", instance="a", severity="ticket"}', value: 1}

  - name: overload
    interval: 1m
    input_series:
      - {series: 'up{job="etcd", instance="a"}', values: '1x60'}
      - {series: 'etcd_server_has_leader{job="etcd", instance="a"}', values: '1x60'}
      - {series: 'etcd_server_leader_changes_seen_total{instance="a"}', values: '1x60'}
      - {series: 'etcd_auth_failures_total{instance="a"}', values: '0x60'}
      - {series: 'etcd_shed_total{instance="a", why="overloaded"}', values: '0+600x60'}
    promql_expr_test:
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 1h
        exp_samples:
          - {labels: 'ALERTS{alertname="EtcdOverloaded", alertstate="firing", instance="a", severity="ticket", why="overloaded"}', value: 1}
