package node

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"os"
	"slices"
	"strings"
	"syscall"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/node/run"
	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"
)

// conclude finds out how a step ended that has no supervisor.
func (a *Agent) conclude(ctx context.Context, s *step) {
	if s.adopted && neverLaunched(s.dir) {
		a.discard(s)
		return
	}
	for began := a.boot(); ; {
		end := run.Conclude
		if a.boot()-began >= a.timeouts.stuckAfter {
			end = run.Abandon
		}
		concludeCtx, cancel := context.WithTimeout(ctx, leftoverTimeout)
		state, err := end(concludeCtx, s.dir)
		cancel()
		if ctx.Err() != nil {
			return
		}
		if err == nil {
			a.finish(ctx, s, state)
			return
		}
		a.log.Error("the end of a step without supervisor could not be settled; tried again", "step", label(s.key, s.id), "err", err)
		if !wake.Sleep(ctx, attachRetry) {
			return
		}
	}
}

// neverLaunched reports whether a step was left by an agent that was killed while it prepared the step.
func neverLaunched(dir string) bool {
	_, started := run.ReadStarted(dir)
	_, result := run.ReadResult(dir)
	return errors.Is(started, fs.ErrNotExist) && errors.Is(result, fs.ErrNotExist)
}

// discard forgets a step of which nothing was executed; if it is still wanted it is prepared again.
func (a *Agent) discard(s *step) {
	if err := os.RemoveAll(s.dir); err != nil {
		a.log.Error("the directory of a step that was not prepared to the end could not be removed", "dir", s.dir, "err", err)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if at := a.attempts[s.key]; at != nil {
		delete(at.steps, s.id)
	}
	a.touch()
}

// finish puts a step's end into the journal; false if ctx ended before.
func (a *Agent) finish(ctx context.Context, s *step, state *supervisorv1.StepState) bool {
	a.mu.Lock()
	a.tell(s, state)
	a.health.selfCheck.AddStuck(describeStuck(label(s.key, s.id), s.record.GetOrder(), state.GetStuck()))
	s.final = state
	s.startNS = max(s.startNS, state.GetStartBootNs())
	s.closePort()
	if s.force != nil {
		s.force.Stop()
	}
	s.phase = PhaseEnded
	switch {
	case s.failed != nil:
		s.final = s.failed.state()
	case s.silent != "" && len(state.GetStuck()) == 0 && state.GetStartBootNs() == 0: // nobody but run.Conclude has told its end
		s.final = proto.CloneOf(state)
		s.final.Sentence = s.silent
	}
	if s.final.GetPhase() == supervisorv1.Phase_PHASE_FAILED {
		s.phase = PhaseFailed
	}
	if s.failure == nil && s.end == nil {
		s.failure = failureOf(a.cfg.Spec.GetName(), s.record.GetOrder(), s.final)
	}
	s.awaitsDiagnosis = a.needsDiagnosis(s)
	a.traceEnd(s)
	reported, event := s.reported, a.describeEnd(s, state)
	a.hooks.StepEnded(event)
	a.show() // readers may have the rest of the output, though nothing is reported yet
	a.mu.Unlock()
	a.removeContainers(s, state)
	if reported {
		return true
	}
	a.hooks.BeforeStepReport(ctx, event)
	return a.reportEnd(ctx, s)
}

// removeContainers deletes the writable layers of a step that has ended. They may be large, so the report does not wait.
func (a *Agent) removeContainers(s *step, state *supervisorv1.StepState) {
	if s.dir == "" || len(state.GetStuck()) > 0 || !run.HasContainers(s.dir) {
		return
	}
	a.wg.Go(func() {
		if err := run.RemoveContainers(s.dir); err != nil {
			a.log.Warn("the containers of a step were not removed", "dir", s.dir, "err", err)
		}
	})
}

// reportEnd puts the end of a step that is over into the journal; false if ctx ended before.
func (a *Agent) reportEnd(ctx context.Context, s *step) bool {
	a.diagnose(ctx, s)
	if !a.awaitReader(ctx, s) {
		return false
	}
	failure, found := a.firstFailure(ctx, s), a.findFirstError(ctx, s)
	if failure != nil {
		failure.FollowsPeer = found.FollowsPeer
	}
	if found.Unread != nil && ctx.Err() == nil {
		a.warnOfUnknownCause(ctx, s, found.Unread)
	}
	sight := a.findNoticeSight(s)
	a.mu.Lock()
	report := s.endReport(a.wanted(s))
	if end := report.GetStepEnded(); end != nil {
		end.FirstFailure, end.FirstError, end.NoticeSight = failure, found.Error, sight
		leftOnNotice := a.noteExitOnNotice(s)
		end.GraceSignalled = end.GraceSignalled || leftOnNotice || a.wasSignalledBeforeRollback(s.key)
		end.Publications = a.publicationsToReport(s)
	}
	a.mu.Unlock()
	a.attributeToScript(s, report.GetStepEnded())
	a.attributeToStorage(ctx, s, report)
	a.attributeToNetwork(ctx, s, report)
	id, ok := a.append(ctx, report)
	if !ok {
		return false
	}
	a.fault("journaled")
	if ctx.Err() != nil {
		return false
	}
	if s.dir != "" && !a.isKeeper() {
		a.records.markReported(s.dir)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	s.reported, s.report = true, id
	s.stages.mark(stageReported)
	a.log.Debug("the stages of a step", "step", label(s.key, s.id), "ms", s.stages)
	a.announce()
	return true
}

// wanted is what the controllers want of a step; UNSPECIFIED if they do not speak of it. a.mu is held.
func (a *Agent) wanted(s *step) nodev1.WorkState {
	for _, order := range a.control.desired {
		if keyOf(order.GetJob().GetId(), order.GetFence()) != s.key {
			continue
		}
		for _, want := range order.GetSteps() {
			if want.GetStep().GetId() == s.id {
				return want.GetWant()
			}
		}
	}
	return nodev1.WorkState_WORK_STATE_UNSPECIFIED
}

// endReport is the report of a step that is over. One that was not prepared is a failed prepare, unless it was prepared
// once and has been started since: then its tasks have ended without having been executed. a.mu is held.
func (s *step) endReport(wanted nodev1.WorkState) *logv1.TaskReport {
	report := &logv1.TaskReport{JobId: s.key.job, Fence: s.record.GetOrder().GetFence()}
	sentence := s.final.GetSentence()
	if sentence == "" && s.failure != nil {
		sentence = s.failure.GetSentence()
	}
	if s.phase == PhaseFailed && wanted != nodev1.WorkState_WORK_STATE_RUNNING {
		report.Event = &logv1.TaskReport_PrepareFailed{PrepareFailed: &logv1.PrepareFailed{
			StepId: proto.Uint32(s.id), Sentence: clip(sentence), UsersFault: s.final.GetUsersFault(),
		}}
		return report
	}
	report.Event = &logv1.TaskReport_StepEnded{StepEnded: &logv1.StepEnded{
		StepId: s.id, Exits: s.exits(), TimeLimit: s.final.GetTimeLimit(), Deadline: s.final.GetDeadline(),
		Sentence: clip(sentence), ElapsedMs: elapsedMS(s.final), ExecTime: s.execTime(), Usage: usageOf(s.final),
		GraceSignalled: graceSignalled(s.final),
	}}
	return report
}

// exits folds the ends of the node's tasks into ranges. Tasks without one were never executed. a.mu is held.
func (s *step) exits() []*apiv1.TaskExit {
	byRank := make(map[uint32]*apiv1.TaskExit)
	for _, task := range s.final.GetTasks() {
		if task.GetExit() != nil {
			byRank[task.GetRank()] = task.GetExit()
		}
	}
	missing := &apiv1.TaskExit{Signal: uint32(syscall.SIGTERM), EndedBySupervisor: true}
	if s.phase == PhaseFailed {
		missing = &apiv1.TaskExit{Code: 1, EndedBySupervisor: true, LaunchError: s.final.GetSentence()}
	}
	return foldExits(s.record.GetOrder().GetSteps()[0].GetRanks(), byRank, missing)
}

// foldExits covers exactly the given ranks with ranges of tasks that ended alike.
func foldExits(ranks []uint32, byRank map[uint32]*apiv1.TaskExit, missing *apiv1.TaskExit) []*apiv1.TaskExit {
	ranks = slices.Sorted(slices.Values(ranks))
	var exits []*apiv1.TaskExit
	for _, rank := range ranks {
		exit := cmp.Or(byRank[rank], missing)
		exit = proto.Clone(exit).(*apiv1.TaskExit)
		exit.FirstRank, exit.Count, exit.LaunchError = rank, 1, clip(exit.GetLaunchError())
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

// clip bounds a sentence, and makes it fit for a message.
func clip(sentence string) string {
	sentence = strings.ToValidUTF8(sentence, "?")
	if len(sentence) <= maxSentence {
		return sentence
	}
	cut := maxSentence
	for cut > 0 && sentence[cut]&0xc0 == 0x80 {
		cut--
	}
	return sentence[:cut] + "…"
}

// missing reports the end of a step of which nothing is known here: it never starts. a.mu is held.
func (a *Agent) missing(ctx context.Context, at *attempt, action Action) {
	order := proto.Clone(action.Order).(*nodev1.DesiredAttempt)
	order.Steps = []*nodev1.DesiredStep{action.StepOrder}
	s := newStep(keyOf(action.Job, action.Fence), &nodev1.StepRecord{Order: order, Cookie: a.records.cookie(order)}, "")
	s.phase = PhaseEnded
	s.final = &supervisorv1.StepState{Phase: supervisorv1.Phase_PHASE_ENDED}
	if action.StepOrder.GetWant() == nodev1.WorkState_WORK_STATE_RUNNING {
		s.final.Sentence = "Node " + a.cfg.Spec.GetName() + " knows nothing of the step: its agent's directory was lost."
		for _, rank := range action.StepOrder.GetRanks() {
			s.final.Tasks = append(s.final.Tasks, &supervisorv1.TaskState{Rank: rank, Ended: true, Exit: &apiv1.TaskExit{
				Signal: 9, EndedBySupervisor: true, LaunchError: s.final.Sentence,
			}})
		}
	}
	s.awaitsDiagnosis = a.needsDiagnosis(s)
	at.steps[s.id] = s
	a.wg.Go(func() { a.reportEnd(ctx, s) })
}
