# One job is one cluster. docs/operate/monitoring.md explains each alert, and the files *.test.yml test it.
groups:
  - name: tercet
    rules:
      # A node that is cut off has level 3, too, while the leader of the others appends.
      - alert: TercetCannotAppend
        expr: >-
          max by (job) (tercet_health_level) == 3
          unless on (job) (tercet_leader == 1 and tercet_health_level < 3)
        for: 10s
        labels: { severity: critical }
        annotations:
          summary: "No record can be appended to {{ $labels.job }}."
          description: "Run `tercet explain`."

      - alert: TercetAllNodesDown
        expr: max by (job) (up{job=~"tercet.*"}) == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "No node of {{ $labels.job }} can be scraped."
          description: "Check the nodes, and the token and the certificate of Prometheus."

      # Without targets, all other alerts are silent.
      - alert: TercetNotScraped
        expr: absent(up{job=~"tercet.*"})
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Prometheus knows no node of Tercet."
          description: "Give the job a name that begins with `tercet`."

      - alert: TercetNodeDown
        expr: up{job=~"tercet.*"} == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot be scraped."
          description: "Read its output, and start it again."

      - alert: TercetDegraded
        expr: max by (job) (tercet_health_level) >= 2
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} is degraded."
          description: "Run `tercet explain`."

      # A rolling restart takes up to one term for each node.
      - alert: TercetFrequentElections
        expr: changes(max by (job) (tercet_term)[15m:10s]) > 7
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} elects leaders again and again."
          description: "Check the disks, the links and `timing.election`."

      - alert: TercetQuarantined
        expr: tercet_quarantined == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has lost its state, and is not readmitted."
          description: "Run `tercet explain`."

      - alert: TercetDiskStalled
        expr: tercet_sync_running_seconds > 1
        for: 10s
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ $labels.instance }} is stalled."
          description: "Check the disk."

      - alert: TercetDiskCostLeadership
        expr: increase(tercet_disk_stalls_total[15m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "A stalled disk cost {{ $labels.instance }} its leadership."
          description: "Check the disk."

      - alert: TercetDiskSlow
        expr: tercet_disk_slow == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ $labels.instance }} has become slow."
          description: "Check the disk, and what else uses it."

      # A node refuses records when only its two reserves are left.
      - alert: TercetDiskFilling
        expr: >-
          predict_linear(tercet_disk_free_bytes[6h], 24 * 3600)
          < tercet_disk_reserve_bytes + tercet_cleaning_reserve_bytes
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ $labels.instance }} will be full within a day."
          description: "Set or lower the limits of retention, or make space."

      - alert: TercetDiskAlmostFull
        expr: >-
          tercet_disk_free_bytes - tercet_disk_reserve_bytes - tercet_cleaning_reserve_bytes
          < 256 * 1024 * 1024
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has less than 256 MiB left for new records."
          description: "Run `tercet trim`, or make space."

      - alert: TercetDiskFull
        expr: tercet_disk_full == 1
        labels: { severity: critical }
        annotations:
          summary: "The disk of {{ $labels.instance }} is full."
          description: "Run `tercet trim`, or make space."

      - alert: TercetEntriesDamaged
        expr: tercet_damaged_entries > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} finds no whole copy of a damaged entry."
          description: "Start the nodes that are down, and delete no directory."

      - alert: TercetEntriesRepaired
        expr: increase(tercet_repaired_entries_total[1h]) > 0
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ $labels.instance }} corrupts data."
          description: "The entries are repaired. Check the disk."

      - alert: TercetRecordsMayBeLost
        expr: tercet_unknown_values_files > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has found records that its log lacks."
          description: "Run `tercet explain`, and keep the files in `lost/`."

      - alert: TercetKeysNearLimit
        expr: tercet_keys_bytes / tercet_keys_max_bytes > 0.8
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} will soon refuse new keys."
          description: "Raise `limits.keys` on all nodes."

      - alert: TercetCatalogNearLimit
        expr: max by (job, table) (tercet_catalog_bytes / tercet_catalog_max_bytes) >= 0.8
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} will soon refuse new {{ $labels.table }}."
          description: "`tercet explain` says who fills the room, and what frees it."

      # A node that is cut off does not see the commits of consumers, so only the leader counts.
      - alert: TercetConsumerStuck
        expr: >-
          max by (job, consumer) (
            tercet_consumer_lag_age_seconds and on (job, instance) tercet_leader == 1) > 15 * 60
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.consumer }} has left a record unread for {{ $value | humanizeDuration }}."
          description: "`tercet groups NAME` shows the partition, and `tercet group skip NAME` passes a record."

      - alert: TercetQueueStuck
        expr: >-
          max by (job, queue) (
            tercet_queue_oldest_job_age_seconds and on (job, instance) tercet_leader == 1) > 15 * 60
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The oldest job of {{ $labels.queue }} is {{ $value | humanizeDuration }} old."
          description: "`tercet queue show NAME` tells whether workers hold jobs. Start or add workers."

      - alert: TercetQueueBlocked
        expr: >-
          max by (job, queue) (
            tercet_queue_blocked and on (job, instance) tercet_leader == 1) == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The queue {{ $labels.queue }} cannot go on."
          description: "`tercet queue show NAME` says why, and what to do."

      # A node that catches up counts old deaths and losses again, which `increase` of its own series would report.
      - alert: TercetQueueJobsDied
        expr: >-
          delta(max by (job, queue) (
            tercet_queue_died_total and on (job, instance) tercet_leader == 1)[1h:1m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "Jobs of {{ $labels.queue }} have died in the last hour."
          description: "Read the dead letters, remove the cause, and run `tercet queue retry NAME`."

      - alert: TercetQueueJobsLost
        expr: >-
          delta(max by (job, queue) (
            tercet_queue_lost_total and on (job, instance) tercet_leader == 1)[1h:1m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "Jobs of {{ $labels.queue }} were deleted before they were done."
          description: "The leader's log names who trimmed or deleted the topic. For a share group, raise the retention."

      # A backup reports to any one node, which forgets that when it restarts. The second case is a
      # cluster that has never reported one, and that Prometheus knew 26 hours ago.
      - alert: TercetBackupStale
        expr: >-
          time() - (max by (job) (max_over_time(tercet_backup_last_success_timestamp_seconds[14d])) > 0)
          > 26 * 3600
          or max by (job) (max_over_time(tercet_backup_last_success_timestamp_seconds[14d])) == 0
          and on (job) last_over_time(tercet_backup_last_success_timestamp_seconds[1d] offset 26h)
        labels: { severity: warning }
        annotations:
          summary: "No backup of {{ $labels.job }} has succeeded for more than a day."
          description: "Run `tercet backup` regularly. If it fails, read its output."

      - alert: TercetCertificateDue
        expr: tercet_certificate_renewal_timestamp_seconds < time()
        labels: { severity: warning }
        annotations:
          summary: "The certificate {{ $labels.subject }} of {{ $labels.instance }} is due for renewal."
          description: "Replace its file. The node needs no restart."

      # Three days would be the whole life of a short-lived certificate.
      - alert: TercetCertificateExpiring
        expr: >-
          tercet_certificate_expiry_timestamp_seconds{role!="other"} - time()
          < clamp_max(
            (tercet_certificate_expiry_timestamp_seconds - tercet_certificate_renewal_timestamp_seconds) / 2,
            3 * 24 * 3600)
        labels: { severity: critical }
        annotations:
          summary: "The certificate {{ $labels.subject }} of {{ $labels.instance }} is about to expire, or has."
          description: "Replace its file, and leave the node running."
