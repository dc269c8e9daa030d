# For `promtool test rules`: each alert fires for the series labelled `bad`, and not for those labelled `good`.
rule_files: [../../../cli/packaging/prometheus/alerts.yml]
tests:
  - interval: 1m
    input_series:
      - {series: 'up{job="euston-servers",instance="bad"}', values: 0x60}
      - {series: 'up{job="euston-servers",instance="good"}', values: 1x60}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="EustonServerDown", alertstate="firing"})
        eval_time: 1h
        exp_samples: [{labels: '{instance="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'up{job="euston-nodes",instance="bad"}', values: 0x60}
      - {series: 'up{job="euston-nodes",instance="good"}', values: 1x60}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="EustonNodeDown", alertstate="firing"})
        eval_time: 1h
        exp_samples: [{labels: '{instance="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'etcd_server_has_leader{instance="bad"}', values: 0x60}
      - {series: 'etcd_server_has_leader{instance="good"}', values: 1x60}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="EustonNoLeader", alertstate="firing"})
        eval_time: 1h
        exp_samples: [{labels: '{instance="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'etcd_network_active_peers{instance="bad"}', values: 0x60}
      - {series: 'etcd_network_active_peers{instance="good"}', values: 1x60}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="EustonPeerUnreachable", alertstate="firing"})
        eval_time: 1h
        exp_samples: [{labels: '{instance="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'etcd_server_leader_changes_seen_total{instance="bad"}', values: 1+1x60}
      - {series: 'etcd_server_leader_changes_seen_total{instance="good"}', values: 1x30 2x30}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="EustonFrequentLeaderChanges", alertstate="firing"})
        eval_time: 1h
        exp_samples: [{labels: '{instance="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'euston_store_disk_full{instance="bad"}', values: 1x60}
      - {series: 'euston_store_disk_full{instance="good"}', values: 0x60}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="EustonStoreDiskFull", alertstate="firing"})
        eval_time: 1h
        exp_samples: [{labels: '{instance="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'euston_store_quota_alarm{instance="bad"}', values: 1x60}
      - {series: 'euston_store_quota_alarm{instance="good"}', values: 0x60}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="EustonStoreQuotaExceeded", alertstate="firing"})
        eval_time: 1h
        exp_samples: [{labels: '{instance="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'euston_certificate_expiration_timestamp_seconds{instance="bad"}', values: 2500000x60}
      - {series: 'euston_certificate_expiration_timestamp_seconds{instance="good"}', values: 2700000x60}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="EustonCertificateExpiring", alertstate="firing"})
        eval_time: 1h
        exp_samples: [{labels: '{instance="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'euston_acme_certificate_expiration_timestamp_seconds{secret="bad"}', values: 500000x60}
      - {series: 'euston_acme_certificate_last_failure_timestamp_seconds{secret="bad"}', values: 1x60}
      - {series: 'euston_acme_certificate_expiration_timestamp_seconds{secret="early"}', values: 2000000x60}
      - {series: 'euston_acme_certificate_last_failure_timestamp_seconds{secret="early"}', values: 1x60}
      - {series: 'euston_acme_certificate_expiration_timestamp_seconds{secret="first"}', values: 0x60}
      - {series: 'euston_acme_certificate_last_failure_timestamp_seconds{secret="first"}', values: 1x60}
      - {series: 'euston_acme_certificate_expiration_timestamp_seconds{secret="good"}', values: 500000x60}
      - {series: 'euston_acme_certificate_last_failure_timestamp_seconds{secret="good"}', values: 0x60}
    promql_expr_test:
      - expr: count by (secret) (ALERTS{alertname="EustonACMEFailing", alertstate="firing"})
        eval_time: 1h
        exp_samples: [{labels: '{secret="bad"}', value: 1}, {labels: '{secret="early"}', value: 1}, {labels: '{secret="first"}', value: 1}]
      - expr: count by (secret) (ALERTS{alertname="EustonACMECertificateExpiring", alertstate="firing"})
        eval_time: 1h
        exp_samples: [{labels: '{secret="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'euston_backup_last_success_timestamp_seconds{instance="bad"}', values: -90000x60}
      - {series: 'euston_backup_last_success_timestamp_seconds{instance="good"}', values: 0x60}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="EustonBackupStale", alertstate="firing"})
        eval_time: 1h
        exp_samples: [{labels: '{instance="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'euston_backup_missing_volumes{instance="bad"}', values: 1x60}
      - {series: 'euston_backup_missing_volumes{instance="good"}', values: 0x60}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="EustonBackupIncomplete", alertstate="firing"})
        eval_time: 1h
        exp_samples: [{labels: '{instance="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'apiserver_audit_error_total{instance="bad"}', values: 0x55 1x5}
      - {series: 'apiserver_audit_error_total{instance="good"}', values: 7x60}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="EustonAuditEventsDropped", alertstate="firing"})
        eval_time: 1h
        exp_samples: [{labels: '{instance="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'apiserver_request_total{code="500",instance="bad"}', values: 0+10x60}
      - {series: 'apiserver_request_total{code="500",instance="good"}', values: 0+1x60}
      - {series: 'apiserver_request_total{code="200",instance="bad"}', values: 0+99x60}
      - {series: 'apiserver_request_total{code="200",instance="good"}', values: 0+99x60}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="EustonAPIErrors", alertstate="firing"})
        eval_time: 1h
        exp_samples: [{labels: '{instance="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'scheduler_pending_pods{queue="unschedulable",instance="bad"}', values: 1x60}
      - {series: 'scheduler_pending_pods{queue="unschedulable",instance="good"}', values: 0x60}
      - {series: 'scheduler_pending_pods{queue="gated",instance="bad"}', values: 0x60}
      - {series: 'scheduler_pending_pods{queue="gated",instance="good"}', values: 1x60}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="EustonPodsUnschedulable", alertstate="firing"})
        eval_time: 1h
        exp_samples: [{labels: '{instance="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'workqueue_depth{instance="bad"}', values: 101x60}
      - {series: 'workqueue_depth{instance="good"}', values: 0x50 500x10}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="EustonControllerBacklog", alertstate="firing"})
        eval_time: 1h
        exp_samples: [{labels: '{instance="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'euston_workload_requests_total{status_class="5xx",workload="bad"}', values: 0+10x60}
      - {series: 'euston_workload_requests_total{status_class="5xx",workload="good"}', values: 0+1x60}
      - {series: 'euston_workload_requests_total{status_class="4xx",workload="bad"}', values: 0+99x60}
      - {series: 'euston_workload_requests_total{status_class="4xx",workload="good"}', values: 0+99x60}
    promql_expr_test:
      - expr: count by (workload) (ALERTS{alertname="EustonWorkloadErrors", alertstate="firing"})
        eval_time: 1h
        exp_samples: [{labels: '{workload="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'euston_workload_traps_total{workload="bad"}', values: 0+1x60}
      - {series: 'euston_workload_traps_total{workload="good"}', values: 3x60}
    promql_expr_test:
      - expr: count by (workload) (ALERTS{alertname="EustonWorkloadTraps", alertstate="firing"})
        eval_time: 1h
        exp_samples: [{labels: '{workload="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'euston_workload_outlier_failures_total{workload="bad"}', values: 0+1x60}
      - {series: 'euston_workload_outlier_failures_total{workload="good"}', values: 3x60}
    promql_expr_test:
      - expr: count by (workload) (ALERTS{alertname="EustonWorkloadReplicaEjected", alertstate="firing"})
        eval_time: 1h
        exp_samples: [{labels: '{workload="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'euston_workload_queued_requests{workload="bad"}', values: 2x60}
      - {series: 'euston_workload_queued_requests{workload="good"}', values: 0x57 9x3}
    promql_expr_test:
      - expr: count by (workload) (ALERTS{alertname="EustonWorkloadQueueing", alertstate="firing"})
        eval_time: 1h
        exp_samples: [{labels: '{workload="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'euston_event_oldest_age_seconds{name="bad"}', values: 0+60x60}
      - {series: 'euston_event_oldest_age_seconds{name="good"}', values: 590x60}
    promql_expr_test:
      - expr: count by (name) (ALERTS{alertname="EustonEventBacklogOld", alertstate="firing"})
        eval_time: 1h
        exp_samples: [{labels: '{name="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'euston_event_dead_letters{name="bad"}', values: 1x60}
      - {series: 'euston_event_dead_letters{name="good"}', values: 1x30 0x30}
    promql_expr_test:
      - expr: count by (name) (ALERTS{alertname="EustonEventDeadLetters", alertstate="firing"})
        eval_time: 1h
        exp_samples: [{labels: '{name="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'euston_broker_used_ratio{broker="bad"}', values: 0.81x60}
      - {series: 'euston_broker_used_ratio{broker="good"}', values: 0.79x60}
    promql_expr_test:
      - expr: count by (broker) (ALERTS{alertname="EustonBrokerNearlyFull", alertstate="firing"})
        eval_time: 1h
        exp_samples: [{labels: '{broker="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'euston_data_log_free_bytes{instance="bad"}', values: 0x60}
      - {series: 'euston_data_log_has_leader{instance="bad"}', values: 1x60}
      - {series: 'euston_data_log_free_bytes{instance="good"}', values: 5x60}
      - {series: 'euston_data_log_has_leader{instance="good"}', values: 1x60}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="EustonDataDiskFull", alertstate="firing"})
        eval_time: 1h
        exp_samples: [{labels: '{instance="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'kubelet_volume_stats_available_bytes{instance="bad"}', values: 9x60}
      - {series: 'kubelet_volume_stats_used_bytes{instance="bad"}', values: 91x60}
      - {series: 'kubelet_volume_stats_available_bytes{instance="good"}', values: 11x60}
      - {series: 'kubelet_volume_stats_used_bytes{instance="good"}', values: 89x60}
      - {series: 'kubelet_volume_stats_inodes_free{instance="files"}', values: 0x60}
      - {series: 'kubelet_volume_stats_inodes_used{instance="files"}', values: 50x60}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="EustonVolumeNearlyFull", alertstate="firing"})
        eval_time: 1h
        exp_samples: [{labels: '{instance="bad"}', value: 1}, {labels: '{instance="files"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'euston_data_log_has_leader{instance="bad"}', values: 0x60}
      - {series: 'euston_data_log_has_leader{instance="good"}', values: 1x60}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="EustonDataLogNoLeader", alertstate="firing"})
        eval_time: 1h
        exp_samples: [{labels: '{instance="bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'euston_health_problems{instance="s1",level="failure",reason="DataLogDown",scope="cluster"}', values: 1x60}
      - {series: 'euston_health_problems{instance="s2",level="failure",reason="DataLogDown",scope="cluster"}', values: 1x60}
      - {series: 'euston_health_problems{instance="s1",level="failure",reason="DataDamaged",scope="namespace"}', values: 1x60}
      - {series: 'euston_health_problems{instance="s1",level="failure",reason="Unavailable",scope="namespace"}', values: 1x60}
      - {series: 'euston_health_problems{instance="s1",level="warning",reason="ImagesMissing",scope="cluster"}', values: 1x60}
      - {series: 'euston_health_problems{instance="s1",level="warning",reason="ClockSkew",scope="cluster"}', values: 1x60}
      - {series: 'euston_health_problems{instance="s1",level="warning",reason="Degraded",scope="namespace"}', values: 1x60}
    promql_expr_test:
      - expr: count by (reason) (ALERTS{alertname="EustonClusterFailure", alertstate="firing"})
        eval_time: 1h
        exp_samples: [{labels: '{reason="DataLogDown"}', value: 1}, {labels: '{reason="DataDamaged"}', value: 1}]
      - expr: count by (reason) (ALERTS{alertname="EustonApplicationFailure", alertstate="firing"})
        eval_time: 1h
        exp_samples: [{labels: '{reason="DataDamaged"}', value: 1}, {labels: '{reason="Unavailable"}', value: 1}]
      - expr: count by (reason) (ALERTS{alertname="EustonImagesMissing", alertstate="firing"})
        eval_time: 1h
        exp_samples: [{labels: '{reason="ImagesMissing"}', value: 1}]
      - expr: count by (reason) (ALERTS{alertname="EustonClockSkew", alertstate="firing"})
        eval_time: 1h
        exp_samples: [{labels: '{reason="ClockSkew"}', value: 1}]
