# One alert for each fault: in each test the metrics begin healthy, and one of them goes wrong.
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - name: healthy
    interval: 1m
    input_series:
      - {series: 'up{job="etcd", instance="a"}', values: '1x60'}
      - {series: 'etcd_server_has_leader{instance="a"}', values: '1x60'}
      - {series: 'etcd_server_leader_changes_seen_total{instance="a"}', values: '1x60'}
      - {series: 'etcd_disk_is_short{instance="a"}', values: '0x60'}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{instance="a", le="0.008"}', values: '0+600x60'}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{instance="a", le="1"}', values: '0+600x60'}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{instance="a", le="+Inf"}', values: '0+600x60'}
      - {series: 'etcd_log_is_damaged{instance="a"}', values: '0x60'}
      - {series: 'etcd_auth_failures_total{instance="a"}', values: '0x60'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 1h, exp_samples: []}

  - name: no leader
    interval: 1m
    input_series:
      - {series: 'up{job="etcd", instance="a"}', values: '1x60'}
      - {series: 'etcd_server_has_leader{instance="a"}', values: '1x9 0x50'}
      - {series: 'etcd_server_leader_changes_seen_total{instance="a"}', values: '1x60'}
      - {series: 'etcd_disk_is_short{instance="a"}', values: '0x60'}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{instance="a", le="0.008"}', values: '0+600x60'}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{instance="a", le="1"}', values: '0+600x60'}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{instance="a", le="+Inf"}', values: '0+600x60'}
      - {series: 'etcd_log_is_damaged{instance="a"}', values: '0x60'}
      - {series: 'etcd_auth_failures_total{instance="a"}', values: '0x60'}
    promql_expr_test:
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 1h
        exp_samples:
          - {labels: 'ALERTS{alertname="EtcdNoLeader", alertstate="firing", instance="a", severity="page"}', value: 1}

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

  - name: frequent leader changes
    interval: 1m
    input_series:
      - {series: 'up{job="etcd", instance="a"}', values: '1x60'}
      - {series: 'etcd_server_has_leader{instance="a"}', values: '1x60'}
      - {series: 'etcd_server_leader_changes_seen_total{instance="a"}', values: '1+1x60'}
      - {series: 'etcd_disk_is_short{instance="a"}', values: '0x60'}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{instance="a", le="0.008"}', values: '0+600x60'}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{instance="a", le="1"}', values: '0+600x60'}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{instance="a", le="+Inf"}', values: '0+600x60'}
      - {series: 'etcd_log_is_damaged{instance="a"}', values: '0x60'}
      - {series: 'etcd_auth_failures_total{instance="a"}', values: '0x60'}
    promql_expr_test:
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 1h
        exp_samples:
          - {labels: 'ALERTS{alertname="EtcdLeaderChanges", alertstate="firing", instance="a", severity="ticket"}', value: 1}

  - name: a full disk
    interval: 1m
    input_series:
      - {series: 'up{job="etcd", instance="a"}', values: '1x60'}
      - {series: 'etcd_server_has_leader{instance="a"}', values: '1x60'}
      - {series: 'etcd_server_leader_changes_seen_total{instance="a"}', values: '1x60'}
      - {series: 'etcd_disk_is_short{instance="a"}', values: '0x9 1x50'}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{instance="a", le="0.008"}', values: '0+600x60'}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{instance="a", le="1"}', values: '0+600x60'}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{instance="a", le="+Inf"}', values: '0+600x60'}
      - {series: 'etcd_log_is_damaged{instance="a"}', values: '0x60'}
      - {series: 'etcd_auth_failures_total{instance="a"}', values: '0x60'}
    promql_expr_test:
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 1h
        exp_samples:
          - {labels: 'ALERTS{alertname="EtcdDiskFull", alertstate="firing", instance="a", severity="page"}', value: 1}

  - name: a retention that does not fit, until the volume is enlarged
    interval: 1m
    input_series:
      - {series: 'etcd_log_retain_fits{instance="a"}', values: '1x9 0x29 1x20'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 15m, exp_samples: []}
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 30m
        exp_samples:
          - {labels: 'ALERTS{alertname="EtcdRetainDoesNotFit", alertstate="firing", instance="a", severity="ticket"}', value: 1}
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 45m, exp_samples: []}

  - name: a damaged sealed file that is fetched again
    interval: 1m
    input_series:
      - {series: 'etcd_log_is_damaged{instance="a"}', values: '0x9 1x4 0x20'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 13m, exp_samples: []}

  - name: a slow disk
    interval: 1m
    input_series:
      - {series: 'up{job="etcd", instance="a"}', values: '1x60'}
      - {series: 'etcd_server_has_leader{instance="a"}', values: '1x60'}
      - {series: 'etcd_server_leader_changes_seen_total{instance="a"}', values: '1x60'}
      - {series: 'etcd_disk_is_short{instance="a"}', values: '0x60'}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{instance="a", le="0.008"}', values: '0+500x60'}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{instance="a", le="1"}', values: '0+600x60'}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{instance="a", le="+Inf"}', values: '0+600x60'}
      - {series: 'etcd_log_is_damaged{instance="a"}', values: '0x60'}
      - {series: 'etcd_auth_failures_total{instance="a"}', values: '0x60'}
    promql_expr_test:
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 1h
        exp_samples:
          - {labels: 'ALERTS{alertname="EtcdDiskSlow", alertstate="firing", instance="a", severity="ticket"}', value: 1}

  - name: a damaged sealed file
    interval: 1m
    input_series:
      - {series: 'up{job="etcd", instance="a"}', values: '1x60'}
      - {series: 'etcd_server_has_leader{instance="a"}', values: '1x60'}
      - {series: 'etcd_server_leader_changes_seen_total{instance="a"}', values: '1x60'}
      - {series: 'etcd_disk_is_short{instance="a"}', values: '0x60'}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{instance="a", le="0.008"}', values: '0+600x60'}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{instance="a", le="1"}', values: '0+600x60'}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{instance="a", le="+Inf"}', values: '0+600x60'}
      - {series: 'etcd_log_is_damaged{instance="a"}', values: '0x9 1x50'}
      - {series: 'etcd_auth_failures_total{instance="a"}', values: '0x60'}
    promql_expr_test:
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 1h
        exp_samples:
          - {labels: 'ALERTS{alertname="EtcdArchiveDamaged", alertstate="firing", instance="a", severity="ticket"}', value: 1}

  - name: failed authentications
    interval: 1m
    input_series:
      - {series: 'up{job="etcd", instance="a"}', values: '1x60'}
      - {series: 'etcd_server_has_leader{instance="a"}', values: '1x60'}
      - {series: 'etcd_server_leader_changes_seen_total{instance="a"}', values: '1x60'}
      - {series: 'etcd_disk_is_short{instance="a"}', values: '0x60'}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{instance="a", le="0.008"}', values: '0+600x60'}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{instance="a", le="1"}', values: '0+600x60'}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{instance="a", le="+Inf"}', values: '0+600x60'}
      - {series: 'etcd_log_is_damaged{instance="a"}', values: '0x60'}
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
      - {series: 'etcd_server_has_leader{instance="a"}', values: '1x60'}
      - {series: 'etcd_server_leader_changes_seen_total{instance="a"}', values: '1x60'}
      - {series: 'etcd_disk_is_short{instance="a"}', values: '0x60'}
      - {series: 'etcd_log_is_damaged{instance="a"}', values: '0x60'}
      - {series: 'etcd_auth_failures_total{instance="a"}', values: '0x60'}
      - {series: 'etcd_shed_total{instance="a", why="overloaded"}', values: '0+600x60'}
    promql_expr_test:
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 1h
        exp_samples:
          - {labels: 'ALERTS{alertname="EtcdOverloaded", alertstate="firing", instance="a", severity="ticket", why="overloaded"}', value: 1}

  - name: a nearly full quota
    interval: 1m
    input_series:
      - {series: 'up{job="etcd", instance="a"}', values: '1x60'}
      - {series: 'etcd_server_has_leader{instance="a"}', values: '1x60'}
      - {series: 'etcd_server_leader_changes_seen_total{instance="a"}', values: '1x60'}
      - {series: 'etcd_disk_is_short{instance="a"}', values: '0x60'}
      - {series: 'etcd_log_is_damaged{instance="a"}', values: '0x60'}
      - {series: 'etcd_auth_failures_total{instance="a"}', values: '0x60'}
      - {series: 'etcd_mvcc_db_total_size_in_bytes{instance="a"}', values: '95x60'}
      - {series: 'etcd_server_quota_backend_bytes{instance="a"}', values: '100x60'}
    promql_expr_test:
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 1h
        exp_samples:
          - {labels: 'ALERTS{alertname="EtcdQuotaFull", alertstate="firing", instance="a", severity="ticket"}', value: 1}

  - name: data grows to its limit, and is deleted
    interval: 1m
    input_series:
      - {series: 'etcd_data_footprint_bytes{instance="a"}', values: '79x9 80x9 100x9 10x9'}
      - {series: 'etcd_data_limit_bytes{instance="a"}', values: '100x40'}
      - {series: 'etcd_mvcc_db_total_size_in_bytes{instance="a"}', values: '79x9 80x9 100x9 10x9'}
      - {series: 'etcd_server_quota_backend_bytes{instance="a"}', values: '100x40'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 5m, exp_samples: []}
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 15m
        exp_samples:
          - {labels: 'ALERTS{alertname="EtcdDataLimitNear", alertstate="firing", instance="a", severity="ticket"}', value: 1}
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 25m
        exp_samples:
          - {labels: 'ALERTS{alertname="EtcdDataLimitReached", alertstate="firing", instance="a", severity="page"}', value: 1}
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 35m, exp_samples: []}

  - name: an old backup
    interval: 1m
    input_series:
      - {series: 'up{job="etcd", instance="a"}', values: '1x60'}
      - {series: 'etcd_server_has_leader{instance="a"}', values: '1x60'}
      - {series: 'etcd_server_leader_changes_seen_total{instance="a"}', values: '1x60'}
      - {series: 'etcd_disk_is_short{instance="a"}', values: '0x60'}
      - {series: 'etcd_log_is_damaged{instance="a"}', values: '0x60'}
      - {series: 'etcd_auth_failures_total{instance="a"}', values: '0x60'}
      - {series: 'etcd_backup_lag_seconds{instance="a"}', values: '0+60x60'}
    promql_expr_test:
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 1h
        exp_samples:
          - {labels: 'ALERTS{alertname="EtcdBackupBehind", alertstate="firing", instance="a", severity="ticket"}', value: 1}

  - name: an expiring certificate
    interval: 1m
    input_series:
      - {series: 'up{job="etcd", instance="a"}', values: '1x60'}
      - {series: 'etcd_server_has_leader{instance="a"}', values: '1x60'}
      - {series: 'etcd_server_leader_changes_seen_total{instance="a"}', values: '1x60'}
      - {series: 'etcd_disk_is_short{instance="a"}', values: '0x60'}
      - {series: 'etcd_log_is_damaged{instance="a"}', values: '0x60'}
      - {series: 'etcd_auth_failures_total{instance="a"}', values: '0x60'}
      - {series: 'etcd_tls_not_after_seconds{instance="a", port="clients"}', values: '608000x60'}
    promql_expr_test:
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 1h
        exp_samples:
          - {labels: 'ALERTS{alertname="EtcdCertificateEnds", alertstate="firing", instance="a", port="clients", severity="ticket"}', value: 1}

  - name: a mirror diverges, which is its only alert
    interval: 1m
    input_series:
      - {series: 'etcd_mirror_is_diverged{instance="a"}', values: '0x9 1x50'}
      - {series: 'etcd_mirror_is_following{instance="a"}', values: '1x9 0x50'}
      - {series: 'etcd_mirror_compared_time_seconds{instance="a"}', values: '0x9 -200000x50'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 5m, exp_samples: []}
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 1h
        exp_samples:
          - {labels: 'ALERTS{alertname="EtcdMirrorDiverged", alertstate="firing", instance="a", severity="page"}', value: 1}

  - name: a mirror is interrupted, catches up, and is current again
    interval: 1m
    input_series:
      - {series: 'etcd_mirror_is_diverged{instance="a"}', values: '0x60'}
      - {series: 'etcd_mirror_is_following{instance="a"}', values: '1x9 0x9 1x40'}
      - {series: 'etcd_mirror_lag_seconds{instance="a"}', values: '1x19 600x9 1x30'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 12m, exp_samples: []}
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 18m
        exp_samples:
          - {labels: 'ALERTS{alertname="EtcdMirrorBehind", alertstate="firing", instance="a", severity="ticket"}', value: 1}
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 28m
        exp_samples:
          - {labels: 'ALERTS{alertname="EtcdMirrorBehind", alertstate="firing", instance="a", severity="ticket"}', value: 1}
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 35m, exp_samples: []}

  - name: a mirror returns with a gap
    interval: 1m
    input_series:
      - {series: 'etcd_mirror_last_gap_time_seconds{instance="a"}', values: '_x10 600x80'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 5m, exp_samples: []}
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 15m
        exp_samples:
          - {labels: 'ALERTS{alertname="EtcdMirrorGap", alertstate="firing", instance="a", severity="ticket"}', value: 1}
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 80m, exp_samples: []}

  - name: a mirror is not compared
    interval: 1m
    input_series:
      - {series: 'etcd_mirror_is_diverged{instance="a"}', values: '0x60'}
      - {series: 'etcd_mirror_compared_time_seconds{instance="a"}', values: '-171000x60'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 20m, exp_samples: []}
      - expr: 'ALERTS{alertstate="firing"}'
        eval_time: 1h
        exp_samples:
          - {labels: 'ALERTS{alertname="EtcdMirrorNotCompared", alertstate="firing", instance="a", severity="ticket"}', value: 1}
