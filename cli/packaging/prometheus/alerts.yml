# Alerts for a Euston cluster. docs/operations/production.md has a runbook for each.
groups:
  - name: euston-cluster
    rules:
      - alert: EustonClusterFailure
        expr: max by (reason) (euston_health_problems{level="failure", scope="cluster"} or euston_health_problems{reason="DataDamaged"}) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "euston status reports {{ $labels.reason }}."
      - alert: EustonDataLogNoLeader
        expr: euston_data_log_has_leader == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The data log of server {{ $labels.instance }} is down, or has no leader."
      - alert: EustonImagesMissing
        expr: max by (reason) (euston_health_problems{reason="ImagesMissing"}) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "A server has lacked images for 30 minutes."
      - alert: EustonClockSkew
        expr: max by (reason) (euston_health_problems{reason="ClockSkew"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A machine's clock differs from the others, or has jumped."
      - alert: EustonServerDown
        expr: up{job="euston-servers"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Server {{ $labels.instance }} cannot be scraped."
      - alert: EustonNodeDown
        expr: up{job="euston-nodes"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.instance }} cannot be scraped."
      - alert: EustonNoLeader
        expr: etcd_server_has_leader == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Server {{ $labels.instance }} has no leader."
      - alert: EustonPeerUnreachable
        expr: etcd_network_active_peers == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Server {{ $labels.instance }} cannot reach another member."
      - alert: EustonFrequentLeaderChanges
        expr: increase(etcd_server_leader_changes_seen_total[1h]) > 3
        labels: {severity: warning}
        annotations:
          summary: "Server {{ $labels.instance }} has seen more than 3 leader changes in an hour."
      - alert: EustonStoreDiskFull
        expr: euston_store_disk_full == 1
        labels: {severity: critical}
        annotations:
          summary: "Server {{ $labels.instance }} reports a member with a full disk."
      - alert: EustonDataDiskFull
        expr: euston_data_log_free_bytes == 0 and euston_data_log_has_leader == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Server {{ $labels.instance }} has no disk space for data, so no database or Broker can grow."
      - alert: EustonStoreQuotaExceeded
        expr: euston_store_quota_alarm == 1
        labels: {severity: critical}
        annotations:
          summary: "The store has exceeded its quota."
      - alert: EustonCertificateExpiring
        expr: euston_certificate_expiration_timestamp_seconds - time() < 30 * 86400
        labels: {severity: warning}
        annotations:
          summary: "A certificate of {{ $labels.instance }} expires within 30 days."
      - alert: EustonACMEFailing
        expr: max by (namespace, secret) (euston_acme_certificate_last_failure_timestamp_seconds) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "No certificate can be obtained for the Secret {{ $labels.namespace }}/{{ $labels.secret }}."
      - alert: EustonACMECertificateExpiring
        expr: |
          max by (namespace, secret) (
            (euston_acme_certificate_expiration_timestamp_seconds > 0) - time() < 7 * 86400
            and euston_acme_certificate_last_failure_timestamp_seconds > 0
          )
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: "The certificate in {{ $labels.namespace }}/{{ $labels.secret }} expires within 7 days, and its renewal fails."
      - alert: EustonBackupStale
        expr: time() - euston_backup_last_success_timestamp_seconds > 86400
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Server {{ $labels.instance }} knows of no backup in the last day."
      - alert: EustonBackupIncomplete
        expr: euston_backup_missing_volumes > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The newest backup that server {{ $labels.instance }} knows of lacks volumes."
      - alert: EustonAuditEventsDropped
        expr: increase(apiserver_audit_error_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Server {{ $labels.instance }} has dropped audit events."
      - alert: EustonAPIErrors
        expr: |
          sum by (instance) (rate(apiserver_request_total{code=~"5.."}[5m]))
          / sum by (instance) (rate(apiserver_request_total[5m])) > 0.05
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Server {{ $labels.instance }} fails more than 5% of API requests."
      - alert: EustonPodsUnschedulable
        expr: sum without (queue) (scheduler_pending_pods{queue=~"backoff|unschedulable"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Pods have found no node for 15 minutes."
      - alert: EustonControllerBacklog
        expr: workqueue_depth > 100
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "A controller on {{ $labels.instance }} has had more than 100 keys waiting for 15 minutes."
  - name: euston-workloads
    rules:
      - alert: EustonApplicationFailure
        expr: max by (reason) (euston_health_problems{level="failure", scope="namespace"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "euston status reports {{ $labels.reason }} for {{ $value }} objects."
      - alert: EustonWorkloadErrors
        expr: |
          sum by (namespace, workload_kind, workload) (rate(euston_workload_requests_total{status_class="5xx"}[5m]))
          / sum by (namespace, workload_kind, workload) (rate(euston_workload_requests_total[5m])) > 0.05
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.workload_kind }} {{ $labels.namespace }}/{{ $labels.workload }} fails more than 5% of its requests."
      - alert: EustonWorkloadTraps
        expr: sum by (namespace, workload_kind, workload) (rate(euston_workload_traps_total[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.workload_kind }} {{ $labels.namespace }}/{{ $labels.workload }} keeps trapping."
      - alert: EustonWorkloadReplicaEjected
        expr: sum by (namespace, workload_kind, workload) (rate(euston_workload_outlier_failures_total[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.workload_kind }} {{ $labels.namespace }}/{{ $labels.workload }} has a replica that keeps failing, and traffic avoids it."
      - alert: EustonWorkloadQueueing
        expr: sum by (namespace, workload_kind, workload) (euston_workload_queued_requests) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.workload_kind }} {{ $labels.namespace }}/{{ $labels.workload }} has had queued requests for 10 minutes."
      - alert: EustonVolumeNearlyFull
        expr: |
          kubelet_volume_stats_available_bytes < kubelet_volume_stats_used_bytes / 9
          or kubelet_volume_stats_inodes_free < kubelet_volume_stats_inodes_used / 9
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Claim {{ $labels.namespace }}/{{ $labels.persistentvolumeclaim }} on {{ $labels.instance }} is more than 90% full."
  # Only the leader has these series. Without `instance`, an alert continues through a leader change.
  - name: euston-events
    rules:
      - alert: EustonEventBacklogOld
        expr: max by (namespace, kind, name) (euston_event_oldest_age_seconds) > 600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.kind }} {{ $labels.namespace }}/{{ $labels.name }} has events that have waited for more than 10 minutes."
      - alert: EustonEventDeadLetters
        expr: max by (namespace, kind, name) (euston_event_dead_letters) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.kind }} {{ $labels.namespace }}/{{ $labels.name }} has dead letters."
      - alert: EustonBrokerNearlyFull
        expr: max by (namespace, broker) (euston_broker_used_ratio) > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Broker {{ $labels.namespace }}/{{ $labels.broker }} uses more than 80% of its storage limit."
