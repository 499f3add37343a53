package records

import apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"

// Short names for values of AttemptState.
const (
	AttemptPreparing = apiv1.AttemptState_ATTEMPT_STATE_PREPARING
	AttemptRunning   = apiv1.AttemptState_ATTEMPT_STATE_RUNNING
	AttemptEnding    = apiv1.AttemptState_ATTEMPT_STATE_ENDING
	AttemptEnded     = apiv1.AttemptState_ATTEMPT_STATE_ENDED
)

// Short names for values of ConditionSeverity.
const (
	ConditionFailed = apiv1.ConditionSeverity_CONDITION_SEVERITY_FAILED
)

// Short names for values of DrainCause.
const (
	SiteScriptCause = apiv1.DrainCause_DRAIN_CAUSE_SITE_SCRIPT
)

// Short names for values of FailureClass.
const (
	ClassTimeLimit  = apiv1.FailureClass_FAILURE_CLASS_TIME_LIMIT
	ClassHardware   = apiv1.FailureClass_FAILURE_CLASS_HARDWARE
	ClassLaunch     = apiv1.FailureClass_FAILURE_CLASS_LAUNCH
	ClassPreemption = apiv1.FailureClass_FAILURE_CLASS_PREEMPTION
	ClassRequeued   = apiv1.FailureClass_FAILURE_CLASS_REQUEUED
	ClassUserCode   = apiv1.FailureClass_FAILURE_CLASS_USER_CODE
	ClassHang       = apiv1.FailureClass_FAILURE_CLASS_HANG
	// ClassControlPlane has the consequences of ClassHardware for the job, and none for its budgets or the node.
	ClassControlPlane = apiv1.FailureClass_FAILURE_CLASS_CONTROL_PLANE
)

// Short names for values of InfrastructureFaultKind.
const (
	FaultNotPrepared  = apiv1.InfrastructureFaultKind_INFRASTRUCTURE_FAULT_KIND_NOT_PREPARED
	FaultNoController = apiv1.InfrastructureFaultKind_INFRASTRUCTURE_FAULT_KIND_NO_CONTROLLER
)

// Short names for values of Intervention.
const (
	InterventionStoppedGroups = apiv1.Intervention_KIND_STOPPED_GROUPS
	InterventionFailingStarts = apiv1.Intervention_KIND_FAILING_STARTS
	InterventionNoProgress    = apiv1.Intervention_KIND_NO_PROGRESS
)

// Short names for values of JobState.
const (
	JobDeadline    = apiv1.JobState_JOB_STATE_DEADLINE
	JobPending     = apiv1.JobState_JOB_STATE_PENDING
	JobConfiguring = apiv1.JobState_JOB_STATE_CONFIGURING
	JobRunning     = apiv1.JobState_JOB_STATE_RUNNING
	JobCompleted   = apiv1.JobState_JOB_STATE_COMPLETED
	JobCancelled   = apiv1.JobState_JOB_STATE_CANCELLED
)

// Short names for values of NodeChange.
const (
	CauseReported = apiv1.NodeChange_CAUSE_REPORTED
	CauseFailed   = apiv1.NodeChange_CAUSE_FAILED
)

// Short names for values of NodeState.
const (
	NodeUp   = apiv1.NodeState_NODE_STATE_UP
	NodeDown = apiv1.NodeState_NODE_STATE_DOWN
)

// Short names for values of NoticeCause.
const (
	NoticeResize     = apiv1.NoticeCause_NOTICE_CAUSE_RESIZE
	NoticeDrain      = apiv1.NoticeCause_NOTICE_CAUSE_DRAIN
	NoticePreemption = apiv1.NoticeCause_NOTICE_CAUSE_PREEMPTION
	NoticeRestart    = apiv1.NoticeCause_NOTICE_CAUSE_RESTART
)

// Short names for values of PowerCause.
const (
	CauseOperator = apiv1.PowerCause_POWER_CAUSE_OPERATOR
)

// Short names for values of PrincipalKind.
const (
	UserKind   = apiv1.PrincipalKind_PRINCIPAL_KIND_USER
	NodeKind   = apiv1.PrincipalKind_PRINCIPAL_KIND_NODE
	MemberKind = apiv1.PrincipalKind_PRINCIPAL_KIND_MEMBER
)

// Short names for values of RecoveryAction.
const (
	ActionHold    = apiv1.RecoveryAction_RECOVERY_ACTION_HOLD
	ActionFail    = apiv1.RecoveryAction_RECOVERY_ACTION_FAIL
	ActionRequeue = apiv1.RecoveryAction_RECOVERY_ACTION_REQUEUE
	ActionFront   = apiv1.RecoveryAction_RECOVERY_ACTION_REQUEUE_FRONT
	ActionInPlace = apiv1.RecoveryAction_RECOVERY_ACTION_IN_PLACE
)

// Short names for values of RestoreHold.
const (
	HoldStarted = apiv1.RestoreHold_RESTORE_HOLD_STARTED
)

// Short names for values of StepState.
const (
	StepNodeFail = apiv1.StepState_STEP_STATE_NODE_FAIL
)

// Short names for values of WaitReason.
const (
	ReasonDepends = apiv1.WaitReason_WAIT_REASON_DEPENDENCY
	ReasonNever   = apiv1.WaitReason_WAIT_REASON_DEPENDENCY_NEVER_SATISFIED
)
