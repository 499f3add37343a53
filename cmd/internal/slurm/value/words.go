package value

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"syscall"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/suspension"
)

// State is how a job's state is written.
type State struct {
	// Code is squeue's short form ("PD").
	Code string
	// Word is the long form ("PENDING").
	Word string
}

var states = map[apiv1.JobState]State{
	apiv1.JobState_JOB_STATE_PENDING:       {"PD", "PENDING"},
	apiv1.JobState_JOB_STATE_CONFIGURING:   {"CF", "CONFIGURING"},
	apiv1.JobState_JOB_STATE_RUNNING:       {"R", "RUNNING"},
	apiv1.JobState_JOB_STATE_COMPLETED:     {"CD", "COMPLETED"},
	apiv1.JobState_JOB_STATE_FAILED:        {"F", "FAILED"},
	apiv1.JobState_JOB_STATE_CANCELLED:     {"CA", "CANCELLED"},
	apiv1.JobState_JOB_STATE_TIMEOUT:       {"TO", "TIMEOUT"},
	apiv1.JobState_JOB_STATE_NODE_FAIL:     {"NF", "NODE_FAIL"},
	apiv1.JobState_JOB_STATE_OUT_OF_MEMORY: {"OOM", "OUT_OF_MEMORY"},
	apiv1.JobState_JOB_STATE_DEADLINE:      {"DL", "DEADLINE"},
	apiv1.JobState_JOB_STATE_PREEMPTED:     {"PR", "PREEMPTED"},
	apiv1.JobState_JOB_STATE_BOOT_FAIL:     {"BF", "BOOT_FAIL"},
}

// Completing is the state of a job whose tasks are being ended.
var Completing = State{"CG", "COMPLETING"}

// Suspended is the state of a job whose tasks are stopped.
var Suspended = State{"S", "SUSPENDED"}

// SpecialExit is the state of a job that was requeued and held with State=SpecialExit.
var SpecialExit = State{"SE", "SPECIAL_EXIT"}

// unusedStates are states of Slurm that no job of Muster is ever in; filters accept them and select nothing.
var unusedStates = map[string]bool{
	"ST": true, "STOPPED": true, "SI": true, "SIGNALING": true,
	"SO": true, "STAGE_OUT": true, "RS": true, "RESIZING": true, "RQ": true, "REQUEUED": true,
	"RF": true, "REQUEUE_FED": true, "RH": true, "REQUEUE_HOLD": true, "RD": true, "RESV_DEL_HOLD": true,
	"RV": true, "REVOKED": true,
}

// BaseState returns the state without what Slurm adds as a flag: a job that is CONFIGURING runs, and one that was cancelled has ended.
func BaseState(status *apiv1.JobStatus) apiv1.JobState {
	switch {
	case status.GetCompleting() && status.GetEndingState() != apiv1.JobState_JOB_STATE_UNSPECIFIED:
		return status.GetEndingState()
	case status.GetState() == apiv1.JobState_JOB_STATE_CONFIGURING:
		return apiv1.JobState_JOB_STATE_RUNNING
	}
	return status.GetState()
}

// StateOf returns how a job's state is written now.
func StateOf(status *apiv1.JobStatus) State {
	if status.GetCompleting() {
		return Completing
	}
	if suspension.Holds(status.GetSuspension()) {
		return Suspended
	}
	if status.GetSpecialExit() {
		return SpecialExit
	}
	return states[status.GetState()]
}

// Ended tells whether a job has ended for good.
func Ended(state apiv1.JobState) bool {
	switch state {
	case apiv1.JobState_JOB_STATE_UNSPECIFIED, apiv1.JobState_JOB_STATE_PENDING, apiv1.JobState_JOB_STATE_CONFIGURING,
		apiv1.JobState_JOB_STATE_RUNNING:
		return false
	}
	return true
}

// StateFilter is a parsed list of states.
type StateFilter struct {
	// All selects every job.
	All bool
	// States selects jobs in these states.
	States map[apiv1.JobState]bool
	// Completing selects jobs that are completing, Suspended those that are suspended.
	Completing, Suspended bool
	// SpecialExit selects the jobs in that state.
	SpecialExit bool
	// Requeued selects the accounting records of attempts that a user or operator requeued.
	Requeued bool
}

// Match tells whether a job is selected.
func (f StateFilter) Match(status *apiv1.JobStatus) bool {
	if f.All {
		return true
	}
	if status.GetCompleting() {
		return f.Completing
	}
	if suspension.Holds(status.GetSuspension()) {
		return f.Suspended
	}
	return f.States[status.GetState()] || f.SpecialExit && status.GetSpecialExit()
}

// ParseStates reads a list such as "PD,RUNNING" or "all", in any case.
func ParseStates(list string) (StateFilter, error) {
	f := StateFilter{States: map[apiv1.JobState]bool{}}
	for given := range strings.SplitSeq(list, ",") {
		word := strings.ToUpper(strings.TrimSpace(given))
		if word == "ALL" {
			f.All = true
			continue
		}
		if word == Completing.Code || word == Completing.Word {
			f.Completing = true
			continue
		}
		if word == Suspended.Code || word == Suspended.Word {
			f.Suspended = true
			continue
		}
		if word == SpecialExit.Code || word == SpecialExit.Word {
			f.SpecialExit = true
			continue
		}
		f.Requeued = f.Requeued || word == "RQ" || word == "REQUEUED"
		found := unusedStates[word]
		for state, text := range states {
			if word == text.Code || word == text.Word {
				f.States[state], found = true, true
			}
		}
		if !found {
			return f, fmt.Errorf("Invalid job state specified: %s", given)
		}
	}
	return f, nil
}

// StateWords lists the long forms of all states that Muster has, for messages.
func StateWords() string {
	var words []string
	for _, state := range []apiv1.JobState{1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12} {
		words = append(words, states[state].Word)
	}
	return strings.Join(append(words, Suspended.Word, Completing.Word), ",")
}

var reasons = map[apiv1.WaitReason]string{
	apiv1.WaitReason_WAIT_REASON_UNSPECIFIED:          "None",
	apiv1.WaitReason_WAIT_REASON_RESOURCES:            "Resources",
	apiv1.WaitReason_WAIT_REASON_PRIORITY:             "Priority",
	apiv1.WaitReason_WAIT_REASON_JOB_HELD_USER:        "JobHeldUser",
	apiv1.WaitReason_WAIT_REASON_JOB_HELD_ADMIN:       "JobHeldAdmin",
	apiv1.WaitReason_WAIT_REASON_BEGIN_TIME:           "BeginTime",
	apiv1.WaitReason_WAIT_REASON_REQ_NODE_NOT_AVAIL:   "ReqNodeNotAvail",
	apiv1.WaitReason_WAIT_REASON_PARTITION_DOWN:       "PartitionDown",
	apiv1.WaitReason_WAIT_REASON_PARTITION_NODE_LIMIT: "PartitionNodeLimit",
	apiv1.WaitReason_WAIT_REASON_PARTITION_TIME_LIMIT: "PartitionTimeLimit",
	apiv1.WaitReason_WAIT_REASON_LAUNCH_BACKOFF:       "BeginTime",
	apiv1.WaitReason_WAIT_REASON_CLEANING:             "Cleaning",
	apiv1.WaitReason_WAIT_REASON_NON_ZERO_EXIT_CODE:   "NonZeroExitCode",
	apiv1.WaitReason_WAIT_REASON_TIME_LIMIT:           "TimeLimit",
	apiv1.WaitReason_WAIT_REASON_NODE_DOWN:            "NodeDown",
	apiv1.WaitReason_WAIT_REASON_JOB_LAUNCH_FAILURE:   "JobLaunchFailure",
	apiv1.WaitReason_WAIT_REASON_OUT_OF_MEMORY:        "OutOfMemory",
	apiv1.WaitReason_WAIT_REASON_RAISED_SIGNAL:        "RaisedSignal",
	apiv1.WaitReason_WAIT_REASON_DEPENDENCY:           "Dependency",
	apiv1.WaitReason_WAIT_REASON_BAD_CONSTRAINTS:      "BadConstraints",

	apiv1.WaitReason_WAIT_REASON_DEPENDENCY_NEVER_SATISFIED: "DependencyNeverSatisfied",
	apiv1.WaitReason_WAIT_REASON_LICENSES:                   "Licenses",
	apiv1.WaitReason_WAIT_REASON_RESERVATION:                "Reservation",
	apiv1.WaitReason_WAIT_REASON_RESERVATION_DELETED:        "ReservationDeleted",
	apiv1.WaitReason_WAIT_REASON_JOB_ARRAY_TASK_LIMIT:       "JobArrayTaskLimit",
	apiv1.WaitReason_WAIT_REASON_ASSOCIATION_LIMIT:          "AssociationResourceLimit",
	apiv1.WaitReason_WAIT_REASON_QOS_LIMIT:                  "QOSResourceLimit",
	apiv1.WaitReason_WAIT_REASON_DEADLINE:                   "DeadLine",
	apiv1.WaitReason_WAIT_REASON_RESTORE:                    "Restore",
	apiv1.WaitReason_WAIT_REASON_JOB_HELD_RESTORE:           "JobHeldRestore",
	apiv1.WaitReason_WAIT_REASON_JOB_HELD_RECOVERY:          "JobHeldRecovery",
	apiv1.WaitReason_WAIT_REASON_NODES_STARTING:             "NodesStarting",
	apiv1.WaitReason_WAIT_REASON_POOL_UNAVAILABLE:           "PoolUnavailable",
}

// StorageReason is the reason shown for a job that waits out a storage or name service outage.
const StorageReason = "StorageUnavailable"

// WaitsForStorage reports whether such an outage is why a job waits. The planner sees it as a delay, or as excluded nodes.
func WaitsForStorage(status *apiv1.JobStatus) bool {
	reason := status.GetReason()
	delayed := reason == apiv1.WaitReason_WAIT_REASON_LAUNCH_BACKOFF || reason == apiv1.WaitReason_WAIT_REASON_BAD_CONSTRAINTS
	return delayed && status.GetStorageFailures() > 0
}

// Reason writes why a job waits or ended, as squeue's %r does.
func Reason(status *apiv1.JobStatus) string {
	if status.GetReason() == apiv1.WaitReason_WAIT_REASON_RAISED_SIGNAL && status.GetExitSignal() != 0 {
		return fmt.Sprintf("RaisedSignal:%d(%s)", status.GetExitSignal(), SignalWord(int(status.GetExitSignal())))
	}
	if WaitsForStorage(status) {
		return StorageReason
	}
	if word, ok := reasons[status.GetReason()]; ok {
		return word
	}
	return status.GetReason().String()
}

// SignalWord is the C library's text of a signal with blanks replaced, as Slurm writes it in a reason.
func SignalWord(n int) string {
	text := syscall.Signal(n).String()
	if strings.HasPrefix(text, "signal ") { // It has no name.
		return strconv.Itoa(n)
	}
	return strings.ToUpper(text[:1]) + strings.ReplaceAll(text[1:], " ", "_")
}

// ExitCode writes "CODE:SIGNAL".
func ExitCode(code, signal uint32) string {
	return strconv.FormatUint(uint64(code), 10) + ":" + strconv.FormatUint(uint64(signal), 10)
}

// AccountedExitCode writes a code as sacct does: a shell's 128+n is written as n (a code above 128 loses 128), which
// scontrol does not do.
func AccountedExitCode(code, signal uint32) string {
	if code > 128 && signal == 0 {
		code -= 128
	}
	return ExitCode(code, signal)
}

// Null writes "(null)" for an empty string, as Slurm does.
func Null(s string) string { return cmp.Or(s, "(null)") }

// Size writes MiB with the largest unit that divides it into halves ("64G", "1.50G", "1000M"); 0 is "0".
func Size(mb uint64) string {
	switch {
	case mb == 0:
		return "0"
	case mb%(1<<20) == 0:
		return strconv.FormatUint(mb>>20, 10) + "T"
	case mb%(1<<19) == 0 && mb > 1<<20:
		return strconv.FormatUint(mb>>20, 10) + ".50T"
	case mb%(1<<10) == 0:
		return strconv.FormatUint(mb>>10, 10) + "G"
	case mb%(1<<9) == 0 && mb > 1<<10:
		return strconv.FormatUint(mb>>10, 10) + ".50G"
	}
	return strconv.FormatUint(mb, 10) + "M"
}

// WholeSize writes MiB with the largest unit that leaves a whole number.
func WholeSize(mb uint64) string {
	switch {
	case mb > 0 && mb%(1<<20) == 0:
		return strconv.FormatUint(mb>>20, 10) + "T"
	case mb > 0 && mb%(1<<10) == 0:
		return strconv.FormatUint(mb>>10, 10) + "G"
	}
	return strconv.FormatUint(mb, 10) + "M"
}

// ReadSize returns the MiB of a text that Size wrote.
func ReadSize(text string) (uint64, error) {
	whole, unit, hasHalf := strings.Cut(text, ".50")
	mb, err := MemoryMB(whole + unit)
	if err != nil || !hasHalf {
		return mb, err
	}
	unitMB, err := MemoryMB("1" + unit)
	return mb + unitMB/2, err
}
