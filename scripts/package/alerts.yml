# Rules for Prometheus, which asks every node for /metrics with the job name "keva". `scripts/check.sh alerts` kills nodes
# and looks at what they say. In prometheus.yml:
#
#   rule_files: [alerts.yml]
#   scrape_configs:
#     - job_name: keva
#       static_configs: [{targets: ['host1:8380', 'host2:8380', 'host3:8380']}]
#       # If the cluster has a secret: keva ca --config-file keva.toml > keva.pem
#       # keva token --config-file keva.toml prometheus prometheus.access prints what all nodes need in their keva.toml, and
#       # puts the token into the file, behind "Bearer".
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
          summary: "{{ $labels.instance }} does not answer. Start it, or replace the host: keva help members"
      - alert: KevaNodeRestarts
        expr: changes(process_start_time_seconds{job="keva"}[15m]) > 2
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} ends again and again. Its log says why: journalctl -u keva"
      - alert: KevaDoesNotWork
        expr: max(keva_has_leader{job="keva"}) < 1 or max(keva_works{job="keva"}) < 1 or absent(keva_has_leader{job="keva"})
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "No node says that reads and writes work, or Prometheus has no token (401). See keva status"
      # Not where it was never otherwise: with one or two nodes.
      - alert: KevaNextFailureStops
        expr: max(keva_failures_tolerated{job="keva"}) == 0 and max(keva_members{job="keva", state="voter"}) > 2
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The cluster works, but losing 1 more node stops it"
      # A node that is frozen, two clusters after keva recover, and whatever else keva status --strict fails for.
      - alert: KevaNeedsAttention
        expr: max(keva_problems{job="keva"}) > 0 unless on () min(up{job="keva"}) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "All nodes run, and something is wrong: keva status says what"
      - alert: KevaDiskFull
        expr: keva_disk_full{job="keva"} == 1
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} is full: keva help disks"
      # Three days are too many where certificates are renewed every day.
      - alert: KevaCertificateExpires
        expr: keva_certificate_expiry_timestamp_seconds{job="keva"} - time() < 3 * 86400
        labels: {severity: warning}
        annotations:
          summary: "Clients refuse {{ $labels.instance }} in less than three days: put a new certificate into certificate_file"
      # Snapshots take space and give it back: only hours show where it goes.
      - alert: KevaDiskFillsUp
        expr: >-
          keva_disk_free_bytes{job="keva"} / keva_disk_bytes{job="keva"} < 0.25
          and predict_linear(keva_disk_free_bytes{job="keva"}[6h], 86400) < 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} is full within a day if this goes on: keva help disks"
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
          summary: "The disk of {{ $labels.instance }} takes {{ $value | humanizeDuration }} to keep a write"
