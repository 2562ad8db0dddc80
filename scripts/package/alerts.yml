# Alerting rules for Prometheus. It must scrape /metrics on every node with the job name "keva".
# `scripts/check.sh alerts` tests the rules by killing nodes. In prometheus.yml:
#
#   rule_files: [alerts.yml]
#   scrape_configs:
#     - job_name: keva
#       static_configs: [{targets: ['host1:8380', 'host2:8380', 'host3:8380']}]
#       # If the cluster has a secret: keva ca --secret-file keva.secret > keva.pem
#       # The token: keva access add monitor --read _services/ --secret-file keva.secret; keva access show monitor.access --token
#       # For the alerts on other tokens, it needs --read '' instead, which also lets it read all values.
#       scheme: https
#       tls_config: {ca_file: keva.pem}
#       authorization: {credentials: THE-TOKEN}
#     # Only if you use --service. To notice a ping or a job of your own timer or crontab that never ran,
#     # name all services in params: name: ['address,report']
#     - job_name: keva-services
#       metrics_path: /v1/services
#       params: {format: [prometheus]}
#       static_configs: [{targets: ['host1:8380', 'host2:8380', 'host3:8380']}]
#       scheme: https
#       tls_config: {ca_file: keva.pem}
#       authorization: {credentials: THE-TOKEN}
groups:
  - name: keva
    rules:
      - alert: KevaNodeDown
        expr: up{job="keva"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer. Start it, or replace the host: keva help cluster"
      - alert: KevaNodeRestarts
        expr: changes(process_start_time_seconds{job="keva"}[15m]) > 2
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} restarts repeatedly. Its log says why: journalctl -u keva"
      - alert: KevaDoesNotWork
        expr: max(keva_has_leader{job="keva"}) < 1 or max(keva_works{job="keva"}) < 1 or absent(keva_has_leader{job="keva"})
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "Reads and writes fail on all nodes, or Prometheus has no token (401). See keva status"
      # Not for clusters of one or two voters, which never tolerate a failure.
      - alert: KevaNextFailureStops
        expr: max(keva_failures_tolerated{job="keva"}) == 0 and max(keva_members{job="keva", state="voter"}) > 2
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Reads and writes work, but losing 1 more node stops them"
      # A frozen node, two clusters after keva recover, and anything else that makes keva status --strict fail.
      - alert: KevaNeedsAttention
        expr: max(keva_problems{job="keva"}) > 0 unless on () min(up{job="keva"}) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "All nodes are running, but there is a problem: run keva status for details"
      - alert: KevaDiskFull
        expr: keva_disk_full{job="keva"} == 1
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} is full: keva help recovery"
      - alert: KevaMemoryFillsUp
        expr: keva_data_memory_bytes{job="keva"} / keva_data_memory_limit_bytes{job="keva"} > 0.8
        labels: {severity: warning}
        annotations:
          summary: "The keys use {{ $value | humanizePercentage }} of the memory that {{ $labels.instance }} has for them: delete keys, or give it more"
      # Half of what one queue takes. All nodes report the same number.
      - alert: KevaManyWaiters
        expr: max(keva_waiters{job="keva"}) > 512
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} clients wait in queues, and each holds a connection: look for a lock that is never released"
      # Lower this threshold of three days if certificates are renewed daily.
      - alert: KevaCertificateExpires
        expr: keva_certificate_expiry_timestamp_seconds{job="keva"} - time() < 3 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires in less than three days: put a new certificate into certificate_file"
      # These two cover only the token of Prometheus itself, unless that token may read all keys.
      - alert: KevaTokenExpires
        expr: max by (token) (keva_token_ttl_seconds{job="keva"}) < 7 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The token {{ $labels.token }} expires in less than a week. To extend it: keva access change {{ $labels.token }} --expires TIME"
      - alert: KevaQuotaFillsUp
        expr: max by (token) (keva_token_used_bytes{job="keva"} / keva_token_quota_bytes{job="keva"}) > 0.8
        labels: {severity: warning}
        annotations:
          summary: "The token {{ $labels.token }} uses {{ $value | humanizePercentage }} of its quota: delete keys, or run keva access change {{ $labels.token }} --quota SIZE"
      # Snapshots take space and release it, so only a trend over hours is meaningful.
      - alert: KevaDiskFillsUp
        expr: >-
          keva_disk_free_bytes{job="keva"} / keva_disk_bytes{job="keva"} < 0.25
          and predict_linear(keva_disk_free_bytes{job="keva"}[6h], 86400) < 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} will be full within a day at this rate: keva help recovery"
      - alert: KevaNodeBehind
        expr: max by (peer) (keva_peer_lag_entries{job="keva"} and keva_peer_connected{job="keva"} == 1) > 10000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.peer }} is {{ $value }} entries behind: its disk or its network is too slow"
      - alert: KevaSlowDisk
        expr: >-
          rate(keva_sync_duration_seconds_sum{job="keva"}[5m]) / rate(keva_sync_duration_seconds_count{job="keva"}[5m]) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} takes {{ $value | humanizeDuration }} to sync a write"
      # The alert has no label for the node or the state, because a change of a label would restart its four minutes.
      - alert: KevaServiceNotOk
        expr: min by (service) (max without (state) (keva_service_state{job="keva-services", state=~"ok|paused"})) == 0
        for: 4m
        labels: {severity: critical}
        annotations:
          summary: "The service {{ $labels.service }} is not ok: run keva services for the host and the reason"
      # KevaServiceNotOk may already be firing for a degraded service, and does not fire again when that service goes down.
      - alert: KevaServiceDown
        expr: max by (service) (keva_service_state{job="keva-services", state="down"}) == 1
        for: 4m
        labels: {severity: critical}
        annotations:
          summary: "The service {{ $labels.service }} is active on no host: run keva services for the reason"
      # Without the job there is no series "up", and so no alert.
      - alert: KevaServicesUnwatched
        expr: count(up{job="keva-services"}) unless max(keva_services{job="keva-services"}) > 0
        for: 4m
        labels: {severity: warning}
        annotations:
          summary: "No service has reported, or no node answers the job keva-services: run keva services --strict with the token of Prometheus"
