# As alerts.test.yml, for the alerts that take days. Longer steps keep it fast.
rule_files: [alerts.yml]
evaluation_interval: 5m

tests:
  - name: backups stop, their node restarts, and a later one reports to another node
    interval: 5m
    input_series:
      - { series: 'up{job="tercet", instance="n1"}', values: 1x320 }
      - { series: 'tercet_backup_last_success_timestamp_seconds{job="tercet", instance="n1"}', values: 0 300 0x318 }
      - { series: 'tercet_backup_last_success_timestamp_seconds{job="tercet", instance="n2"}', values: 0x314 94500x5 }
    promql_expr_test:
      - expr: &firing count by (alertname, job, instance) (ALERTS{alertstate="firing"})
        eval_time: 26h5m
        exp_samples: []
      - expr: *firing
        eval_time: 26h10m
        exp_samples:
          - { labels: '{alertname="TercetBackupStale", job="tercet"}', value: 1 }
      - expr: *firing
        eval_time: 26h15m
        exp_samples: []

  - name: a cluster has no backup until its second day, beside one that restarts after each
    interval: 5m
    input_series:
      - { series: 'up{job="tercet", instance="n1"}', values: 1x340 }
      - { series: 'tercet_backup_last_success_timestamp_seconds{job="tercet", instance="n1"}', values: _x12 0x314 98100x12 }
      - { series: 'tercet_backup_last_success_timestamp_seconds{job="tercet-b", instance="b1"}', values: 0 300 0x286 86700 0x50 }
    promql_expr_test:
      - expr: *firing
        eval_time: 26h55m
        exp_samples: []
      - expr: *firing
        eval_time: 27h5m
        exp_samples:
          - { labels: '{alertname="TercetBackupStale", job="tercet"}', value: 1 }
      - expr: *firing
        eval_time: 27h15m
        exp_samples: []
