package fsm

import apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"

// Short names for the values that many tests use, and copies of private limits and messages.
const (
	attemptEnded              = apiv1.AttemptState_ATTEMPT_STATE_ENDED
	attemptEnding             = apiv1.AttemptState_ATTEMPT_STATE_ENDING
	attemptPreparing          = apiv1.AttemptState_ATTEMPT_STATE_PREPARING
	attemptRunning            = apiv1.AttemptState_ATTEMPT_STATE_RUNNING
	conditionFailed           = apiv1.ConditionSeverity_CONDITION_SEVERITY_FAILED
	classControlPlane         = apiv1.FailureClass_FAILURE_CLASS_CONTROL_PLANE
	classHang                 = apiv1.FailureClass_FAILURE_CLASS_HANG
	classHardware             = apiv1.FailureClass_FAILURE_CLASS_HARDWARE
	classLaunch               = apiv1.FailureClass_FAILURE_CLASS_LAUNCH
	classOutOfMemory          = apiv1.FailureClass_FAILURE_CLASS_OUT_OF_MEMORY
	classPreemption           = apiv1.FailureClass_FAILURE_CLASS_PREEMPTION
	classRequeued             = apiv1.FailureClass_FAILURE_CLASS_REQUEUED
	classTimeLimit            = apiv1.FailureClass_FAILURE_CLASS_TIME_LIMIT
	classUserCode             = apiv1.FailureClass_FAILURE_CLASS_USER_CODE
	faultInputCut             = apiv1.InfrastructureFaultKind_INFRASTRUCTURE_FAULT_KIND_INPUT_CUT
	faultNoController         = apiv1.InfrastructureFaultKind_INFRASTRUCTURE_FAULT_KIND_NO_CONTROLLER
	faultPeerRefused          = apiv1.InfrastructureFaultKind_INFRASTRUCTURE_FAULT_KIND_PEER_REFUSED
	faultPeerSilent           = apiv1.InfrastructureFaultKind_INFRASTRUCTURE_FAULT_KIND_PEER_SILENT
	faultTasksLost            = apiv1.InfrastructureFaultKind_INFRASTRUCTURE_FAULT_KIND_TASKS_LOST
	interventionFailingStarts = apiv1.Intervention_KIND_FAILING_STARTS
	interventionFullStorage   = apiv1.Intervention_KIND_FULL_STORAGE
	jobCancelled              = apiv1.JobState_JOB_STATE_CANCELLED
	jobCompleted              = apiv1.JobState_JOB_STATE_COMPLETED
	jobConfiguring            = apiv1.JobState_JOB_STATE_CONFIGURING
	jobDeadline               = apiv1.JobState_JOB_STATE_DEADLINE
	jobPending                = apiv1.JobState_JOB_STATE_PENDING
	jobRunning                = apiv1.JobState_JOB_STATE_RUNNING
	nodeDown                  = apiv1.NodeState_NODE_STATE_DOWN
	nodeUp                    = apiv1.NodeState_NODE_STATE_UP
	causePreemption           = apiv1.NoticeCause_NOTICE_CAUSE_PREEMPTION
	causeResize               = apiv1.NoticeCause_NOTICE_CAUSE_RESIZE
	causeRestart              = apiv1.NoticeCause_NOTICE_CAUSE_RESTART
	causeEvicted              = apiv1.PowerCause_POWER_CAUSE_EVICTED
	causeIdle                 = apiv1.PowerCause_POWER_CAUSE_IDLE
	causeJob                  = apiv1.PowerCause_POWER_CAUSE_JOB
	causeOperator             = apiv1.PowerCause_POWER_CAUSE_OPERATOR
	causeReplacement          = apiv1.PowerCause_POWER_CAUSE_REPLACEMENT
	memberKind                = apiv1.PrincipalKind_PRINCIPAL_KIND_MEMBER
	nodeKind                  = apiv1.PrincipalKind_PRINCIPAL_KIND_NODE
	userKind                  = apiv1.PrincipalKind_PRINCIPAL_KIND_USER
	rebootIssued              = apiv1.RebootState_REBOOT_STATE_ISSUED
	rebootRequested           = apiv1.RebootState_REBOOT_STATE_REQUESTED
	rebootTimedOut            = apiv1.RebootState_REBOOT_STATE_TIMED_OUT
	actionFail                = apiv1.RecoveryAction_RECOVERY_ACTION_FAIL
	actionHold                = apiv1.RecoveryAction_RECOVERY_ACTION_HOLD
	actionInPlace             = apiv1.RecoveryAction_RECOVERY_ACTION_IN_PLACE
	actionRequeue             = apiv1.RecoveryAction_RECOVERY_ACTION_REQUEUE
	actionFront               = apiv1.RecoveryAction_RECOVERY_ACTION_REQUEUE_FRONT
	holdStarted               = apiv1.RestoreHold_RESTORE_HOLD_STARTED
	holdUnknown               = apiv1.RestoreHold_RESTORE_HOLD_UNKNOWN
	reasonDepends             = apiv1.WaitReason_WAIT_REASON_DEPENDENCY
	reasonNever               = apiv1.WaitReason_WAIT_REASON_DEPENDENCY_NEVER_SATISFIED

	faultWindowS            = 120
	longestFullPauseS       = 1800
	longStorageDelayS       = 300
	maxConditions           = 64
	maxFormerBoots          = 16
	maxJobIDJump            = 1_000_000
	maxMachineRecords       = 1000
	maxRecordedJobs         = 16
	maxSamples              = 32
	maxUnconfirmedShortages = 16
	sameFailureS            = 60
	shortStorageTries       = 20
	warnElementsLost        = "only the running elements of its array are kept; submit the others again"
	warnMayHaveRun          = "it may have been released and run since the restored state; check its output before you release it"
	warnScriptLost          = "it cannot be requeued, because its script or environment is lost; submit it again if it fails"
	warnUnverified          = "it cannot be requeued, because the restored state would refuse it from its first node; " +
		"check it, then run `scontrol update JobId=ID Requeue=1`"
)
