package level

import (
	"fmt"
	"sync"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// Max is the highest level that this program knows.
const Max uint32 = 9

// Current returns the ladder of this program.
func Current() *Ladder { return current }

var current = must(New(Max, map[protoreflect.Name]uint32{
	"submit_jobs":     1,
	"cancel_jobs":     1,
	"update_jobs":     1,
	"place":           1,
	"start_attempt":   1,
	"end_attempt":     1,
	"create_step":     1,
	"start_step":      1,
	"end_step":        1,
	"report_tasks":    1,
	"join_node":       1,
	"lose_node":       1,
	"fence_node":      1,
	"update_nodes":    1,
	"configure":       1,
	"put_blob":        1,
	"announce_member": 1,
	"raise_level":     1,
	"tick":            1,
	"explain_jobs":    1,
	"prune":           1,
	"bootstrap":       1,
	"report_health":   2,

	"suspect_node":      3,
	"commit_checkpoint": 3,
	"update_checkpoint": 3,
	"release_nodes":     3,
	"notice_attempt":    3,

	"change_accounts":    4,
	"change_reservation": 4,
	"publish_outputs":    4,

	"settle_restore": 8,

	"change_certificates": 8,

	"change_backups": Backups,

	"change_power": NodePools,

	"change_tokens": Identities,

	"change_webhook":      Webhooks,
	"acknowledge_webhook": Webhooks,

	"report_mail": Mail,

	"record_audit": Audit,

	"administer_nodes": 8,

	"open_batch":    Archive,
	"release_batch": Archive,
	"recall_jobs":   Archive,

	"change_join_token": 8,
	"register_host":     8,
	"change_hosts":      8,

	"assign_witnesses": Witnesses,
	"change_spares":    Resizing,
	"replace_nodes":    ReplicaGroups,
	"observe_attempt":  Suspects,
	"record_groups":    UserGroups,
}, map[protoreflect.FullName]uint32{
	"muster.api.v1.ResourceRequest.relative":       2,
	"muster.api.v1.ResourceRequest.exact":          2,
	"muster.api.v1.ResourceRequest.overlap":        2,
	"muster.api.v1.ResourceRequest.task_nodes":     2,
	"muster.api.v1.ResourceRequest.gres":           2,
	"muster.api.v1.ResourceRequest.ntasks_per_gpu": 2,
	"muster.api.v1.ResourceRequest.cpus_per_gpu":   2,
	"muster.api.v1.ResourceRequest.overcommit":     2,
	"muster.api.v1.TaskOptions.mpi":                2,
	"muster.api.v1.TaskOptions.cpu_bind":           2,
	"muster.api.v1.TaskOptions.gpu_bind":           2,
	"muster.api.v1.TaskOptions.pty":                2,
	"muster.api.v1.TaskOptions.pty_rows":           2,
	"muster.api.v1.TaskOptions.pty_columns":        2,
	"muster.api.v1.TaskOptions.programs":           2,
	"muster.api.v1.TaskOptions.nice":               2,
	"muster.api.v1.TaskOptions.rlimits":            2,
	"muster.api.v1.TaskOptions.task_prolog":        2,
	"muster.api.v1.TaskOptions.task_epilog":        2,
	"muster.api.v1.JobSpec.warn_signal":            2,
	"muster.api.v1.JobSpec.no_kill":                2,
	"muster.api.v1.NodeGroup.gres":                 2,
	"muster.api.v1.StepSpec.parts":                 2,
	"muster.api.v1.StepSpec.warn_signal":           2,
	"muster.api.v1.StepSpec.no_kill":               2,
	"muster.api.v1.Gpu.pci":                        2,
	"muster.api.v1.Gpu.numa":                       2,
	"muster.api.v1.Gpu.cpu_mask":                   2,
	"muster.api.v1.Gpu.mig_parent":                 2,
	"muster.api.v1.Gpu.device_files":               2,
	"muster.api.v1.Gpu.nvlinks":                    2,
	"muster.api.v1.NodeSpec.gres":                  2,
	"muster.api.v1.PreparedNode.pmi_port":          2,
	"muster.api.v1.Settings.prolog":                2,
	"muster.api.v1.Settings.epilog":                2,
	"muster.api.v1.Settings.task_prolog":           2,
	"muster.api.v1.Settings.task_epilog":           2,
	"muster.api.v1.Settings.prolog_timeout_s":      2,
	"muster.api.v1.Settings.health_checks":         2,
	"muster.api.v1.Settings.health_drain_percent":  2,
	"muster.log.v1.CancelJobs.complete":            2,
	"muster.log.v1.StepEnded.elapsed_ms":           2,
	"muster.log.v1.StepEnded.exec_time":            2,
	"muster.log.v1.StepEnded.usage":                2,

	"muster.api.v1.JobSpec.recovery":                    3,
	"muster.api.v1.JobSpec.checkpoint":                  3,
	"muster.api.v1.JobSpec.open_truncate":               3,
	"muster.api.v1.NodeSpec.block":                      3,
	"muster.api.v1.PreparedNode.alive_port":             3,
	"muster.api.v1.UpdateJobRequest.attempt":            3,
	"muster.api.v1.UpdateNodesRequest.end_work_after_s": 3,
	"muster.api.v1.Settings.keep_nodes_s":               3,
	"muster.api.v1.Settings.recovery_grace_s":           3,
	"muster.api.v1.Settings.stalled_tries":              3,
	"muster.api.v1.Settings.progress_after_s":           3,
	"muster.api.v1.Settings.recovery":                   3,
	"muster.api.v1.Settings.checkpoint_scan_s":          3,
	"muster.api.v1.Settings.power_fence":                3,
	"muster.api.v1.Settings.power_fence_timeout_s":      3,
	"muster.api.v1.Settings.lemon_faults":               3,
	"muster.log.v1.Place.spares":                        3,
	"muster.log.v1.StartAttempt.resume":                 3,
	"muster.log.v1.EndAttempt.fault_time":               3,
	"muster.log.v1.ReportHealth.tested":                 3,
	"muster.log.v1.JoinNode.after_epoch":                3,
	"muster.log.v1.StepEnded.first_failure":             3,
	"muster.log.v1.TaskReport.checkpoint_seen":          3,
	"muster.log.v1.TaskReport.hung":                     3,
	"muster.log.v1.TaskReport.progressed":               3,

	"muster.api.v1.ResourceRequest.constraint":         4,
	"muster.api.v1.ResourceRequest.switches":           4,
	"muster.api.v1.ResourceRequest.switches_wait_s":    4,
	"muster.api.v1.ResourceRequest.segment":            4,
	"muster.api.v1.ResourceRequest.licenses":           4,
	"muster.api.v1.ResourceRequest.mixed_profiles":     4,
	"muster.api.v1.ResourceRequest.components":         4,
	"muster.api.v1.ResourceRequest.contiguous":         4,
	"muster.api.v1.JobSpec.array":                      4,
	"muster.api.v1.JobSpec.array_throttle":             4,
	"muster.api.v1.JobSpec.dependencies":               4,
	"muster.api.v1.JobSpec.any_dependency":             4,
	"muster.api.v1.JobSpec.kill_on_invalid_dependency": 4,
	"muster.api.v1.JobSpec.reservation":                4,
	"muster.api.v1.JobSpec.deadline":                   4,
	"muster.api.v1.NodeGroup.component":                4,
	"muster.api.v1.UpdateJobRequest.dependency":        4,
	"muster.api.v1.UpdateJobRequest.begin_time":        4,
	"muster.api.v1.UpdateJobRequest.deadline":          4,
	"muster.api.v1.UpdateJobRequest.qos":               4,
	"muster.api.v1.UpdateJobRequest.account":           4,
	"muster.api.v1.UpdateJobRequest.reservation":       4,
	"muster.api.v1.UpdateJobRequest.array_throttle":    4,
	"muster.api.v1.UpdateJobRequest.resources":         4,
	"muster.api.v1.UpdateJobRequest.top":               4,
	"muster.api.v1.UpdateJobRequest.elements":          4,
	"muster.api.v1.NodeSpec.switches":                  4,
	"muster.api.v1.NodeSpec.profile":                   4,
	"muster.api.v1.Partition.priority_factor":          4,
	"muster.api.v1.Partition.preempt_mode":             4,
	"muster.api.v1.Partition.preempt_grace_s":          4,
	"muster.api.v1.Partition.qos":                      4,
	"muster.api.v1.Partition.allow_accounts":           4,
	"muster.api.v1.Partition.deny_accounts":            4,
	"muster.api.v1.Partition.allow_qos":                4,
	"muster.api.v1.Partition.min_nodes":                4,
	"muster.api.v1.Settings.priority":                  4,
	"muster.api.v1.Settings.preempt_mode":              4,
	"muster.api.v1.Settings.preempt_grace_s":           4,
	"muster.api.v1.Settings.preempt_exempt_s":          4,
	"muster.api.v1.Settings.preempt_budget_gpu_hours":  4,
	"muster.api.v1.Settings.enforce_accounts":          4,
	"muster.api.v1.Settings.licenses":                  4,
	"muster.api.v1.Settings.switches":                  4,
	"muster.api.v1.Settings.max_array_size":            4,
	"muster.api.v1.Settings.max_switch_wait_s":         4,
	"muster.log.v1.CancelJobs.elements":                4,
	"muster.log.v1.CancelJobs.missed_deadline":         4,
	"muster.log.v1.Place.array_index":                  4,
	"muster.log.v1.Place.reservation":                  4,
	"muster.log.v1.EndAttempt.preempted_by":            4,
	"muster.log.v1.NoticeAttempt.preempted_by":         4,
	"muster.log.v1.NoticeAttempt.withdraw":             4,
	"muster.log.v1.Tick.charge":                        4,

	"muster.api.v1.PREEMPT_MODE_SUSPEND":     5,
	"muster.api.v1.UpdateJobRequest.suspend": 5,
	"muster.log.v1.Place.suspends":           5,

	"muster.api.v1.ResourceRequest.one_thread_per_core": 7,
	"muster.api.v1.NodeSpec.thread_stride":              7,

	"muster.api.v1.Checkpoint.weights_only": 8,
	"muster.api.v1.Checkpoint.origin":       8,
	"muster.api.v1.Checkpoint.other_job_id": 8,
	"muster.api.v1.Checkpoint.shared":       8,
	"muster.api.v1.Checkpoint.excluded":     8,

	"muster.api.v1.NodeSpec.nvlink_domain": 8,
	"muster.api.v1.NodeSpec.imex_channels": 8,

	"muster.log.v1.Bootstrap.rollback":   8,
	"muster.log.v1.Rollback.time":        8,
	"muster.log.v1.Rollback.node":        8,
	"muster.log.v1.Rollback.seen":        8,
	"muster.log.v1.Rollback.found":       8,
	"muster.log.v1.Rollback.next_job_id": 8,
	"muster.log.v1.Position.cluster_id":  8,
	"muster.log.v1.Position.revision":    8,
	"muster.log.v1.Position.term":        8,
	"muster.log.v1.Position.last_job_id": 8,
	"muster.log.v1.TermStart.term":       8,
	"muster.log.v1.TermStart.index":      8,
	"muster.log.v1.TermStart.time":       8,

	"muster.api.v1.WAIT_REASON_RESTORE":          8,
	"muster.api.v1.WAIT_REASON_JOB_HELD_RESTORE": 8,

	"muster.api.v1.NodeSpec.keeper_address": 8,

	"muster.log.v1.UpdateJobs.hook_saw": 8,

	"muster.api.v1.UpdateJobRequest.edit":            JobEdits,
	"muster.api.v1.UpdateJobRequest.step_time_limit": JobEdits,
	"muster.api.v1.JobSpec.admin_comment":            JobEdits,
	"muster.api.v1.JobSpec.extra":                    JobEdits,
	"muster.api.v1.JobSpec.site_factor":              JobEdits,
	"muster.api.v1.UpdateNodesRequest.comment":       JobEdits,
	"muster.api.v1.UpdateNodesRequest.extra":         JobEdits,

	"muster.api.v1.JobSpec.mail_types":    Mail,
	"muster.api.v1.JobSpec.mail_user":     Mail,
	"muster.api.v1.Settings.mail_program": Mail,
	"muster.api.v1.Settings.mail_domain":  Mail,

	"muster.api.v1.Settings.mpi_default": PMIx,

	"muster.api.v1.JobSpec.time_min_s":                NodeRequests,
	"muster.api.v1.ResourceRequest.min_cpus_per_node": NodeRequests,
	"muster.api.v1.ResourceRequest.tmp_disk_mb":       NodeRequests,
	"muster.api.v1.ResourceRequest.prefer":            NodeRequests,
	"muster.api.v1.NodeSpec.tmp_disk_mb":              NodeRequests,
	"muster.log.v1.Place.time_limit_s":                NodeRequests,

	"muster.log.v1.Command.archive_lookup":       Archive,
	"muster.api.v1.Settings.archive_after_s":     Archive,
	"muster.api.v1.Settings.history_retention_s": Archive,
	"muster.api.v1.Settings.history_lost_until":  Archive,

	"muster.api.v1.Principal.token_id":                 Identities,
	"muster.api.v1.Principal.oidc_subject":             Identities,
	"muster.api.v1.Principal.role":                     Identities,
	"muster.api.v1.Principal.accounts":                 Identities,
	"muster.api.v1.Account.coordinators":               Identities,
	"muster.api.v1.Settings.oidc":                      Identities,
	"muster.api.v1.Settings.max_user_token_lifetime_s": Identities,

	"muster.api.v1.OidcSettings.username_domain": OidcClaims,
	"muster.api.v1.OidcSettings.required_claims": OidcClaims,

	"muster.api.v1.Configuration.node_pools":     NodePools,
	"muster.log.v1.Configure.keep_node_pools":    NodePools,
	"muster.api.v1.Node.power":                   NodePools,
	"muster.api.v1.WAIT_REASON_NODES_STARTING":   NodePools,
	"muster.api.v1.WAIT_REASON_POOL_UNAVAILABLE": NodePools,

	"muster.api.v1.Member.console_url": ConsoleLogins,

	"muster.log.v1.SubmitJobs.keys":            IdempotencyKeys,
	"muster.log.v1.SubmissionKey.key":          IdempotencyKeys,
	"muster.log.v1.SubmissionKey.work_sha256":  IdempotencyKeys,
	"muster.log.v1.SubmissionKey.request_hash": IdempotencyKeys,

	"muster.api.v1.Settings.user_max_active_jobs": UserShares,
	"muster.api.v1.Settings.user_max_stored_mb":   UserShares,
	"muster.api.v1.Settings.user_calls_per_s":     UserShares,
	"muster.api.v1.Settings.private_jobs":         UserShares,
	"muster.log.v1.Bootstrap.default_user_limits": UserShares,

	"muster.log.v1.SubmitJobs.trace":         JobTraces,
	"muster.log.v1.CreateStep.trace":         JobTraces,
	"muster.api.v1.Job.trace":                JobTraces,
	"muster.api.v1.Step.trace":               JobTraces,
	"muster.api.v1.TraceContext.traceparent": JobTraces,
	"muster.api.v1.TraceContext.recorded":    JobTraces,

	"muster.api.v1.Settings.certificate_lifetime_s": 8,

	"muster.log.v1.Configure.accounts":    8,
	"muster.api.v1.Configuration.version": 8,

	"muster.log.v1.StepEnded.grace_signalled": 8,
	"muster.log.v1.StepEnded.publications":    8,

	"muster.api.v1.JobSpec.submit_mounts":       8,
	"muster.log.v1.StartAttempt.storage":        8,
	"muster.log.v1.PrepareFailed.storage_fault": 8,
	"muster.log.v1.StepEnded.storage_fault":     8,
	"muster.api.v1.JobStorage.mounts":           8,
	"muster.api.v1.JobStorage.directories":      8,
	"muster.api.v1.StorageFault.code":           8,
	"muster.api.v1.StorageFault.directory":      8,
	"muster.api.v1.StorageFault.message":        8,

	"muster.api.v1.StepSpec.open_truncate": 8,

	"muster.api.v1.TaskOptions.container":        Containers,
	"muster.api.v1.JobSpec.component_containers": Containers,
	"muster.api.v1.Partition.container_image":    Containers,
	"muster.api.v1.Partition.container_mounts":   Containers,
	"muster.api.v1.NodeSpec.runs_containers":     Containers,
	"muster.log.v1.TaskReport.image_resolved":    Containers,
	"muster.log.v1.ExplainJobs.steps":            Containers,

	"muster.api.v1.NodeSpec.can_reboot":             8,
	"muster.api.v1.Settings.reboot_timeout_s":       8,
	"muster.log.v1.JoinNode.reboot_failure_message": 8,

	"muster.log.v1.JoinNode.silent_since_outage":   PowerCuts,
	"muster.log.v1.LoseNode.silent_since_outage":   PowerCuts,
	"muster.log.v1.EndAttempt.silent_since_outage": PowerCuts,
	"muster.log.v1.StepEnded.script_unusable":      UnusableDirectories,

	"muster.log.v1.Tick.outage":                 ControlPlaneFailures,
	"muster.api.v1.FAILURE_CLASS_CONTROL_PLANE": ControlPlaneFailures,

	"muster.log.v1.TaskReport.infrastructure_fault":   InfrastructureFaults,
	"muster.log.v1.EndStep.not_prepared":              InfrastructureFaults,
	"muster.api.v1.Attempt.infrastructure_faults":     InfrastructureFaults,
	"muster.api.v1.JobStatus.restore_warning_message": RestoreWarnings,

	"muster.log.v1.JobReason.obstacle": Obstacles,
	"muster.api.v1.JobStatus.obstacle": Obstacles,

	"muster.api.v1.CheckpointOptions.local_dir_mb": LocalCheckpoints,
	"muster.api.v1.Attempt.local_resume":           LocalCheckpoints,
	"muster.log.v1.StartAttempt.local_resume":      LocalCheckpoints,

	"muster.api.v1.RecoveryPolicy.elastic":  Resizing,
	"muster.api.v1.UpdateJobRequest.resize": Resizing,
	"muster.api.v1.NOTICE_CAUSE_RESIZE":     Resizing,
	"muster.api.v1.Notice.leaving":          Resizing,
	"muster.api.v1.Attempt.membership":      Resizing,
	"muster.api.v1.Leftover.started":        Resizing,
	"muster.log.v1.NoticeAttempt.leaving":   Resizing,

	"muster.api.v1.RecoveryPolicy.group_size": ReplicaGroups,
	"muster.api.v1.StepSpec.group":            ReplicaGroups,
	"muster.api.v1.Step.resume":               ReplicaGroups,
	"muster.api.v1.Leftover.slot":             ReplicaGroups,
	"muster.api.v1.JobStatus.replacements":    ReplicaGroups,
	"muster.api.v1.JobStatus.node_change":     Resizing,

	"muster.api.v1.UpdateJobRequest.replace": Suspects,
	"muster.api.v1.NOTICE_CAUSE_REPLACEMENT": Suspects,
	"muster.api.v1.NodeFault.reported":       Suspects,
	"muster.api.v1.Settings.idle_gpus":       Suspects,
	"muster.api.v1.Attempt.observations":     Suspects,
	"muster.api.v1.JobStatus.observations":   Suspects,
	"muster.api.v1.WebhookJob.observations":  Suspects,
	"muster.api.v1.WebhookJob.node_change":   Resizing,

	"muster.api.v1.JobStatus.idempotency_key":     PipelineEvents,
	"muster.api.v1.Settings.user_webhook_origins": PipelineEvents,
	"muster.api.v1.Limits.node_cpus":              SharedClusterLimits,
	"muster.api.v1.Limits.node_gpus":              SharedClusterLimits,
	"muster.api.v1.Limits.node_memory_mb":         SharedClusterLimits,
	"muster.api.v1.Limits.job_cpu_minutes":        SharedClusterLimits,
	"muster.api.v1.Limits.job_gpu_minutes":        SharedClusterLimits,
	"muster.api.v1.Limits.running_cpu_minutes":    SharedClusterLimits,
	"muster.api.v1.Limits.running_gpu_minutes":    SharedClusterLimits,
	"muster.api.v1.Limits.wall_s":                 SharedClusterLimits,
	"muster.api.v1.Limits.job_min_nodes":          SharedClusterLimits,
	"muster.api.v1.Limits.job_min_cpus":           SharedClusterLimits,
	"muster.api.v1.Limits.job_min_gpus":           SharedClusterLimits,
	"muster.api.v1.Reservation.static_nodes":      ReservationFlags,
	"muster.api.v1.Reservation.replace_allocated": ReservationFlags,
	"muster.api.v1.Reservation.partition_nodes":   ReservationFlags,
	"muster.api.v1.Reservation.purge_after_s":     ReservationFlags,
	"muster.api.v1.Reservation.float_s":           ReservationFlags,
	"muster.api.v1.WebhookJob.idempotency_key":    PipelineEvents,
	"muster.api.v1.WebhookJob.comment":            PipelineEvents,
	"muster.api.v1.Usage.wall_s":                  SharedClusterLimits,
	"muster.log.v1.WebhookRecord.owner":           PipelineEvents,

	"muster.api.v1.Reservation.max_start_delay_s":          PartialReservations,
	"muster.api.v1.Reservation.any_nodes":                  PartialReservations,
	"muster.api.v1.Reservation.cores":                      PartialReservations,
	"muster.api.v1.Reservation.gpus":                       PartialReservations,
	"muster.api.v1.Reservation.gpu_type":                   PartialReservations,
	"muster.api.v1.Reservation.shares":                     PartialReservations,
	"muster.api.v1.WarnSignal.overlaps_reservations":       PartialReservations,
	"muster.api.v1.ChangeReservationRequest.validate_only": PartialReservations,
	"muster.api.v1.Reservation.groups":                     UserGroups,
	"muster.api.v1.Partition.allow_groups":                 UserGroups,
	"muster.api.v1.Partition.deny_qos":                     PartitionKeys,
	"muster.api.v1.Partition.hidden":                       PartitionKeys,
	"muster.api.v1.Partition.max_cpus_per_node":            PartitionKeys,
	"muster.api.v1.Partition.max_cpus_per_socket":          PartitionKeys,
	"muster.api.v1.ResourceRequest.exclusive_user":         NodeSharing,
	"muster.api.v1.ResourceRequest.pack_tasks":             NodeSharing,
	"muster.api.v1.ResourceRequest.component_partition":    OwnComponents,
	"muster.api.v1.ResourceRequest.component_name":         OwnComponents,
	"muster.api.v1.ResourceRequest.component_time_limit_s": OwnComponents,
	"muster.api.v1.UpdateNodesRequest.features":            OperatorFeatures,
	"muster.api.v1.Node.agent_features":                    OperatorFeatures,
	"muster.api.v1.JobStatus.special_exit":                 JobControls,
	"muster.api.v1.UpdateJobRequest.special_exit":          JobControls,
	"muster.api.v1.SignalOrder.notification":               JobControls,
	"muster.log.v1.CancelJobs.notification":                JobControls,
}))

func must(l *Ladder, err error) *Ladder {
	if err != nil {
		panic(err) // A row that names nothing is a mistake in this file; every test finds it.
	}
	return l
}

// Ladder maps operations and fields to the level they need.
type Ladder struct {
	max    uint32
	ops    map[protoreflect.FieldNumber]uint32
	fields map[protoreflect.FullName]uint32
	// leading has, for each message that can be in a command, the fields that have a row or lead to one: the others need not be looked at.
	leading map[protoreflect.FullName][]protoreflect.FieldDescriptor
	// commandLayout is for OfEncoded. It is built on first use, because most programs that link a ladder never apply a command.
	commandLayout func() *messageLayout
}

// New makes a ladder from its rows: ops by the name of the field in Command's oneof, fields by full name
// ("muster.api.v1.JobSpec.deadline"), and so enum values ("muster.api.v1.PREEMPT_MODE_SUSPEND").
// It fails if an operation has no row, a row names nothing, or a level is not in 1..max.
func New(highest uint32, ops map[protoreflect.Name]uint32, fields map[protoreflect.FullName]uint32) (*Ladder, error) {
	l := &Ladder{max: highest, ops: make(map[protoreflect.FieldNumber]uint32, len(ops)), fields: fields}
	arms := (&logv1.Command{}).ProtoReflect().Descriptor().Oneofs().ByName("op").Fields()
	for i := range arms.Len() {
		arm := arms.Get(i)
		level, found := ops[arm.Name()]
		if !found {
			return nil, fmt.Errorf("feature levels: operation %s has no row", arm.Name())
		}
		l.ops[arm.Number()] = level
	}
	if len(ops) != arms.Len() {
		return nil, fmt.Errorf("feature levels: %d rows for %d operations", len(ops), arms.Len())
	}
	for name, level := range ops {
		if level == 0 || level > highest {
			return nil, fmt.Errorf("feature levels: operation %s needs level %d; the highest is %d", name, level, highest)
		}
	}
	for name, level := range fields {
		d, err := protoregistry.GlobalFiles.FindDescriptorByName(name)
		if err != nil {
			return nil, fmt.Errorf("feature levels: field %s: %w", name, err)
		}
		switch d.(type) {
		case protoreflect.FieldDescriptor, protoreflect.EnumValueDescriptor:
		default:
			return nil, fmt.Errorf("feature levels: %s is not a field, nor a value of one", name)
		}
		if level == 0 || level > highest {
			return nil, fmt.Errorf("feature levels: field %s needs level %d; the highest is %d", name, level, highest)
		}
	}
	l.lead((&logv1.Command{}).ProtoReflect().Descriptor())
	l.commandLayout = sync.OnceValue(l.buildCommandLayout)
	return l, nil
}

// lead fills in leading for the messages reachable from one. A message may contain itself, so it is repeated until nothing is added.
func (l *Ladder) lead(root protoreflect.MessageDescriptor) {
	var all []protoreflect.MessageDescriptor
	seen := make(map[protoreflect.FullName]bool)
	var collect func(d protoreflect.MessageDescriptor)
	collect = func(d protoreflect.MessageDescriptor) {
		if seen[d.FullName()] {
			return
		}
		seen[d.FullName()] = true
		all = append(all, d)
		for i := range d.Fields().Len() {
			if m := d.Fields().Get(i).Message(); m != nil {
				collect(m)
			}
		}
	}
	collect(root)
	l.leading = make(map[protoreflect.FullName][]protoreflect.FieldDescriptor)
	for added := true; added; {
		added = false
		for _, d := range all {
			var leads []protoreflect.FieldDescriptor
			for i := range d.Fields().Len() {
				f := d.Fields().Get(i)
				if l.leadsToRow(f) {
					leads = append(leads, f)
				}
			}
			if len(leads) > len(l.leading[d.FullName()]) {
				l.leading[d.FullName()], added = leads, true
			}
		}
	}
}

// leadsToRow reports whether a field has a row, or can hold an enum value or a field that has one.
func (l *Ladder) leadsToRow(f protoreflect.FieldDescriptor) bool {
	if l.fields[f.FullName()] > 0 {
		return true
	}
	if f.Message() != nil {
		return len(l.leading[f.Message().FullName()]) > 0
	}
	if f.Enum() == nil {
		return false
	}
	values := f.Enum().Values()
	for i := range values.Len() {
		if l.fields[values.Get(i).FullName()] > 0 {
			return true
		}
	}
	return false
}

// Max returns the highest level of the ladder.
func (l *Ladder) Max() uint32 { return l.max }

// OfField returns the level that introduced a field; 0 if it came with its message.
func (l *Ladder) OfField(field protoreflect.FieldDescriptor) uint32 {
	return l.fields[field.FullName()]
}

// Of returns the level that a command needs: the highest of its operation and of every field that is set in it. It returns 0
// for a command without operation.
func (l *Ladder) Of(cmd *logv1.Command) uint32 {
	m := cmd.ProtoReflect()
	arm := m.WhichOneof(m.Descriptor().Oneofs().ByName("op"))
	if arm == nil {
		return 0
	}
	level := l.ops[arm.Number()]
	if len(l.fields) > 0 {
		level = max(level, l.highest(m))
	}
	return level
}

// highest looks at the set fields that have a row or lead to one.
func (l *Ladder) highest(m protoreflect.Message) uint32 {
	var level uint32
	for _, field := range l.leading[m.Descriptor().FullName()] {
		if !m.Has(field) {
			continue
		}
		level = max(level, l.fields[field.FullName()])
		if !field.IsList() {
			level = max(level, l.ofValue(field, m.Get(field)))
			continue
		}
		list := m.Get(field).List()
		for i := range list.Len() {
			level = max(level, l.ofValue(field, list.Get(i)))
		}
	}
	return level
}

// ofValue returns the level that one value of a field needs; 0 if it needs none beyond the field's.
func (l *Ladder) ofValue(field protoreflect.FieldDescriptor, value protoreflect.Value) uint32 {
	if field.Message() != nil {
		return l.highest(value.Message())
	}
	if field.Enum() == nil {
		return 0
	}
	if known := field.Enum().Values().ByNumber(value.Enum()); known != nil {
		return l.fields[known.FullName()]
	}
	return 0
}
