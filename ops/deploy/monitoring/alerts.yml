# Prometheus alerting rules for Muster. The runbook in docs/operator/monitoring.md has an entry for each alert.
#
# Only the leader reports on the cluster, so those series move between instances: the rules aggregate "instance" away. Totals about
# the cluster continue across leaders, and their increase is the maximum minus the minimum over the window.
groups:
  - name: muster-control-plane
    rules:
      - alert: MusterControllerDown
        expr: up{job="muster-controller"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: 'Controller {{ $labels.instance }} cannot be scraped.'
          runbook: &runbook /usr/share/doc/muster/docs/operator/monitoring.md#runbook
      - alert: MusterAllControllersDown
        expr: max by (cluster) (up{job="muster-controller"}) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'No controller can be scraped. They are down or, if scraped with a token, have no quorum.'
          runbook: *runbook
      - alert: MusterNoLeader
        expr: max by (cluster) (muster_raft_has_leader) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'The controllers have no leader, so no job is accepted or started.'
          runbook: *runbook
      - alert: MusterQuorumAtRisk
        expr: |
          max by (cluster) (
            muster_raft_reachable_voters < muster_raft_voters
            and muster_raft_reachable_voters <= floor(muster_raft_voters / 2) + 1
          )
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: 'Only {{ $value }} voters answer. One more failure stops scheduling.'
          runbook: *runbook
      - alert: MusterFrequentElections
        expr: max by (cluster) (changes(muster_raft_term[30m])) > 5
        labels: {severity: warning}
        annotations:
          summary: 'The Raft term changed {{ $value }} times in 30 minutes.'
          runbook: *runbook
      - alert: MusterControllerQuarantined
        expr: muster_controller_quarantined == 1
        labels: {severity: critical}
        annotations:
          summary: 'The state of controller {{ $labels.instance }} is damaged or has diverged.'
          runbook: *runbook
      - alert: MusterControllerDiskFull
        expr: muster_controller_disk_full == 1
        labels: {severity: critical}
        annotations:
          summary: 'The disk of controller {{ $labels.instance }} is full.'
          runbook: *runbook
      - alert: MusterControllerStalled
        # The leader writes an entry every few seconds, also on a quiet cluster. The offset leaves out a series that has just begun.
        expr: |
          muster_raft_pending_write_seconds > 10
            or (
              changes(muster_raft_applied_index[2m]) == 0 and muster_raft_applied_index offset 2m == muster_raft_applied_index
                and muster_raft_has_leader == 1
            )
        labels: {severity: critical}
        annotations:
          summary: 'Controller {{ $labels.instance }} answers, but stores or applies no log entries.'
          runbook: *runbook
      - alert: MusterSlowDisk
        expr: histogram_quantile(0.99, sum by (cluster, instance, le) (rate(muster_raft_fsync_duration_seconds_bucket[5m]))) > 0.25
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: '1 % of the log writes on {{ $labels.instance }} take over {{ $value | humanizeDuration }}.'
          runbook: *runbook
      - alert: MusterSlowCommits
        expr: histogram_quantile(0.99, sum by (cluster, le) (rate(muster_raft_commit_duration_seconds_bucket[5m]))) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: '1 % of the commits take over {{ $value | humanizeDuration }}.'
          runbook: *runbook
      - alert: MusterRPCErrors
        expr: |
          sum by (cluster, instance) (rate(muster_rpc_requests_total{job="muster-controller", code=~"internal|unknown|unavailable|data_loss"}[5m]))
            / sum by (cluster, instance) (rate(muster_rpc_requests_total{job="muster-controller"}[5m])) > 0.05
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: '{{ $value | humanizePercentage }} of the calls to {{ $labels.instance }} fail on the server.'
          runbook: *runbook
      - alert: MusterSchedulerAlarm
        expr: max by (cluster, alarm) (muster_scheduler_alarm) == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: 'The leader has raised the alarm "{{ $labels.alarm }}".'
          runbook: *runbook
      - alert: MusterSlowScheduling
        expr: histogram_quantile(0.99, sum by (cluster, le) (rate(muster_scheduler_pass_duration_seconds_bucket[5m]))) > 2.5
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: '1 % of the scheduling passes take over {{ $value | humanizeDuration }}.'
          runbook: *runbook
  - name: muster-nodes-and-jobs
    rules:
      - alert: MusterNodesDown
        expr: |
          sum by (cluster) (max by (cluster, state) (muster_nodes{state=~"down|suspect"}))
            / sum by (cluster) (max by (cluster, state) (muster_nodes{state!="powered_down"})) > 0.05
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $value | humanizePercentage }} of the nodes are down or silent.'
          runbook: *runbook
      - alert: MusterPoolFailing
        # The count stays when no job needs the pool any more, so the pool must also have backed off lately.
        expr: |
          max by (cluster, pool) (muster_pool_failed_requests) >= 3
            and max by (cluster, pool) (max_over_time(muster_pool_backing_off[30m])) == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: '{{ $value }} requests for nodes of pool {{ $labels.pool }} failed in a row.'
          runbook: *runbook
      - alert: MusterLeasesNearlyExpire
        expr: min by (cluster) (muster_leases_least_remaining_seconds / muster_leases_length_seconds) < 0.2
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'Leases are renewed with less than a fifth of their time left.'
          runbook: *runbook
      - alert: MusterAgentWithoutLease
        expr: muster_agent_lease_remaining_seconds == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: 'Node {{ $labels.node }} is running but gets no lease.'
          runbook: *runbook
      - alert: MusterGPUsFailed
        expr: max by (cluster, type) (muster_gpus{state="failed"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: '{{ $value }} GPUs of type {{ $labels.type }} have failed.'
          runbook: *runbook
      - alert: MusterFrequentHardwareFailures
        expr: |
          max by (cluster) (max_over_time(muster_attempt_failures_total{class="hardware"}[1h]))
            - min by (cluster) (min_over_time(muster_attempt_failures_total{class="hardware"}[1h])) > 10
        labels: {severity: warning}
        annotations:
          summary: 'Hardware failures ended {{ $value }} attempts in an hour.'
          runbook: *runbook
      - alert: MusterSlowRecovery
        expr: |
          (
            max by (cluster) (max_over_time(muster_recovery_duration_seconds_sum{class="hardware"}[1h]))
            - min by (cluster) (min_over_time(muster_recovery_duration_seconds_sum{class="hardware"}[1h]))
          ) / (
            max by (cluster) (max_over_time(muster_recovery_duration_seconds_count{class="hardware"}[1h]))
            - min by (cluster) (min_over_time(muster_recovery_duration_seconds_count{class="hardware"}[1h]))
          ) > 300
        labels: {severity: warning}
        annotations:
          summary: 'Recoveries from hardware failures took {{ $value | humanizeDuration }} on average in the last hour.'
          runbook: *runbook
      - alert: MusterJobNeedsIntervention
        expr: max by (cluster, partition, reason) (muster_jobs_needing_intervention) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: '{{ $value }} jobs in partition {{ $labels.partition }} cannot go on until a person acts ({{ $labels.reason }}).'
          runbook: *runbook
      - alert: MusterNeedsAttention
        # Everything that is red in the console's overview. The other alerts come sooner, but each covers only one matter.
        expr: max by (cluster, kind) (muster_needing_attention{level="failure"}) > 0
        for: 15m
        labels: {severity: info}
        annotations:
          summary: '"muster cluster status" lists {{ $value }} failures of the kind "{{ $labels.kind }}".'
          runbook: *runbook
      - alert: MusterCheckpointStale
        expr: |
          max by (cluster, job_id) (
            muster_job_checkpoint_age_seconds > clamp_min(3 * muster_job_checkpoint_interval_seconds, 900)
            and time() - muster_job_start_timestamp_seconds > clamp_min(3 * muster_job_checkpoint_interval_seconds, 900)
          )
        for: 5m
        labels: {severity: info}
        annotations:
          summary: 'The newest checkpoint of job {{ $labels.job_id }} is {{ $value | humanizeDuration }} old.'
          runbook: *runbook
      - alert: MusterJobGPUsIdle
        expr: avg by (cluster, job_id) (avg_over_time(muster_job_gpu_utilization_ratio[10m])) < 0.05
        for: 1h
        labels: {severity: info}
        annotations:
          summary: 'Job {{ $labels.job_id }} has not used its GPUs for an hour.'
          runbook: *runbook
  - name: muster-upkeep
    rules:
      - alert: MusterBackupFailing
        expr: max by (cluster) (muster_backup_failing_destinations) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'Scheduled backups are failing.'
          runbook: *runbook
      - alert: MusterBackupOverdue
        expr: |
          max by (cluster) (
            time() - muster_backup_last_success_timestamp_seconds > 2 * (muster_backup_interval_seconds > 0) + 600
          )
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: 'Two scheduled backups in a row are missing.'
          runbook: *runbook
      - alert: MusterBackupsNotScheduled
        expr: max by (cluster) (muster_backup_interval_seconds) == 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: 'No backups are scheduled.'
          runbook: *runbook
      - alert: MusterCertificateExpiring
        expr: muster_certificate_expiry_timestamp_seconds - time() < clamp_max(muster_certificate_lifetime_seconds / 6, 30 * 86400)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'The certificate of {{ $labels.host }} expires in {{ $value | humanizeDuration }}.'
          runbook: *runbook
      - alert: MusterHostCertificateExpiring
        expr: |
          min by (cluster) (muster_certificate_earliest_expiry_timestamp_seconds) - time()
            < clamp_max(min by (cluster) (muster_certificate_lifetime_seconds) / 6, 30 * 86400)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "A host's certificate expires in {{ $value | humanizeDuration }}."
          runbook: *runbook
      - alert: MusterCAExpiring
        expr: min by (cluster) (muster_ca_expiry_timestamp_seconds) - time() < 90 * 86400
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The cluster's CA expires in {{ $value | humanizeDuration }}."
          runbook: *runbook
      - alert: MusterWebhookFailing
        expr: max by (cluster, webhook) (muster_webhook_failing) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'Deliveries to webhook {{ $labels.webhook }} are failing.'
          runbook: *runbook
      - alert: MusterWebhookDropping
        expr: |
          max by (cluster, webhook) (max_over_time(muster_webhook_dropped_total[30m]))
            - min by (cluster, webhook) (min_over_time(muster_webhook_dropped_total[30m])) > 0
        labels: {severity: critical}
        annotations:
          summary: 'Webhook {{ $labels.webhook }} lost {{ $value }} events in 30 minutes.'
          runbook: *runbook
      - alert: MusterHistoryStalled
        expr: max by (cluster) (muster_history_lag_seconds) > 120
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'Finished jobs are not being archived.'
          runbook: *runbook
