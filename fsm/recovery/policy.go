package recovery

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/fsm/internal/firsterrors"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

const (
	hardware   = apiv1.FailureClass_FAILURE_CLASS_HARDWARE
	preemption = apiv1.FailureClass_FAILURE_CLASS_PREEMPTION
	userCode   = apiv1.FailureClass_FAILURE_CLASS_USER_CODE
	memory     = apiv1.FailureClass_FAILURE_CLASS_OUT_OF_MEMORY
	timeLimit  = apiv1.FailureClass_FAILURE_CLASS_TIME_LIMIT
	hang       = apiv1.FailureClass_FAILURE_CLASS_HANG
	// controlPlane has no rules of its own.
	controlPlane = apiv1.FailureClass_FAILURE_CLASS_CONTROL_PLANE

	// maxTries bounds numbers of restarts: more would not be watched by anybody.
	maxTries = 10_000
	// maxSpares bounds the spare nodes of a job.
	maxSpares = 1000
	// maxDirectories bounds the directories of a job in which checkpoints are looked for, as the protocol says.
	maxDirectories = 8
	// maxKeep bounds the checkpoints that retention keeps: a ledger must have room for them and for the next ones.
	maxKeep = 64
	// maxResumeArgs and maxResumeBytes bound the arguments that are added when a job resumes.
	maxResumeArgs, maxResumeBytes = 64, 16 << 10
	// maxPathBytes is Linux's PATH_MAX.
	maxPathBytes = 4096
	// minScanS and maxScanS bound the seconds between looks for checkpoints: each lists directories of a shared file system.
	minScanS, maxScanS = 5, 86_400
	// minHangS and maxHangS bound the silence after which a job hangs, in seconds. A training step takes seconds.
	minHangS, maxHangS = 10, 7 * 86_400
	// minSilenceS gives the nodes time to measure twice whether a silent job works.
	minSilenceS = 30
	// maxLocalDirMB is 1 PiB, far above any node, and keeps sums of bytes from overflowing.
	maxLocalDirMB = 1 << 30
	// MaxFaults bounds the faults that are remembered of a node, as the protocol says.
	MaxFaults = 16
)

func refuse(reason, subject, sentence string, args ...any) *apiv1.ErrorDetail {
	return &apiv1.ErrorDetail{Reason: reason, Subject: subject, Sentence: fmt.Sprintf(sentence, args...)}
}

// CheckSpec says what is wrong with how a job recovers and with its checkpoints, or returns nil.
func CheckSpec(spec *apiv1.JobSpec) *apiv1.ErrorDetail {
	bad := func(field, sentence string, args ...any) *apiv1.ErrorDetail {
		return refuse("RECOVERY_INVALID", field, sentence, args...)
	}
	r := spec.GetRecovery()
	if wrong := checkRules(r.GetRules()); wrong != "" {
		return bad("recovery.rules", "%s", wrong)
	}
	if wrong := checkExitRules(spec); wrong != "" {
		return bad("recovery.exit_rules", "%s", wrong)
	}
	if err := policy.Check(r.GetPolicy().GetRules(), r.GetPolicy().GetLimits()); err != nil {
		return bad("recovery.policy", "%v", err)
	}
	var errorRules []*apiv1.ErrorRule
	for _, own := range r.GetErrorRules() {
		errorRules = append(errorRules, &apiv1.ErrorRule{Name: own.Name, Contains: own.Contains, Kind: own.Kind})
	}
	if wrong := firsterrors.CheckRules(errorRules); wrong != "" {
		return bad("recovery.error_rules", "%s", wrong)
	}
	restarts := func(r *apiv1.RecoveryRule) bool {
		return r.Action != apiv1.RecoveryAction_RECOVERY_ACTION_UNSPECIFIED && r.Action != apiv1.RecoveryAction_RECOVERY_ACTION_FAIL
	}
	allocation := spec.GetKind() == apiv1.JobKind_JOB_KIND_ALLOCATION
	switch {
	case allocation && (policy.Applies(spec) || slices.ContainsFunc(r.GetRules(), restarts)):
		return bad("recovery.rules", "an interactive allocation has no program to restart; submit a batch job to have it recover")
	case r.GetStalledTries() > maxTries:
		return bad("recovery.stalled_tries", "%d restarts without progress are allowed; at most %d are possible", r.GetStalledTries(), maxTries)
	case r.GetSpares() > 0 && r.GetSparePercent() > 0:
		return bad("recovery.spares", "spare nodes are asked for as a number and in percent; one excludes the other")
	case r.GetSpares() > maxSpares || r.GetSparePercent() > 100:
		return bad("recovery.spares", "at most %d spare nodes or 100 percent are possible", maxSpares)
	}
	if h := r.GetHang(); h != nil {
		if h.TimeoutS != 0 && (h.TimeoutS < minHangS || h.TimeoutS > maxHangS) {
			return bad("recovery.hang", "the hang timeout must be %d to %d s, not %d; 0 derives it from the job's progress interval", minHangS, maxHangS, h.TimeoutS)
		}
		if h.LeastTimeoutS > maxHangS {
			return bad("recovery.hang", "the least timeout is %d s; at most %d are possible", h.LeastTimeoutS, maxHangS)
		}
		for _, pattern := range []string{h.ProgressPattern, h.FailurePattern} {
			if len(pattern) > maxPatternBytes {
				return bad("recovery.hang", "a pattern has %d bytes; at most %d are possible", len(pattern), maxPatternBytes)
			}
			if _, err := regexp.Compile(pattern); err != nil {
				return bad("recovery.hang", "a pattern is no regular expression in RE2's syntax: %v", err)
			}
		}
		if h.File != "" {
			if wrong := checkPath(h.File); wrong != "" {
				return bad("recovery.hang", "the file whose changes are progress %s", wrong)
			}
		}
	}
	if refusal := checkRoles(spec); refusal != nil {
		return refusal
	}
	if wrong := checkElastic(spec); wrong != "" {
		return bad("recovery.elastic", "an elastic job %s", wrong)
	}
	if wrong := checkGroups(spec); wrong != "" {
		return bad("recovery.group_size", "a job with replica groups %s", wrong)
	}
	return checkCheckpoint(spec.GetCheckpoint(), allocation)
}

// maxPatternBytes bounds the cost of matching each line of a job's output.
const maxPatternBytes = 1024

// checkElastic says why a job cannot change its size; "" if it can, or does not ask to.
func checkElastic(spec *apiv1.JobSpec) string {
	r := spec.GetResources()
	switch {
	case spec.GetRecovery().GetElastic() == nil:
		return ""
	case !spec.Requeue || spec.Kind == apiv1.JobKind_JOB_KIND_ALLOCATION:
		return "changes its size by restarting: submit a batch job with --requeue"
	case len(r.GetComponents()) > 0:
		return "cannot be heterogeneous: submit one component"
	case r.GetNodesMin() == 0 || r.GetNodesMax() == 0:
		return "needs a range of sizes, for example --nodes=2-8"
	case r.GetNtasks() > 0 || r.GetGpusTotal() > 0:
		return "has no fixed number of tasks or GPUs: use --ntasks-per-node and --gpus-per-node instead of --ntasks and --gpus"
	case r.GetSegment() > 0 || r.GetContiguous() || len(r.GetNodeList()) > 0 || strings.Contains(r.GetConstraint(), "*"):
		return "must be able to do without any of its nodes: omit --segment, --contiguous, --nodelist and counts in --constraint"
	}
	return ""
}

// checkRules says what is wrong with a list of rules; "" if nothing.
func checkRules(rules []*apiv1.RecoveryRule) string {
	seen := make(map[apiv1.FailureClass]bool)
	for _, r := range rules {
		switch {
		case !slices.Contains([]apiv1.FailureClass{hardware, preemption, userCode, memory, timeLimit, hang}, r.Failure):
			return "there can be rules for hardware, preemption, user code, out of memory, time limit and hang; the other classes have their own"
		case seen[r.Failure]:
			return fmt.Sprintf("there are two rules for %s", names[r.Failure])
		case r.Tries > maxTries:
			return fmt.Sprintf("%d restarts because of %s are allowed; at most %d are possible, and 0 means no bound", r.Tries, names[r.Failure], maxTries)
		case r.Tries > 0 && r.Failure == preemption:
			return "a job is not charged with preemptions: their number cannot be bounded"
		}
		seen[r.Failure] = true
	}
	return ""
}

// checkPath says what is wrong with the absolute path of something; "" if nothing.
func checkPath(path string) string {
	switch {
	case !strings.HasPrefix(path, "/"):
		return fmt.Sprintf("is %q, which is not an absolute path", path)
	case len(path) > maxPathBytes:
		return fmt.Sprintf("has a path of %d bytes; at most %d are possible", len(path), maxPathBytes)
	case strings.ContainsRune(path, 0):
		return "has a path with a zero byte"
	default:
		return ""
	}
}

func checkCheckpoint(o *apiv1.CheckpointOptions, allocation bool) *apiv1.ErrorDetail {
	bad := func(field, sentence string, args ...any) *apiv1.ErrorDetail {
		return refuse("CHECKPOINT_INVALID", "checkpoint."+field, sentence, args...)
	}
	if len(o.GetDirectories()) > maxDirectories {
		return bad("directories", "checkpoints are looked for in at most %d directories, not %d", maxDirectories, len(o.Directories))
	}
	for _, d := range o.GetDirectories() {
		if wrong := checkPath(d); wrong != "" {
			return bad("directories", "a directory of checkpoints %s", wrong)
		}
	}
	if err := checkLayout(o); err != nil {
		return bad("layout", "%v", err)
	}
	size := 0
	for _, a := range o.GetResumeArgs() {
		size += len(a) + 1
	}
	switch s := o.GetScanIntervalS(); {
	case s != 0 && (s < minScanS || s > maxScanS):
		return bad("scan_interval_s", "checkpoints are looked for every %d to %d s, not every %d", minScanS, maxScanS, s)
	case o.GetLocalDirMb() > maxLocalDirMB:
		return bad("local_dir_mb", "a local directory can have at most %d MiB, not %d", maxLocalDirMB, o.GetLocalDirMb())
	case o.GetKeep() > maxKeep:
		return bad("keep", "at most %d checkpoints can be kept, not %d; 0 keeps all", maxKeep, o.GetKeep())
	case len(o.GetResumeArgs()) > maxResumeArgs || size > maxResumeBytes:
		return bad("resume_args", "%s", cmp.Or(
			txn.DescribeExcess("there are %d resume arguments", len(o.GetResumeArgs()), maxResumeArgs),
			txn.DescribeExcess("the resume arguments have %d bytes", size, maxResumeBytes),
		))
	case len(o.GetResumeArgs()) > 0 && allocation:
		return bad("resume_args", "an interactive allocation has no program to which arguments could be added")
	default:
		return nil
	}
}

// CheckSettings says what is wrong with the cluster's settings of recovery, or returns nil. Every 0 must be replaced by its default.
func CheckSettings(full *apiv1.Settings) *apiv1.ErrorDetail {
	bad := func(field, sentence string, args ...any) *apiv1.ErrorDetail {
		return refuse("CONFIGURATION_INVALID", "settings."+field, sentence, args...)
	}
	for _, b := range []struct {
		name               string
		value, least, most uint32
	}{
		{"keep_nodes_s", full.KeepNodesS, 1, 86_400},
		{"outage_retry_s", full.OutageRetryS, 0, 7 * 86_400},
		{"outage_keep_nodes_s", full.OutageKeepNodesS, 0, 86_400},
		{"hang_still_s", cmp.Or(full.HangStillS, minSilenceS), minSilenceS, maxHangS},
		{"hang_working_s", cmp.Or(full.HangWorkingS, minSilenceS), minSilenceS, maxHangS},
		{"recovery_grace_s", full.RecoveryGraceS, 1, 3_600},
		{"stalled_tries", full.StalledTries, 1, maxTries},
		{"progress_after_s", full.ProgressAfterS, 1, 7 * 86_400},
		{"checkpoint_scan_s", full.CheckpointScanS, minScanS, maxScanS},
		{"power_fence_timeout_s", full.PowerFenceTimeoutS, 1, 3_600},
		{"node_fail_after_s", full.NodeFailAfterS, 0, 86_400},
		{"lemon_faults", full.LemonFaults, 1, MaxFaults},
	} {
		if b.value < b.least || b.value > b.most {
			return bad(b.name, "%s is %d; %d to %d are possible", b.name, b.value, b.least, b.most)
		}
	}
	if wrong := checkRules(full.Recovery); wrong != "" {
		return bad("recovery", "%s", wrong)
	}
	if wrong := firsterrors.CheckRules(full.ErrorRules); wrong != "" {
		return bad("error_rules", "%s", wrong)
	}
	if err := policy.Check(full.Responses, nil); err != nil {
		return bad("responses", "%v", err)
	}
	if wrong := checkExitCodes(full.RequeueExit); wrong != "" {
		return bad("requeue_exit", "requeue_exit %s", wrong)
	}
	if wrong := checkExitCodes(full.RequeueExitHold); wrong != "" {
		return bad("requeue_exit_hold", "requeue_exit_hold %s", wrong)
	}
	if full.PowerFence != "" {
		if wrong := checkPath(full.PowerFence); wrong != "" {
			return bad("power_fence", "power_fence %s", wrong)
		}
	}
	return nil
}
