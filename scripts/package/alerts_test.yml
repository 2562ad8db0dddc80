# `promtool test rules` for alerts that take hours. tests/process/node/alerts.rs tests failures of real nodes.
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  # A disk of 1,000 bytes: one fills up, one goes up and down with the snapshots, one is nearly full and stays so.
  - interval: 5m
    input_series:
      - {series: 'keva_disk_bytes{job="keva", instance="host1"}', values: "1000x144"}
      - {series: 'keva_disk_bytes{job="keva", instance="host2"}', values: "1000x144"}
      - {series: 'keva_disk_bytes{job="keva", instance="host3"}', values: "1000x144"}
      - {series: 'keva_disk_free_bytes{job="keva", instance="host1"}', values: "500-3x144"}
      - {series: 'keva_disk_free_bytes{job="keva", instance="host2"}', values: "200-5x20 200-5x20 200-5x20 200-5x20 200-5x20 200-5x20"}
      - {series: 'keva_disk_free_bytes{job="keva", instance="host3"}', values: "100x144"}
    alert_rule_test:
      - {eval_time: 6h, alertname: KevaDiskFillsUp}
      - eval_time: 10h
        alertname: KevaDiskFillsUp
        exp_alerts:
          - exp_labels: {job: keva, instance: host1, severity: warning}
            exp_annotations:
              summary: "The disk of host1 will be full within a day at this rate: keva help recovery"
  # A service that is started again every minute, and one that was started once.
  - interval: 1m
    input_series:
      - {series: 'process_start_time_seconds{job="keva", instance="host1"}', values: "0+60x30"}
      - {series: 'process_start_time_seconds{job="keva", instance="host2"}', values: "0x10 600x20"}
    alert_rule_test:
      - eval_time: 20m
        alertname: KevaNodeRestarts
        exp_alerts:
          - exp_labels: {job: keva, instance: host1, severity: warning}
            exp_annotations: {summary: "host1 restarts repeatedly. Its log says why: journalctl -u keva"}
  # One node is slow, one does not run.
  - interval: 1m
    input_series:
      - {series: 'keva_peer_lag_entries{job="keva", instance="host1", peer="host2"}', values: "20000x20"}
      - {series: 'keva_peer_lag_entries{job="keva", instance="host1", peer="host3"}', values: "20000x20"}
      - {series: 'keva_peer_connected{job="keva", instance="host1", peer="host2"}', values: "1x20"}
      - {series: 'keva_peer_connected{job="keva", instance="host1", peer="host3"}', values: "0x20"}
    alert_rule_test:
      - eval_time: 15m
        alertname: KevaNodeBehind
        exp_alerts:
          - exp_labels: {peer: host2, severity: warning}
            exp_annotations: {summary: "host2 is 20000 entries behind: its disk or its network is too slow"}
  # A single node never tolerates a failure, so an alert about that would be useless.
  - interval: 1m
    input_series:
      - {series: 'keva_failures_tolerated{job="keva", instance="host1"}', values: "0x20"}
      - {series: 'keva_members{job="keva", instance="host1", state="voter"}', values: "1x20"}
    alert_rule_test:
      - {eval_time: 15m, alertname: KevaNextFailureStops}
  # The cluster continued without this node: it has a leader, but refuses writes.
  - interval: 1m
    input_series:
      - {series: 'up{job="keva", instance="host1"}', values: "1x20"}
      - {series: 'keva_has_leader{job="keva", instance="host1"}', values: "1x20"}
      - {series: 'keva_works{job="keva", instance="host1"}', values: "0x20"}
      - {series: 'keva_problems{job="keva", instance="host1"}', values: "1x20"}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="KevaDoesNotWork"}', value: 1}
          - {labels: '{alertname="KevaNeedsAttention"}', value: 1}
  # The alert comes before writes are refused.
  - interval: 1m
    input_series:
      - {series: 'keva_data_memory_bytes{job="keva", instance="host1"}', values: "70x4 90x10"}
      - {series: 'keva_data_memory_limit_bytes{job="keva", instance="host1"}', values: "100x15"}
    alert_rule_test:
      - {eval_time: 4m, alertname: KevaMemoryFillsUp}
      - eval_time: 10m
        alertname: KevaMemoryFillsUp
        exp_alerts:
          - exp_labels: {job: keva, instance: host1, severity: warning}
            exp_annotations: {summary: "The keys use 90% of the memory that host1 has for them: delete keys, or give it more"}
  # A short rush is normal. A queue that stays long is not.
  - interval: 1m
    input_series:
      - {series: 'keva_waiters{job="keva", instance="host1"}', values: "600x6 3x12 600x20"}
    alert_rule_test:
      - {eval_time: 5m, alertname: KevaManyWaiters}
      - {eval_time: 15m, alertname: KevaManyWaiters}
      - eval_time: 35m
        alertname: KevaManyWaiters
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: "600 clients wait in queues, and each holds a connection: look for a lock that is never released"}
  # The worker is degraded from minute 2, down from minute 4, and repaired in minute 10. The nodes that answer change meanwhile.
  # The address is not ok during a reboot of three minutes.
  - interval: 1m
    input_series:
      - {series: 'keva_service_state{job="keva-services", instance="host1", service="worker", state="ok"}', values: "1 1 0 0 stale _ 0x3 1"}
      - {series: 'keva_service_state{job="keva-services", instance="host2", service="worker", state="ok"}', values: "_x4 0x5 1"}
      - {series: 'keva_service_state{job="keva-services", instance="host1", service="worker", state="degraded"}', values: "0 0 1 1 stale _ 0x4"}
      - {series: 'keva_service_state{job="keva-services", instance="host2", service="worker", state="down"}', values: "_x4 1x5 0"}
      - {series: 'keva_service_state{job="keva-services", instance="host2", service="address", state="ok"}', values: "_x4 0x3 1x2"}
      - {series: 'keva_service_state{job="keva-services", instance="host1", service="address", state="down"}', values: "0x10"}
    alert_rule_test:
      - {eval_time: 5m, alertname: KevaServiceNotOk}
      - eval_time: 6m
        alertname: KevaServiceNotOk
        exp_alerts: &worker
          - exp_labels: {service: worker, severity: critical}
            exp_annotations: {summary: "The service worker is not ok: run keva services for the host and the reason"}
      - {eval_time: 7m, alertname: KevaServiceNotOk, exp_alerts: *worker}
      - {eval_time: 10m, alertname: KevaServiceNotOk}
  # The worker is always degraded or worse. It is down for a move in minute 5, and from minute 10 to 19. One node stops answering.
  - interval: 1m
    input_series:
      - {series: 'keva_service_state{job="keva-services", instance="host1", service="worker", state="ok"}', values: "0x20"}
      - {series: 'keva_service_state{job="keva-services", instance="host1", service="worker", state="down"}', values: "0x4 1 0x3 1x9 0"}
      - {series: 'keva_service_state{job="keva-services", instance="host2", service="worker", state="down"}', values: "0x4 1 0x3 1x5 stale"}
    alert_rule_test:
      - {eval_time: 5m, alertname: KevaServiceDown}
      - {eval_time: 13m, alertname: KevaServiceDown}
      - eval_time: 14m
        alertname: KevaServiceDown
        exp_alerts: &down
          - exp_labels: {service: worker, severity: critical}
            exp_annotations: {summary: "The service worker is active on no host: run keva services for the reason"}
      - {eval_time: 17m, alertname: KevaServiceDown, exp_alerts: *down}
      - {eval_time: 20m, alertname: KevaServiceDown}
      - {eval_time: 20m, alertname: KevaServiceNotOk, exp_alerts: *worker}
  # A job runs for an hour. It would not survive the loss of its host, but the operator has nothing to do.
  - interval: 1m
    input_series:
      - {series: 'keva_has_leader{job="keva", instance="host1"}', values: "1x60"}
      - {series: 'keva_service_state{job="keva-services", instance="host1", service="report", state="ok"}', values: "1x60"}
      - {series: 'keva_service_state{job="keva-services", instance="host1", service="report", state="down"}', values: "0x60"}
      - {series: 'keva_service_survives{job="keva-services", instance="host1", service="report"}', values: "0x60"}
    promql_expr_test:
      - {expr: ALERTS, eval_time: 1h, exp_samples: []}
  # A service is paused for an hour.
  - interval: 1m
    input_series:
      - {series: 'keva_has_leader{job="keva", instance="host1"}', values: "1x60"}
      - {series: 'keva_service_state{job="keva-services", instance="host1", service="worker", state="ok"}', values: "0x60"}
      - {series: 'keva_service_state{job="keva-services", instance="host1", service="worker", state="paused"}', values: "1x60"}
    promql_expr_test:
      - {expr: ALERTS, eval_time: 1h, exp_samples: []}
  # Ten minutes each: one of two nodes answers, none answers, one answers without services, and with services again.
  - interval: 1m
    input_series:
      - {series: 'up{job="keva-services", instance="host1"}', values: "1x9 0x9 1x19"}
      - {series: 'up{job="keva-services", instance="host2"}', values: "0x39"}
      - {series: 'keva_services{job="keva-services", instance="host1"}', values: "2x9 stale _x9 0x9 2x9"}
    alert_rule_test:
      - {eval_time: 9m, alertname: KevaServicesUnwatched}
      - {eval_time: 13m, alertname: KevaServicesUnwatched}
      - eval_time: 14m
        alertname: KevaServicesUnwatched
        exp_alerts: &unwatched
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: "No service has reported, or no node answers the job keva-services: run keva services --strict with the token of Prometheus"
      - {eval_time: 21m, alertname: KevaServicesUnwatched, exp_alerts: *unwatched}
      - {eval_time: 30m, alertname: KevaServicesUnwatched}
      - {eval_time: 19m, alertname: KevaNodeDown}
  # Prometheus has only the job "keva".
  - interval: 1m
    input_series:
      - {series: 'up{job="keva", instance="host1"}', values: "1x10"}
    alert_rule_test:
      - {eval_time: 10m, alertname: KevaServicesUnwatched}
  # A token has a week and five minutes left, and is extended after ten minutes. Two nodes report it, for one alert.
  - interval: 1m
    input_series:
      - {series: 'keva_token_ttl_seconds{job="keva", instance="host1", token="guest"}', values: "605100-60x9 7776000-60x9"}
      - {series: 'keva_token_ttl_seconds{job="keva", instance="host2", token="guest"}', values: "605100-60x9 7776000-60x9"}
    alert_rule_test:
      - {eval_time: 5m, alertname: KevaTokenExpires}
      - eval_time: 6m
        alertname: KevaTokenExpires
        exp_alerts:
          - exp_labels: {token: guest, severity: warning}
            exp_annotations:
              summary: "The token guest expires in less than a week. To extend it: keva access change guest --expires TIME"
      - {eval_time: 10m, alertname: KevaTokenExpires}
  # One token fills its quota, and another stays at half. host2 still counts the keys, so it reports no use.
  - interval: 1m
    input_series:
      - {series: 'keva_token_quota_bytes{job="keva", instance="host1", token="shop"}', values: "1000x10"}
      - {series: 'keva_token_quota_bytes{job="keva", instance="host2", token="shop"}', values: "1000x10"}
      - {series: 'keva_token_used_bytes{job="keva", instance="host1", token="shop"}', values: "0+100x10"}
      - {series: 'keva_token_quota_bytes{job="keva", instance="host1", token="web"}', values: "4000x10"}
      - {series: 'keva_token_used_bytes{job="keva", instance="host1", token="web"}', values: "2000x10"}
    alert_rule_test:
      - {eval_time: 8m, alertname: KevaQuotaFillsUp}
      - eval_time: 9m
        alertname: KevaQuotaFillsUp
        exp_alerts:
          - exp_labels: {token: shop, severity: warning}
            exp_annotations:
              summary: "The token shop uses 90% of its quota: delete keys, or run keva access change shop --quota SIZE"
