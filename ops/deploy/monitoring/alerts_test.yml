# Run with "promtool test rules alerts_test.yml". In each test the alert fires for cluster "bad" and for no other.
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - name: MusterControllerDown
    interval: 1m
    input_series:
      - {series: 'up{cluster="bad",instance="c1",job="muster-controller"}', values: '0+0x30'}
      - {series: 'up{cluster="good",instance="c1",job="muster-controller"}', values: '1+0x30'}
      - {series: 'up{cluster="bad",instance="c2",job="muster-controller"}', values: '1+0x30'}
    promql_expr_test:
      - expr: count by (cluster) (ALERTS{alertname="MusterControllerDown", alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{cluster="bad"}', value: 1}]
  - name: MusterAllControllersDown
    interval: 1m
    input_series:
      - {series: 'up{cluster="bad",instance="c1",job="muster-controller"}', values: '0+0x30'}
      - {series: 'up{cluster="good",instance="c1",job="muster-controller"}', values: '0+0x30'}
      - {series: 'up{cluster="good",instance="c2",job="muster-controller"}', values: '1+0x30'}
    promql_expr_test:
      - expr: count by (cluster) (ALERTS{alertname="MusterAllControllersDown", alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{cluster="bad"}', value: 1}]
  - name: MusterNoLeader
    interval: 1m
    input_series:
      - {series: 'muster_raft_has_leader{cluster="bad",instance="c1"}', values: '0+0x30'}
      - {series: 'muster_raft_has_leader{cluster="good",instance="c1"}', values: '0+0x30'}
      - {series: 'muster_raft_has_leader{cluster="good",instance="c2"}', values: '1+0x30'}
    promql_expr_test:
      - expr: count by (cluster) (ALERTS{alertname="MusterNoLeader", alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{cluster="bad"}', value: 1}]
  - name: MusterQuorumAtRisk
    interval: 1m
    input_series:
      - {series: 'muster_raft_reachable_voters{cluster="bad",instance="c1"}', values: '2+0x30'}
      - {series: 'muster_raft_reachable_voters{cluster="good",instance="c1"}', values: '4+0x30'}
      - {series: 'muster_raft_voters{cluster="bad",instance="c1"}', values: '3+0x30'}
      - {series: 'muster_raft_voters{cluster="good",instance="c1"}', values: '5+0x30'}
      - {series: 'muster_raft_reachable_voters{cluster="single",instance="c1"}', values: '1+0x30'}
      - {series: 'muster_raft_voters{cluster="single",instance="c1"}', values: '1+0x30'}
    promql_expr_test:
      - expr: count by (cluster) (ALERTS{alertname="MusterQuorumAtRisk", alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{cluster="bad"}', value: 1}]
  - name: MusterFrequentElections
    interval: 1m
    input_series:
      - {series: 'muster_raft_term{cluster="bad",instance="c1"}', values: '2+1x30'}
      - {series: 'muster_raft_term{cluster="good",instance="c1"}', values: '2+0x15 9+0x14'}
    promql_expr_test:
      - expr: count by (cluster) (ALERTS{alertname="MusterFrequentElections", alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{cluster="bad"}', value: 1}]
  - name: MusterControllerQuarantined
    interval: 1m
    input_series:
      - {series: 'muster_controller_quarantined{cluster="bad",instance="c1"}', values: '1+0x30'}
      - {series: 'muster_controller_quarantined{cluster="good",instance="c1"}', values: '0+0x30'}
    promql_expr_test:
      - expr: count by (cluster) (ALERTS{alertname="MusterControllerQuarantined", alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{cluster="bad"}', value: 1}]
  - name: MusterControllerDiskFull
    interval: 1m
    input_series:
      - {series: 'muster_controller_disk_full{cluster="bad",instance="c1"}', values: '1+0x30'}
      - {series: 'muster_controller_disk_full{cluster="good",instance="c1"}', values: '0+0x30'}
    promql_expr_test:
      - expr: count by (cluster) (ALERTS{alertname="MusterControllerDiskFull", alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{cluster="bad"}', value: 1}]
  - name: MusterControllerStalled
    interval: 1m
    input_series:
      - {series: 'muster_raft_pending_write_seconds{cluster="bad",instance="c1"}', values: '0x29 15'}
      - {series: 'muster_raft_applied_index{cluster="bad",instance="c2"}', values: '7+0x30'}
      - {series: 'muster_raft_has_leader{cluster="bad",instance="c2"}', values: '1+0x30'}
      - {series: 'muster_raft_pending_write_seconds{cluster="good",instance="c1"}', values: '2+0x30'}
      - {series: 'muster_raft_applied_index{cluster="good",instance="c1"}', values: '7+6x30'}
      - {series: 'muster_raft_has_leader{cluster="good",instance="c1"}', values: '1+0x30'}
      - {series: 'muster_raft_applied_index{cluster="good",instance="new"}', values: '_x30 7'}
      - {series: 'muster_raft_has_leader{cluster="good",instance="new"}', values: '_x30 1'}
    promql_expr_test:
      - expr: count by (cluster) (ALERTS{alertname="MusterControllerStalled", alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{cluster="bad"}', value: 2}]
  - name: MusterSlowDisk
    interval: 1m
    input_series:
      - {series: 'muster_raft_fsync_duration_seconds_bucket{cluster="bad",instance="c1",le="0.1"}', values: '0+0x30'}
      - {series: 'muster_raft_fsync_duration_seconds_bucket{cluster="good",instance="c1",le="0.1"}', values: '0+60x30'}
      - {series: 'muster_raft_fsync_duration_seconds_bucket{cluster="bad",instance="c1",le="0.5"}', values: '0+60x30'}
      - {series: 'muster_raft_fsync_duration_seconds_bucket{cluster="good",instance="c1",le="0.5"}', values: '0+60x30'}
      - {series: 'muster_raft_fsync_duration_seconds_bucket{cluster="bad",instance="c1",le="+Inf"}', values: '0+60x30'}
      - {series: 'muster_raft_fsync_duration_seconds_bucket{cluster="good",instance="c1",le="+Inf"}', values: '0+60x30'}
    promql_expr_test:
      - expr: count by (cluster) (ALERTS{alertname="MusterSlowDisk", alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{cluster="bad"}', value: 1}]
  - name: MusterSlowCommits
    interval: 1m
    input_series:
      - {series: 'muster_raft_commit_duration_seconds_bucket{cluster="bad",instance="c1",le="0.1"}', values: '0+0x30'}
      - {series: 'muster_raft_commit_duration_seconds_bucket{cluster="good",instance="c1",le="0.1"}', values: '0+60x30'}
      - {series: 'muster_raft_commit_duration_seconds_bucket{cluster="bad",instance="c1",le="1"}', values: '0+60x30'}
      - {series: 'muster_raft_commit_duration_seconds_bucket{cluster="good",instance="c1",le="1"}', values: '0+60x30'}
      - {series: 'muster_raft_commit_duration_seconds_bucket{cluster="bad",instance="c1",le="+Inf"}', values: '0+60x30'}
      - {series: 'muster_raft_commit_duration_seconds_bucket{cluster="good",instance="c1",le="+Inf"}', values: '0+60x30'}
    promql_expr_test:
      - expr: count by (cluster) (ALERTS{alertname="MusterSlowCommits", alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{cluster="bad"}', value: 1}]
  - name: MusterRPCErrors
    interval: 1m
    input_series:
      - {series: 'muster_rpc_requests_total{cluster="bad",instance="c1",job="muster-controller",code="ok"}', values: '0+90x30'}
      - {series: 'muster_rpc_requests_total{cluster="good",instance="c1",job="muster-controller",code="ok"}', values: '0+90x30'}
      - {series: 'muster_rpc_requests_total{cluster="bad",instance="c1",job="muster-controller",code="unavailable"}', values: '0+10x30'}
      - {series: 'muster_rpc_requests_total{cluster="good",instance="c1",job="muster-controller",code="unavailable"}', values: '0+1x30'}
      - {series: 'muster_rpc_requests_total{cluster="bad",instance="c1",job="muster-controller",code="not_found"}', values: '0+0x30'}
      - {series: 'muster_rpc_requests_total{cluster="good",instance="c1",job="muster-controller",code="not_found"}', values: '0+50x30'}
    promql_expr_test:
      - expr: count by (cluster) (ALERTS{alertname="MusterRPCErrors", alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{cluster="bad"}', value: 1}]
  - name: MusterSchedulerAlarm
    interval: 1m
    input_series:
      - {series: 'muster_scheduler_alarm{cluster="bad",instance="c1",alarm="overdue"}', values: '1+0x30'}
      - {series: 'muster_scheduler_alarm{cluster="good",instance="c1",alarm="overdue"}', values: '0+0x29 1'}
    promql_expr_test:
      - expr: count by (cluster) (ALERTS{alertname="MusterSchedulerAlarm", alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{cluster="bad"}', value: 1}]
  - name: MusterSlowScheduling
    interval: 1m
    input_series:
      - {series: 'muster_scheduler_pass_duration_seconds_bucket{cluster="bad",instance="c1",le="0.1"}', values: '0+0x30'}
      - {series: 'muster_scheduler_pass_duration_seconds_bucket{cluster="good",instance="c1",le="0.1"}', values: '0+60x30'}
      - {series: 'muster_scheduler_pass_duration_seconds_bucket{cluster="bad",instance="c1",le="5"}', values: '0+60x30'}
      - {series: 'muster_scheduler_pass_duration_seconds_bucket{cluster="good",instance="c1",le="5"}', values: '0+60x30'}
      - {series: 'muster_scheduler_pass_duration_seconds_bucket{cluster="bad",instance="c1",le="+Inf"}', values: '0+60x30'}
      - {series: 'muster_scheduler_pass_duration_seconds_bucket{cluster="good",instance="c1",le="+Inf"}', values: '0+60x30'}
    promql_expr_test:
      - expr: count by (cluster) (ALERTS{alertname="MusterSlowScheduling", alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{cluster="bad"}', value: 1}]
  - name: MusterNodesDown
    interval: 1m
    input_series:
      - {series: 'muster_nodes{cluster="bad",instance="c1",state="down"}', values: '6+0x30'}
      - {series: 'muster_nodes{cluster="good",instance="c1",state="down"}', values: '4+0x30'}
      - {series: 'muster_nodes{cluster="bad",instance="c1",state="powered_down"}', values: '900+0x30'}
      - {series: 'muster_nodes{cluster="bad",instance="c1",state="idle"}', values: '94+0x30'}
      - {series: 'muster_nodes{cluster="good",instance="c1",state="idle"}', values: '96+0x30'}
    promql_expr_test:
      - expr: count by (cluster) (ALERTS{alertname="MusterNodesDown", alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{cluster="bad"}', value: 1}]
  - name: MusterPoolFailing
    interval: 1m
    input_series:
      - {series: 'muster_pool_failed_requests{cluster="bad",instance="c1",pool="gpu"}', values: '3+0x45'}
      - {series: 'muster_pool_backing_off{cluster="bad",instance="c1",pool="gpu"}', values: '1+0x35 0+0x9'}
      - {series: 'muster_pool_failed_requests{cluster="good",instance="c1",pool="gpu"}', values: '2+0x45'}
      - {series: 'muster_pool_backing_off{cluster="good",instance="c1",pool="gpu"}', values: '1+0x45'}
      - {series: 'muster_pool_failed_requests{cluster="good",instance="c1",pool="unused"}', values: '5+0x45'}
      - {series: 'muster_pool_backing_off{cluster="good",instance="c1",pool="unused"}', values: '1+0x5 0+0x39'}
    promql_expr_test:
      - expr: count by (cluster) (ALERTS{alertname="MusterPoolFailing", alertstate="firing"})
        eval_time: 45m
        exp_samples: [{labels: '{cluster="bad"}', value: 1}]
  - name: MusterLeasesNearlyExpire
    interval: 1m
    input_series:
      - {series: 'muster_leases_least_remaining_seconds{cluster="bad",instance="c1"}', values: '1+0x30'}
      - {series: 'muster_leases_length_seconds{cluster="bad",instance="c1"}', values: '10+0x30'}
      - {series: 'muster_leases_least_remaining_seconds{cluster="good",instance="c1"}', values: '5+0x28 0 0'}
      - {series: 'muster_leases_length_seconds{cluster="good",instance="c1"}', values: '10+0x30'}
    promql_expr_test:
      - expr: count by (cluster) (ALERTS{alertname="MusterLeasesNearlyExpire", alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{cluster="bad"}', value: 1}]
  - name: MusterAgentWithoutLease
    interval: 1m
    input_series:
      - {series: 'muster_agent_lease_remaining_seconds{cluster="bad",instance="c1",node="n1"}', values: '0+0x30'}
      - {series: 'muster_agent_lease_remaining_seconds{cluster="good",instance="c1",node="n1"}', values: '8+0x29 0'}
    promql_expr_test:
      - expr: count by (cluster) (ALERTS{alertname="MusterAgentWithoutLease", alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{cluster="bad"}', value: 1}]
  - name: MusterGPUsFailed
    interval: 1m
    input_series:
      - {series: 'muster_gpus{cluster="bad",instance="c1",state="failed",type="h100"}', values: '1+0x30'}
      - {series: 'muster_gpus{cluster="good",instance="c1",state="failed",type="h100"}', values: '0+0x30'}
      - {series: 'muster_gpus{cluster="bad",instance="c1",state="idle",type="h100"}', values: '7+0x30'}
      - {series: 'muster_gpus{cluster="good",instance="c1",state="idle",type="h100"}', values: '8+0x30'}
    promql_expr_test:
      - expr: count by (cluster) (ALERTS{alertname="MusterGPUsFailed", alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{cluster="bad"}', value: 1}]
  - name: MusterFrequentHardwareFailures
    interval: 1m
    input_series:
      - {series: 'muster_attempt_failures_total{cluster="bad",instance="c1",class="hardware"}', values: '100+0x9 stale _x9 111+0x10'}
      - {series: 'muster_attempt_failures_total{cluster="bad",instance="c2",class="hardware"}', values: '_x10 105+0x9 stale'}
      - {series: 'muster_attempt_failures_total{cluster="good",instance="c1",class="hardware"}', values: '100+0x9 stale _x9 108+0x10'}
      - {series: 'muster_attempt_failures_total{cluster="good",instance="c2",class="hardware"}', values: '_x10 107+0x9 stale'}
    promql_expr_test:
      - expr: count by (cluster) (ALERTS{alertname="MusterFrequentHardwareFailures", alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{cluster="bad"}', value: 1}]
  - name: MusterSlowRecovery
    interval: 1m
    input_series:
      - {series: 'muster_recovery_duration_seconds_sum{cluster="bad",instance="c1",class="hardware"}', values: '100+0x9 stale _x9 1000+0x10'}
      - {series: 'muster_recovery_duration_seconds_sum{cluster="bad",instance="c2",class="hardware"}', values: '_x10 700+0x9 stale'}
      - {series: 'muster_recovery_duration_seconds_sum{cluster="good",instance="c1",class="hardware"}', values: '9000+0x9 stale _x9 9030+0x10'}
      - {series: 'muster_recovery_duration_seconds_sum{cluster="good",instance="c2",class="hardware"}', values: '_x10 9015+0x9 stale'}
      - {series: 'muster_recovery_duration_seconds_count{cluster="bad",instance="c1",class="hardware"}', values: '5+0x9 stale _x9 7+0x10'}
      - {series: 'muster_recovery_duration_seconds_count{cluster="bad",instance="c2",class="hardware"}', values: '_x10 6+0x9 stale'}
      - {series: 'muster_recovery_duration_seconds_count{cluster="good",instance="c1",class="hardware"}', values: '5+0x9 stale _x9 7+0x10'}
      - {series: 'muster_recovery_duration_seconds_count{cluster="good",instance="c2",class="hardware"}', values: '_x10 6+0x9 stale'}
    promql_expr_test:
      - expr: count by (cluster) (ALERTS{alertname="MusterSlowRecovery", alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{cluster="bad"}', value: 1}]
  - name: MusterCheckpointStale
    interval: 1m
    input_series:
      - {series: 'muster_job_checkpoint_age_seconds{cluster="bad",instance="c1",job_id="1"}', values: '0+60x30'}
      - {series: 'muster_job_checkpoint_age_seconds{cluster="good",instance="c1",job_id="1"}', values: '9000+60x30'}
      - {series: 'muster_job_checkpoint_interval_seconds{cluster="bad",instance="c1",job_id="1"}', values: '300+0x30'}
      - {series: 'muster_job_checkpoint_interval_seconds{cluster="good",instance="c1",job_id="1"}', values: '300+0x30'}
      - {series: 'muster_job_start_timestamp_seconds{cluster="bad",instance="c1",job_id="1"}', values: '0+0x30'}
      - {series: 'muster_job_start_timestamp_seconds{cluster="good",instance="c1",job_id="1"}', values: '1200+0x30'}
    promql_expr_test:
      - expr: count by (cluster) (ALERTS{alertname="MusterCheckpointStale", alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{cluster="bad"}', value: 1}]
  - name: MusterJobNeedsIntervention
    interval: 1m
    input_series:
      - {series: 'muster_jobs_needing_intervention{cluster="bad",instance="c1",partition="main",reason="held"}', values: '0 1+0x5'}
      - {series: 'muster_jobs_needing_intervention{cluster="good",instance="c1",partition="main",reason="held"}', values: '1 0+0x5'}
    promql_expr_test:
      - expr: count by (cluster) (ALERTS{alertname="MusterJobNeedsIntervention", alertstate="firing"})
        eval_time: 5m
        exp_samples: [{labels: '{cluster="bad"}', value: 1}]
  - name: MusterNeedsAttention
    interval: 1m
    input_series:
      - {series: 'muster_needing_attention{cluster="bad",instance="c1",kind="alarm",level="failure"}', values: '1+0x30'}
      - {series: 'muster_needing_attention{cluster="good",instance="c1",kind="nodes",level="failure"}', values: '0+0x25 1+0x4'}
      - {series: 'muster_needing_attention{cluster="good",instance="c1",kind="nodes",level="warning"}', values: '1+0x30'}
    promql_expr_test:
      - expr: count by (cluster) (ALERTS{alertname="MusterNeedsAttention", alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{cluster="bad"}', value: 1}]
  - name: MusterJobGPUsIdle
    interval: 1m
    input_series:
      - {series: 'muster_job_gpu_utilization_ratio{cluster="bad",instance="c1",job_id="1"}', values: '0+0x70'}
      - {series: 'muster_job_gpu_utilization_ratio{cluster="good",instance="c1",job_id="1"}', values: '0+0x30 0.9+0x39'}
    promql_expr_test:
      - expr: count by (cluster) (ALERTS{alertname="MusterJobGPUsIdle", alertstate="firing"})
        eval_time: 70m
        exp_samples: [{labels: '{cluster="bad"}', value: 1}]
  - name: MusterBackupFailing
    interval: 1m
    input_series:
      - {series: 'muster_backup_failing_destinations{cluster="bad",instance="c1"}', values: '1+0x30'}
      - {series: 'muster_backup_failing_destinations{cluster="good",instance="c1"}', values: '0+0x30'}
    promql_expr_test:
      - expr: count by (cluster) (ALERTS{alertname="MusterBackupFailing", alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{cluster="bad"}', value: 1}]
  - name: MusterBackupOverdue
    interval: 1m
    input_series:
      - {series: 'muster_backup_last_success_timestamp_seconds{cluster="bad",instance="c1"}', values: '0+0x30'}
      - {series: 'muster_backup_last_success_timestamp_seconds{cluster="good",instance="c1"}', values: '0+60x30'}
      - {series: 'muster_backup_interval_seconds{cluster="bad",instance="c1"}', values: '60+0x30'}
      - {series: 'muster_backup_interval_seconds{cluster="good",instance="c1"}', values: '60+0x30'}
    promql_expr_test:
      - expr: count by (cluster) (ALERTS{alertname="MusterBackupOverdue", alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{cluster="bad"}', value: 1}]
  - name: MusterBackupsNotScheduled
    interval: 1m
    input_series:
      - {series: 'muster_backup_interval_seconds{cluster="bad",instance="c1"}', values: '0+0x70'}
      - {series: 'muster_backup_interval_seconds{cluster="good",instance="c1"}', values: '3600+0x70'}
      - {series: 'muster_backup_last_success_timestamp_seconds{cluster="bad",instance="c1"}', values: '0+0x70'}
      - {series: 'muster_backup_last_success_timestamp_seconds{cluster="good",instance="c1"}', values: '0+60x70'}
    promql_expr_test:
      - expr: count by (cluster) (ALERTS{alertname="MusterBackupsNotScheduled", alertstate="firing"})
        eval_time: 70m
        exp_samples: [{labels: '{cluster="bad"}', value: 1}]
  - name: MusterCertificateExpiring
    interval: 1m
    input_series:
      - {series: 'muster_certificate_expiry_timestamp_seconds{cluster="bad",instance="c1",host="c1"}', values: '864000+0x30'}
      - {series: 'muster_certificate_expiry_timestamp_seconds{cluster="good",instance="c1",host="c1"}', values: '40000+0x30'}
      - {series: 'muster_certificate_lifetime_seconds{cluster="bad",instance="c1",host="c1"}', values: '31536000+0x30'}
      - {series: 'muster_certificate_lifetime_seconds{cluster="good",instance="c1",host="c1"}', values: '86400+0x30'}
    promql_expr_test:
      - expr: count by (cluster) (ALERTS{alertname="MusterCertificateExpiring", alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{cluster="bad"}', value: 1}]
  - name: MusterHostCertificateExpiring
    interval: 1m
    input_series:
      - {series: 'muster_certificate_earliest_expiry_timestamp_seconds{cluster="bad",instance="c1"}', values: '864000+0x30'}
      - {series: 'muster_certificate_earliest_expiry_timestamp_seconds{cluster="good",instance="c1"}', values: '3000000+0x30'}
      - {series: 'muster_certificate_lifetime_seconds{cluster="bad",instance="c1",host="c1"}', values: '31536000+0x30'}
      - {series: 'muster_certificate_lifetime_seconds{cluster="good",instance="c1",host="c1"}', values: '31536000+0x30'}
    promql_expr_test:
      - expr: count by (cluster) (ALERTS{alertname="MusterHostCertificateExpiring", alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{cluster="bad"}', value: 1}]
  - name: MusterCAExpiring
    interval: 1m
    input_series:
      - {series: 'muster_ca_expiry_timestamp_seconds{cluster="bad",instance="c1"}', values: '7000000+0x30'}
      - {series: 'muster_ca_expiry_timestamp_seconds{cluster="good",instance="c1"}', values: '9000000+0x30'}
    promql_expr_test:
      - expr: count by (cluster) (ALERTS{alertname="MusterCAExpiring", alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{cluster="bad"}', value: 1}]
  - name: MusterWebhookFailing
    interval: 1m
    input_series:
      - {series: 'muster_webhook_failing{cluster="bad",instance="c1",webhook="ci"}', values: '1+0x30'}
      - {series: 'muster_webhook_failing{cluster="good",instance="c1",webhook="ci"}', values: '0+0x25 1+0x4'}
    promql_expr_test:
      - expr: count by (cluster) (ALERTS{alertname="MusterWebhookFailing", alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{cluster="bad"}', value: 1}]
  - name: MusterWebhookDropping
    interval: 1m
    input_series:
      - {series: 'muster_webhook_dropped_total{cluster="bad",instance="c1",webhook="ci"}', values: '5+0x9 stale _x9 6+0x10'}
      - {series: 'muster_webhook_dropped_total{cluster="bad",instance="c2",webhook="ci"}', values: '_x10 6+0x9 stale'}
      - {series: 'muster_webhook_dropped_total{cluster="good",instance="c1",webhook="ci"}', values: '5+0x9 stale _x9 5+0x10'}
      - {series: 'muster_webhook_dropped_total{cluster="good",instance="c2",webhook="ci"}', values: '_x10 5+0x9 stale'}
    promql_expr_test:
      - expr: count by (cluster) (ALERTS{alertname="MusterWebhookDropping", alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{cluster="bad"}', value: 1}]
  - name: MusterHistoryStalled
    interval: 1m
    input_series:
      - {series: 'muster_history_lag_seconds{cluster="bad",instance="c1"}', values: '0+60x30'}
      - {series: 'muster_history_lag_seconds{cluster="good",instance="c1"}', values: '1+0x30'}
    promql_expr_test:
      - expr: count by (cluster) (ALERTS{alertname="MusterHistoryStalled", alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{cluster="bad"}', value: 1}]
