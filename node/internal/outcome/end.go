package outcome

import (
	"cmp"
	"slices"
	"syscall"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/node/internal/timing"
	"github.com/muster-hpc/muster/node/run"
	"github.com/muster-hpc/muster/node/workorder"
	"github.com/muster-hpc/muster/ops/host/clustertime"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"
)

// End is a step that is over.
type End struct {
	// Order is that of the step's record, and Dir the step's directory, if it has one.
	Order *nodev1.DesiredAttempt
	Dir   string
	Final *supervisorv1.StepState
	// Failure is what FindFailure has found; nil if nothing.
	Failure *nodev1.StepFailure
	// IsUnprepared is set if the step could not be prepared.
	IsUnprepared bool
}

// Report is the report of the end. wanted is what the controllers want of the step. One that was not prepared is a failed prepare, unless it was prepared
// once and has been started since: then its tasks have ended without having been executed.
func (e End) Report(wanted nodev1.WorkState) *logv1.TaskReport {
	report := &logv1.TaskReport{JobId: e.Order.GetJob().GetId(), Fence: e.Order.GetFence()}
	message := e.Final.GetSentence()
	if message == "" && e.Failure != nil {
		message = e.Failure.GetSentence()
	}
	if e.IsUnprepared && wanted != nodev1.WorkState_WORK_STATE_RUNNING {
		report.Event = &logv1.TaskReport_PrepareFailed{PrepareFailed: &logv1.PrepareFailed{
			StepId: proto.Uint32(workorder.StepID(e.Order)), Sentence: Clip(message), UsersFault: e.Final.GetUsersFault(),
		}}
		return report
	}
	report.Event = &logv1.TaskReport_StepEnded{StepEnded: &logv1.StepEnded{
		StepId: workorder.StepID(e.Order), Exits: e.Exits(), TimeLimit: e.Final.GetTimeLimit(), Deadline: e.Final.GetDeadline(),
		Sentence: Clip(message), ElapsedMs: elapsedMS(e.Final), ExecTime: e.execTime(), Usage: usageOf(e.Final),
		GraceSignalled: WasGraceSignalled(e.Final),
	}}
	return report
}

// Exits folds the ends of the node's tasks into ranges. Tasks without one were never executed.
func (e End) Exits() []*apiv1.TaskExit {
	byRank := make(map[uint32]*apiv1.TaskExit)
	for _, task := range e.Final.GetTasks() {
		if task.GetExit() != nil {
			byRank[task.GetRank()] = task.GetExit()
		}
	}
	missing := &apiv1.TaskExit{Signal: uint32(syscall.SIGTERM), EndedBySupervisor: true}
	if e.IsUnprepared {
		missing = &apiv1.TaskExit{Code: 1, EndedBySupervisor: true, LaunchError: e.Final.GetSentence()}
	}
	return foldExits(e.Order.GetSteps()[0].GetRanks(), byRank, missing)
}

// foldExits covers exactly the given ranks with ranges of tasks that ended alike.
func foldExits(ranks []uint32, byRank map[uint32]*apiv1.TaskExit, missing *apiv1.TaskExit) []*apiv1.TaskExit {
	ranks = slices.Sorted(slices.Values(ranks))
	var exits []*apiv1.TaskExit
	for _, rank := range ranks {
		exit := cmp.Or(byRank[rank], missing)
		exit = proto.Clone(exit).(*apiv1.TaskExit)
		exit.FirstRank, exit.Count, exit.LaunchError = rank, 1, Clip(exit.GetLaunchError())
		if n := len(exits); n > 0 && exits[n-1].GetFirstRank()+exits[n-1].GetCount() == rank {
			exit.FirstRank, exit.Count = exits[n-1].GetFirstRank(), exits[n-1].GetCount()
			if proto.Equal(exit, exits[n-1]) {
				exits[n-1].Count++
				continue
			}
			exit.FirstRank, exit.Count = rank, 1
		}
		exits = append(exits, exit)
	}
	return exits
}

// elapsedMS is how long a step ran here, in milliseconds, rounded up so that a step that ran is never said not to have; 0 if that was not
// measured.
func elapsedMS(final *supervisorv1.StepState) uint64 {
	start, end := final.GetStartBootNs(), final.GetEndBootNs()
	if start == 0 || end <= start {
		return 0
	}
	return (uint64(end-start) + uint64(time.Millisecond) - 1) / uint64(time.Millisecond)
}

// execTime is when a step's tasks were executed, by the cluster's time; nil if they were not. Supervisors of version 1 tell only when that
// was noted on disk, just before.
func (e End) execTime() *timestamppb.Timestamp {
	if ns := e.Final.GetStartUnixNs(); ns != 0 {
		return timestamppb.New(time.Unix(0, ns).Add(clustertime.Offset()))
	}
	if e.Final.GetStartBootNs() == 0 || e.Dir == "" {
		return nil
	}
	started, err := run.ReadStarted(e.Dir)
	if err != nil || started.BootID == "" { // torn by a crash of the machine
		return nil
	}
	return timestamppb.New(started.Time.Add(clustertime.Offset()))
}

// usageOf sums up what the tasks of a step used here; nil if nobody counted.
func usageOf(final *supervisorv1.StepState) *apiv1.StepUsage {
	var sum *apiv1.StepUsage
	for _, task := range final.GetTasks() {
		u := task.GetUsage()
		if u == nil {
			continue
		}
		if sum == nil {
			sum = new(apiv1.StepUsage)
		}
		resident := (u.GetMaxRssBytes() + 1023) / 1024
		resident = cmp.Or(resident, (u.GetPeakBytes()+1023)/1024)
		if sum.Tasks == 0 || resident > sum.MaxRssKb {
			sum.MaxRssKb, sum.MaxRssRank = resident, task.GetRank()
		}
		sum.Tasks++
		sum.UserMs += u.GetUserNs() / uint64(time.Millisecond)
		sum.SystemMs += u.GetSystemNs() / uint64(time.Millisecond)
		sum.TotalRssKb += resident
	}
	return sum
}

// WasGraceSignalled reports whether a step's tasks got the SIGTERM of a grace period.
func WasGraceSignalled(state *supervisorv1.StepState) bool {
	return state.GetGraceSignalled() || slices.ContainsFunc(state.GetWarned(), func(number uint32) bool { return number > timing.NoticeWarning })
}
