# For `promtool test rules`. Each check lists all alerts that fire, so a false one fails it, too.
rule_files: [alerts.yml]
evaluation_interval: 10s

tests:
  - name: the quorum is lost, beside a cluster that is healthy
    interval: 10s
    input_series:
      - { series: 'tercet_health_level{job="tercet", instance="n1"}', values: 0x5 3x5 }
      - { series: 'tercet_leader{job="tercet", instance="n1"}', values: 0x11 }
      - { series: 'tercet_health_level{job="tercet-b", instance="b1"}', values: 0x11 }
      - { series: 'tercet_leader{job="tercet-b", instance="b1"}', values: 1x11 }
    promql_expr_test:
      - expr: &firing count by (alertname, job, instance) (ALERTS{alertstate="firing"})
        eval_time: 60s
        exp_samples: []
      - expr: *firing
        eval_time: 70s
        exp_samples:
          - { labels: '{alertname="TercetCannotAppend", job="tercet"}', value: 1 }

  - name: the leader refuses records
    interval: 10s
    input_series:
      - { series: 'tercet_health_level{job="tercet", instance="n1"}', values: 3x5 }
      - { series: 'tercet_leader{job="tercet", instance="n1"}', values: 1x5 }
      - { series: 'tercet_health_level{job="tercet", instance="n2"}', values: 0x5 }
      - { series: 'tercet_leader{job="tercet", instance="n2"}', values: 0x5 }
    promql_expr_test:
      - expr: *firing
        eval_time: 10s
        exp_samples:
          - { labels: '{alertname="TercetCannotAppend", job="tercet"}', value: 1 }

  - name: one node is cut off
    interval: 10s
    input_series:
      - { series: 'up{job="tercet", instance="n1"}', values: 1x30 }
      - { series: 'tercet_health_level{job="tercet", instance="n1"}', values: 3x30 }
      - { series: 'tercet_leader{job="tercet", instance="n1"}', values: 0x30 }
      - { series: 'tercet_health_level{job="tercet", instance="n2"}', values: 2x30 }
      - { series: 'tercet_leader{job="tercet", instance="n2"}', values: 1x30 }
    promql_expr_test:
      - expr: *firing
        eval_time: 4m50s
        exp_samples: []
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - { labels: '{alertname="TercetDegraded", job="tercet"}', value: 1 }

  - name: a node is restarted, and another stays down
    interval: 10s
    input_series:
      - { series: 'up{job="tercet", instance="n1"}', values: 1x30 }
      - { series: 'up{job="tercet", instance="n2"}', values: 0x8 1x21 }
      - { series: 'up{job="tercet", instance="n3"}', values: 0x30 }
      - { series: 'up{job="other", instance="x"}', values: 0x30 }
    promql_expr_test:
      - expr: *firing
        eval_time: 1m50s
        exp_samples: []
      - expr: *firing
        eval_time: 2m
        exp_samples:
          - { labels: '{alertname="TercetNodeDown", job="tercet", instance="n3"}', value: 1 }

  - name: all nodes are down
    interval: 10s
    input_series:
      - { series: 'up{job="tercet", instance="n1"}', values: 0x5 }
      - { series: 'up{job="tercet", instance="n2"}', values: 0x5 }
      - { series: 'up{job="other", instance="x"}', values: 1x5 }
    promql_expr_test:
      - expr: *firing
        eval_time: 20s
        exp_samples: []
      - expr: *firing
        eval_time: 30s
        exp_samples:
          - { labels: '{alertname="TercetAllNodesDown", job="tercet"}', value: 1 }

  - name: the job has another name
    interval: 10s
    input_series:
      - { series: 'up{job="other", instance="x"}', values: 1x30 }
    promql_expr_test:
      - expr: *firing
        eval_time: 4m50s
        exp_samples: []
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - { labels: '{alertname="TercetNotScraped"}', value: 1 }

  - name: a wiped node learns the term, and later elections do not end
    interval: 10s
    input_series:
      - { series: 'up{job="tercet", instance="n1"}', values: 1x30 }
      - { series: 'tercet_term{job="tercet", instance="n1"}', values: 90x11 91+1x9 }
      - { series: 'tercet_term{job="tercet", instance="n2"}', values: 90 0 90x9 91+1x9 }
    promql_expr_test:
      - expr: *firing
        eval_time: 3m
        exp_samples: []
      - expr: *firing
        eval_time: 3m10s
        exp_samples:
          - { labels: '{alertname="TercetFrequentElections", job="tercet"}', value: 1 }

  - name: one node is readmitted, and another is not
    interval: 10s
    input_series:
      - { series: 'up{job="tercet", instance="n1"}', values: 1x60 }
      - { series: 'tercet_quarantined{job="tercet", instance="n1"}', values: 1x30 0x29 }
      - { series: 'tercet_quarantined{job="tercet", instance="n2"}', values: 1x60 }
    promql_expr_test:
      - expr: *firing
        eval_time: 9m50s
        exp_samples: []
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="TercetQuarantined", job="tercet", instance="n2"}', value: 1 }

  - name: one sync is late, and later the disk stalls
    interval: 10s
    input_series:
      - { series: 'tercet_sync_running_seconds{job="tercet", instance="n1"}', values: 0 2 0 5 15 }
    promql_expr_test:
      - expr: *firing
        eval_time: 30s
        exp_samples: []
      - expr: *firing
        eval_time: 40s
        exp_samples:
          - { labels: '{alertname="TercetDiskStalled", job="tercet", instance="n1"}', value: 1 }

  - name: a stall costs the leadership, and a restart is no stall
    interval: 10s
    input_series:
      - { series: 'up{job="tercet", instance="n1"}', values: 1x120 }
      - { series: 'tercet_disk_stalls_total{job="tercet", instance="n1"}', values: 0x5 1x114 }
      - { series: 'tercet_disk_stalls_total{job="tercet", instance="n2"}', values: 4 4 0x118 }
    promql_expr_test:
      - expr: *firing
        eval_time: 50s
        exp_samples: []
      - expr: *firing
        eval_time: 1m
        exp_samples:
          - { labels: '{alertname="TercetDiskCostLeadership", job="tercet", instance="n1"}', value: 1 }
      - expr: *firing
        eval_time: 17m
        exp_samples: []

  - name: a disk is slow
    interval: 10s
    input_series:
      - { series: 'up{job="tercet", instance="n1"}', values: 1x30 }
      - { series: 'tercet_disk_slow{job="tercet", instance="n1"}', values: 1x30 }
    promql_expr_test:
      - expr: *firing
        eval_time: 4m50s
        exp_samples: []
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - { labels: '{alertname="TercetDiskSlow", job="tercet", instance="n1"}', value: 1 }

  - name: a disk is full
    interval: 10s
    input_series:
      - { series: 'tercet_disk_full{job="tercet", instance="n1"}', values: 0 1 0 }
    promql_expr_test:
      - expr: *firing
        eval_time: 0s
        exp_samples: []
      - expr: *firing
        eval_time: 10s
        exp_samples:
          - { labels: '{alertname="TercetDiskFull", job="tercet", instance="n1"}', value: 1 }
      - expr: *firing
        eval_time: 20s
        exp_samples: []

  - name: one node repairs an entry, and another cannot
    interval: 10s
    input_series:
      - { series: 'tercet_damaged_entries{job="tercet", instance="n1"}', values: 1x6 0x3 }
      - { series: 'tercet_damaged_entries{job="tercet", instance="n2"}', values: 1 1 0x8 }
      - { series: 'tercet_repaired_entries_total{job="tercet", instance="n2"}', values: 0 0 1x8 }
    promql_expr_test:
      - expr: *firing
        eval_time: 10s
        exp_samples: []
      - expr: *firing
        eval_time: 50s
        exp_samples:
          - { labels: '{alertname="TercetEntriesRepaired", job="tercet", instance="n2"}', value: 1 }
      - expr: *firing
        eval_time: 1m
        exp_samples:
          - { labels: '{alertname="TercetEntriesRepaired", job="tercet", instance="n2"}', value: 1 }
          - { labels: '{alertname="TercetEntriesDamaged", job="tercet", instance="n1"}', value: 1 }

  - name: values.log has records that the log lacks
    interval: 10s
    input_series:
      - { series: 'tercet_unknown_values_files{job="tercet", instance="n1"}', values: 0 1 }
    promql_expr_test:
      - expr: *firing
        eval_time: 0s
        exp_samples: []
      - expr: *firing
        eval_time: 10s
        exp_samples:
          - { labels: '{alertname="TercetRecordsMayBeLost", job="tercet", instance="n1"}', value: 1 }

  - name: the keys fill their memory
    interval: 10s
    input_series:
      - { series: 'up{job="tercet", instance="n1"}', values: 1x40 }
      - { series: 'tercet_keys_bytes{job="tercet", instance="n1"}', values: 80x5 81x34 }
      - { series: 'tercet_keys_max_bytes{job="tercet", instance="n1"}', values: 100x40 }
    promql_expr_test:
      - expr: *firing
        eval_time: 5m50s
        exp_samples: []
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - { labels: '{alertname="TercetKeysNearLimit", job="tercet", instance="n1"}', value: 1 }

  - name: offsets fill the catalog
    interval: 1m
    input_series:
      - { series: 'up{job="tercet", instance="n1"}', values: 1x10 }
      - { series: 'tercet_catalog_bytes{job="tercet", instance="n1", table="offsets"}', values: 79 80x9 }
      - { series: 'tercet_catalog_max_bytes{job="tercet", instance="n1", table="offsets"}', values: 100x10 }
    promql_expr_test:
      - expr: *firing
        eval_time: 5m50s
        exp_samples: []
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - { labels: '{alertname="TercetCatalogNearLimit", job="tercet"}', value: 1 }

  - name: one consumer is stuck, and another only seems so to a node that is cut off
    interval: 1m
    input_series:
      - { series: 'up{job="tercet", instance="n1"}', values: 1x10 }
      - { series: 'tercet_leader{job="tercet", instance="n1"}', values: 1x10 }
      - { series: 'tercet_leader{job="tercet", instance="n2"}', values: 0x10 }
      - { series: 'tercet_consumer_lag_age_seconds{job="tercet", instance="n1", consumer="a"}', values: 900+60x10 }
      - { series: 'tercet_consumer_lag_age_seconds{job="tercet", instance="n2", consumer="b"}', values: 900+60x10 }
    promql_expr_test:
      - expr: *firing
        eval_time: 5m50s
        exp_samples: []
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - { labels: '{alertname="TercetConsumerStuck", job="tercet"}', value: 1 }

  - name: one disk lasts 17 hours, one 33, and one has little but its reserves
    interval: 1m
    input_series:
      - { series: 'up{job="tercet", instance="n1"}', values: 1x40 }
      - { series: 'tercet_disk_free_bytes{job="tercet", instance="n1"}', values: 10e9-10e6x40 }
      - { series: 'tercet_disk_reserve_bytes{job="tercet", instance="n1"}', values: 64e6x40 }
      - { series: 'tercet_cleaning_reserve_bytes{job="tercet", instance="n1"}', values: 0x40 }
      - { series: 'tercet_disk_free_bytes{job="tercet", instance="n2"}', values: 10e9-5e6x40 }
      - { series: 'tercet_disk_reserve_bytes{job="tercet", instance="n2"}', values: 64e6x40 }
      - { series: 'tercet_cleaning_reserve_bytes{job="tercet", instance="n2"}', values: 0x40 }
      - { series: 'tercet_disk_free_bytes{job="tercet", instance="n3"}', values: 1e9x40 }
      - { series: 'tercet_disk_reserve_bytes{job="tercet", instance="n3"}', values: 64e6x40 }
      - { series: 'tercet_cleaning_reserve_bytes{job="tercet", instance="n3"}', values: 0x9 700e6x30 }
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples: []
      - expr: *firing
        eval_time: 30m
        exp_samples:
          - { labels: '{alertname="TercetDiskAlmostFull", job="tercet", instance="n3"}', value: 1 }
      - expr: *firing
        eval_time: 31m
        exp_samples:
          - { labels: '{alertname="TercetDiskAlmostFull", job="tercet", instance="n3"}', value: 1 }
          - { labels: '{alertname="TercetDiskFilling", job="tercet", instance="n1"}', value: 1 }

  - name: certificates expire, and one is renewed
    interval: 1m
    input_series:
      - { series: 'up{job="tercet", instance="n1"}', values: 1x40 }
      - { series: 'tercet_certificate_renewal_timestamp_seconds{job="tercet", instance="n1", role="intermediate"}', values: 600x29 8e6x10 }
      - { series: 'tercet_certificate_expiry_timestamp_seconds{job="tercet", instance="n1", role="intermediate"}', values: 1800x29 9e6x10 }
      - { series: 'tercet_certificate_renewal_timestamp_seconds{job="tercet", instance="n2", role="other"}', values: 600x40 }
      - { series: 'tercet_certificate_expiry_timestamp_seconds{job="tercet", instance="n2", role="other"}', values: 1800x40 }
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples: []
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="TercetCertificateDue", job="tercet", instance="n1"}', value: 1 }
          - { labels: '{alertname="TercetCertificateDue", job="tercet", instance="n2"}', value: 1 }
      - expr: *firing
        eval_time: 21m
        exp_samples:
          - { labels: '{alertname="TercetCertificateDue", job="tercet", instance="n1"}', value: 1 }
          - { labels: '{alertname="TercetCertificateDue", job="tercet", instance="n2"}', value: 1 }
          - { labels: '{alertname="TercetCertificateExpiring", job="tercet", instance="n1"}', value: 1 }
      - expr: *firing
        eval_time: 31m
        exp_samples:
          - { labels: '{alertname="TercetCertificateDue", job="tercet", instance="n2"}', value: 1 }

  - name: a long-lived authority wakes somebody only in its last three days
    interval: 1m
    input_series:
      - { series: 'tercet_certificate_renewal_timestamp_seconds{job="tercet", instance="n1", role="authority"}', values: -9e6x3 }
      - { series: 'tercet_certificate_expiry_timestamp_seconds{job="tercet", instance="n1", role="authority"}', values: 259260x3 }
    promql_expr_test:
      - expr: *firing
        eval_time: 1m
        exp_samples:
          - { labels: '{alertname="TercetCertificateDue", job="tercet", instance="n1"}', value: 1 }
      - expr: *firing
        eval_time: 2m
        exp_samples:
          - { labels: '{alertname="TercetCertificateDue", job="tercet", instance="n1"}', value: 1 }
          - { labels: '{alertname="TercetCertificateExpiring", job="tercet", instance="n1"}', value: 1 }

  - name: a queue is blocked and then stuck, and a stale follower misses its recovery
    interval: 1m
    input_series:
      - { series: 'up{job="tercet", instance="n1"}', values: 1x30 }
      - { series: 'tercet_leader{job="tercet", instance="n1"}', values: 1x30 }
      - { series: 'tercet_leader{job="tercet", instance="n2"}', values: 0x30 }
      - { series: 'tercet_queue_blocked{job="tercet", instance="n1", queue="mailer"}', values: 1x24 0x5 }
      - { series: 'tercet_queue_blocked{job="tercet", instance="n2", queue="mailer"}', values: 1x30 }
      - { series: 'tercet_queue_oldest_job_age_seconds{job="tercet", instance="n1", queue="mailer"}', values: 0+60x24 0x5 }
      - { series: 'tercet_queue_oldest_job_age_seconds{job="tercet", instance="n2", queue="mailer"}', values: 0+60x30 }
    promql_expr_test:
      - expr: *firing
        eval_time: 4m
        exp_samples: []
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="TercetQueueBlocked", job="tercet"}', value: 1 }
      - expr: *firing
        eval_time: 22m
        exp_samples:
          - { labels: '{alertname="TercetQueueBlocked", job="tercet"}', value: 1 }
          - { labels: '{alertname="TercetQueueStuck", job="tercet"}', value: 1 }
      - expr: *firing
        eval_time: 26m
        exp_samples: []

  - name: jobs die and are lost, but old ones do not count when a node catches up and leads
    interval: 1m
    input_series:
      - { series: 'up{job="tercet", instance="n1"}', values: 1x80 }
      - { series: 'tercet_leader{job="tercet", instance="n1"}', values: 1x4 0x75 }
      - { series: 'tercet_leader{job="tercet", instance="n2"}', values: 0x4 1x75 }
      - { series: 'tercet_queue_died_total{job="tercet", instance="n1", queue="mailer"}', values: 3x9 4x70 }
      - { series: 'tercet_queue_died_total{job="tercet", instance="n2", queue="mailer"}', values: 3 0 3x7 4x70 }
      # A retry has lowered this, just before the fourth death.
      - { series: 'tercet_queue_jobs{job="tercet", instance="n2", queue="mailer", state="dead"}', values: 3 0 3x7 1x70 }
      - { series: 'tercet_queue_jobs{job="tercet", instance="n2", queue="mailer", state="waiting"}', values: 0+9x80 }
      - { series: 'tercet_queue_lost_total{job="tercet", instance="n1", queue="mailer"}', values: 7x14 9x65 }
      - { series: 'tercet_queue_lost_total{job="tercet", instance="n2", queue="mailer"}', values: 7 0 7x12 9x65 }
    promql_expr_test:
      - expr: *firing
        eval_time: 9m
        exp_samples: []
      - expr: *firing
        eval_time: 11m
        exp_samples:
          - { labels: '{alertname="TercetQueueJobsDied", job="tercet"}', value: 1 }
      - expr: *firing
        eval_time: 16m
        exp_samples:
          - { labels: '{alertname="TercetQueueJobsDied", job="tercet"}', value: 1 }
          - { labels: '{alertname="TercetQueueJobsLost", job="tercet"}', value: 1 }
      - expr: *firing
        eval_time: 77m
        exp_samples: []
