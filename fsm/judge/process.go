package judge

import (
	"cmp"
	"math"
	"slices"

	"github.com/muster-hpc/muster/checkpoint"
	"github.com/muster-hpc/muster/fsm/internal/scripts"
	"github.com/muster-hpc/muster/fsm/ledger"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

const (
	// never is the end of a process that runs.
	never = math.MaxInt64
	// readingPauseNs is how late a node may date a line.
	readingPauseNs = 3e9
	// exitSlackNs is how long after its writer's exit a save may be dated.
	exitSlackNs = 1e8
)

// process is one run of a training: a process that has provably trained, together with its peers on other nodes.
type process struct {
	attempt *apiv1.Attempt
	step    *apiv1.Step
	// record is that of the first node to report it. It is nil if only saves show the process.
	record *apiv1.TrainingProcess
	// srun numbers the srun of a replica group's step; it is 0 for any other step.
	srun int
	// from, lastSign and until are in nanoseconds.
	from, lastSign, until int64
	// exit is nil if it is unknown.
	exit *apiv1.TaskExit
	// first is its first step, and reached its last. They are 0 and nil if it has reported none.
	first   uint64
	reached *apiv1.TrainingEnd
	// directories are those of its saves, the latest last. The ledger keeps only the last save at each path.
	directories []uint64
	saves       []*apiv1.Checkpoint
	// followsFailure is set if an srun has failed, or an error was printed, since the process before it.
	followsFailure bool

	ending ending
	cue    cue
	// stale is how sure it is that the process has built on an unfinished training. keepsStale says that it has gone on from an
	// earlier process that had.
	stale      grade
	keepsStale bool
}

// listProcesses returns those of an attempt by their starts.
func listProcesses(v *state.View, a *apiv1.Attempt) (all []*process) {
	saves := slices.DeleteFunc(scripts.SavesOf(v, a), func(c *apiv1.Checkpoint) bool {
		return c.Excluded || scripts.SavedAt(c)/1e9 < a.StartTime.Seconds
	})
	for _, r := range a.TrainingProcesses {
		isOwnDirectory := func(c *apiv1.Checkpoint) bool { return !c.Excluded && checkpoint.HashDirectory(c.Path) == r.Directory }
		step := v.Step(a.JobId, a.Number, r.StepId)
		if step != nil && !scripts.IsStray(r) && (r.Directory == 0 || slices.ContainsFunc(v.Ledger(a.JobId), isOwnDirectory)) {
			all = addRecord(all, &process{attempt: a, step: step}, r)
		}
	}
	slices.SortStableFunc(saves, func(x, y *apiv1.Checkpoint) int { return cmp.Compare(scripts.SavedAt(x), scripts.SavedAt(y)) })
	steps := slices.Collect(records.WithoutServices(v, v.AttemptSteps(a.JobId, a.Number)))
	for _, c := range saves {
		all = addSave(all, a, steps, c)
	}
	slices.SortStableFunc(all, func(x, y *process) int { return cmp.Compare(x.from, y.from) })
	sruns := scripts.NumberGroupSruns(v, a)
	for _, p := range all {
		p.srun = sruns[p.step.Id]
	}
	all = dropRelays(all)
	for i, p := range all {
		p.takeExitOfStep(!slices.ContainsFunc(all[i+1:], func(later *process) bool { return later.step == p.step }))
		if hasEndedUnseen := p.record != nil && p.record.EndTime == nil && i == len(all)-1; hasEndedUnseen && a.TrainingEnd.GetStepId() == p.step.Id {
			p.takeSteps(a.TrainingEnd)
		}
		p.followsFailure = p.followsFailure || slices.ContainsFunc(steps, func(s *apiv1.Step) bool {
			return scripts.HasFailed(s) && s != p.step && endOf(s) <= p.from && (i == 0 || endOf(s) > all[i-1].until+readingPauseNs)
		})
	}
	return all
}

// endOf allows for the launch, which a step's end time leaves out.
func endOf(s *apiv1.Step) int64 {
	if s.EndTime == nil {
		return never
	}
	return max(records.Nanos(s.EndTime), records.Nanos(s.LastExecTime)+int64(s.ElapsedMs+1)*1e6)
}

// addRecord joins a record to the process of which it tells, or else fills in a new one.
func addRecord(all []*process, p *process, r *apiv1.TrainingProcess) []*process {
	p.record, p.from, p.until = r, records.Nanos(r.StartTime), cmp.Or(records.Nanos(r.EndTime), endOf(p.step))
	at := slices.IndexFunc(all, func(other *process) bool {
		mayBeSame := other.record.Node != r.Node || other.record.Pid == r.Pid || other.record.Pid*r.Pid == 0
		return other.step == p.step && mayBeSame && other.overlaps(p)
	})
	if at < 0 {
		at, all = len(all), append(all, p)
	}
	joined := all[at]
	if joined.record.EndTime == nil && r.EndTime != nil { // An earlier agent did not see the end.
		joined.record, joined.until = r, p.until
	}
	if !joined.hasFailed() {
		joined.exit = cmp.Or(r.Exit, joined.exit)
	}
	joined.lastSign, joined.first = max(joined.lastSign, records.Nanos(r.LastSignTime)), cmp.Or(joined.first, r.FirstStep)
	joined.followsFailure = joined.followsFailure || r.FollowsError
	joined.takeSteps(r.Reached)
	joined.takeDirectory(r.Directory)
	return all
}

// takeSteps keeps the log that has got furthest, since many are filtered copies. One with few lines may round its step up to the total.
func (p *process) takeSteps(reached *apiv1.TrainingEnd) {
	further := cmp.Compare(cmp.Or(reached.GetLoggedStep(), reached.GetStep()), cmp.Or(p.reached.GetLoggedStep(), p.reached.GetStep()))
	surer := cmp.Or(cmp.Compare(reached.GetTotalSteps(), p.reached.GetTotalSteps()), cmp.Compare(p.reached.GetStep(), reached.GetStep()))
	if p.reached == nil || reached != nil && cmp.Or(further, surer) > 0 {
		p.reached = reached
	}
}

func (p *process) takeDirectory(directory uint64) {
	if directory != 0 {
		p.directories = append(slices.DeleteFunc(p.directories, func(d uint64) bool { return d == directory }), directory)
	}
}

// addSave gives a save to the process that has written it. If no node has seen one, the longest srun of that time stands in for
// it, or else the script.
func addSave(all []*process, a *apiv1.Attempt, steps []*apiv1.Step, c *apiv1.Checkpoint) []*process {
	at, directory := scripts.SavedAt(c), checkpoint.HashDirectory(c.Path)
	distance := func(p *process) int64 { return max(p.from-at, at-p.until, 0) }
	usesDirectory := func(p *process) bool { return slices.Contains(p.directories, directory) }
	writers := keepFirst(all,
		func(p *process) bool { return usesDirectory(p) && distance(p) < exitSlackNs },
		func(p *process) bool { return distance(p) == 0 },
		func(p *process) bool { return usesDirectory(p) && (distance(p) < readingPauseNs || p.isGuessed()) },
	)
	if len(writers) == 0 {
		writers = []*process{standIn(a, steps, at)}
		all = append(all, writers[0])
	}
	p := slices.MinFunc(writers, func(x, y *process) int { return cmp.Compare(distance(x), distance(y)) })
	p.saves, p.lastSign = append(p.saves, c), max(p.lastSign, at)
	p.until = max(p.until, at)
	p.takeDirectory(directory)
	return all
}

func standIn(a *apiv1.Attempt, steps []*apiv1.Step, at int64) *process {
	p := &process{attempt: a, from: at, until: at}
	for _, s := range steps {
		from, until := records.Nanos(s.StartTime), endOf(s)
		isServer := s.State == apiv1.StepState_STEP_STATE_CANCELLED && s.EndSentence == ""
		if s.Id == state.BatchStep {
			p.step = cmp.Or(p.step, s)
		} else if !isServer && from > 0 && from <= at && at <= until && until-from > p.until-p.from {
			p.step, p.from, p.until = s, from, until
		}
	}
	return p
}

// dropRelays joins a process that only passes on another's steps, as tail or the driver of Ray does, to that other.
func dropRelays(all []*process) []*process {
	return keep(all, func(relay *process) bool {
		at := slices.IndexFunc(all, relay.relays)
		if at < 0 {
			return true
		}
		if p := all[at]; p.reached == nil {
			p.first, p.reached = relay.first, relay.reached
		}
		return false
	})
}

// relays reports whether a process without saves has shown nothing since another's end, and has outlived it or was stopped.
func (p *process) relays(other *process) bool {
	if p == other || p.isReplicaOf(other) || len(p.directories) > 0 || !p.overlaps(other) || p.lastSign-readingPauseNs > other.until {
		return false
	}
	wasStopped := p.hasFailed() && !scripts.IsOtherError(p.exit) && len(other.directories) > 0
	hasSameSteps := other.reached == nil || other.reached.LoggedStep >= p.reached.GetLoggedStep()
	hasOutlived := p.until > other.until && (!p.hasFailed() || p.until-exitSlackNs > other.until) // Exits are noticed in any order.
	return wasStopped || hasOutlived && hasSameSteps
}

// takeExitOfStep completes a process's exit by that of its tasks. Those of an srun speak for its last training.
func (p *process) takeExitOfStep(isLast bool) {
	speaksForIt := p.record.GetIsTask() || isLast && p.step.Id != state.BatchStep
	wasStoppedLater := p.until < endOf(p.step)-1e9 && !slices.ContainsFunc(p.step.Exits, scripts.IsOtherError) // As a server is.
	switch {
	case speaksForIt && scripts.HasFailed(p.step) && !wasStoppedLater:
		failed := func(x *apiv1.TaskExit) bool { return x.Code+x.Signal != 0 }
		exits := keepFirst(p.step.Exits, func(x *apiv1.TaskExit) bool { return failed(x) && !x.EndedBySupervisor }, failed)
		p.exit = append(exits, &apiv1.TaskExit{Code: 1})[0]
	case p.record.GetIsTask() && p.step.State == apiv1.StepState_STEP_STATE_COMPLETED:
		p.exit = cmp.Or(p.exit, &apiv1.TaskExit{})
	}
}

// isGuessed reports whether only saves show the process, and no srun says when it ran.
func (p *process) isGuessed() bool { return p.record == nil && p.step.Id == state.BatchStep }

func (p *process) hasFailed() bool { return p.exit.GetCode()+p.exit.GetSignal() != 0 }

// hasDiverged is false for nil.
func (p *process) hasDiverged() bool { return p != nil && p.ending.finding == policy.NaNLoss }

// precedes allows for the clocks of two nodes.
func (p *process) precedes(later *process) bool {
	if p.attempt != later.attempt {
		return p.attempt.Number < later.attempt.Number
	}
	return p != later && p.until != never && p.until-min(1e9, (p.until-p.from)/8) <= later.from
}

func (p *process) overlaps(other *process) bool { return !p.precedes(other) && !other.precedes(p) }

// savedStep returns the highest step of a complete save that has not been rejected; 0 if there is none.
func (p *process) savedStep() (step uint64) {
	for _, c := range p.saves {
		if c.Verdict == apiv1.CheckpointVerdict_CHECKPOINT_VERDICT_COMPLETE && !ledger.IsRejected(c) {
			step = max(step, c.Step)
		}
	}
	return step
}

func keep[T any](all []T, isKept func(T) bool) []T {
	return slices.DeleteFunc(slices.Clone(all), func(x T) bool { return !isKept(x) })
}

// keepFirst returns what passes the first test that anything passes.
func keepFirst[T any](all []T, tests ...func(T) bool) []T {
	for _, test := range tests {
		if kept := keep(all, test); len(kept) > 0 {
			return kept
		}
	}
	return nil
}
