package node

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"

	"github.com/muster-hpc/muster/node/container/containers"
	"github.com/muster-hpc/muster/node/run"
	"github.com/muster-hpc/muster/node/watch/joblog"
	"github.com/muster-hpc/muster/ops/host/wake"
)

// step is a step as it is here. Fields are guarded by Agent.mu, except those set once.
type step struct {
	// id, key, dir and kick are set once. kick wakes the goroutine that follows the step.
	id   uint32
	key  attemptKey
	dir  string
	kick wake.Signal

	record *nodev1.StepRecord
	phase  Phase
	// orderedAt is when the agent acted on the order to prepare it, or on the order to start it, on the boot-time clock.
	orderedAt time.Duration
	// observed is the last state of its supervisor; nil before the first.
	observed *supervisorv1.StepState
	// final is how it ended; nil before.
	final *supervisorv1.StepState
	// failed is why it was given up while its supervisor prepared; it goes before what the supervisor says.
	failed *prepareError
	// prepareErr is why the agent could not prepare it; nil if its supervisor was launched.
	prepareErr error
	// adopted: it was prepared by an earlier life of the agent.
	adopted bool
	// handle is the connection to its supervisor; nil while there is none.
	handle *run.Handle
	// force fires when the step should be over and is not.
	force *time.Timer
	// forced is set once the agent has decided to kill its supervisor.
	forced bool
	// stop ends its preparation; nil when none is under way.
	stop context.CancelFunc
	// prepareTime is how long its preparation may take after the prolog, and readyBy when that ends. They belong to its goroutine.
	prepareTime time.Duration
	readyBy     time.Time
	// imageProgress is ActualStep.image_progress.
	imageProgress containers.Progress
	// port keeps the rendezvous port until the start.
	port io.Closer

	// What is to be told the supervisor.
	start    *supervisorv1.Start
	end      *ending
	signals  []*apiv1.SignalOrder
	deadline time.Duration
	extended time.Duration
	newLimit bool
	halt     halt
	grace    graceOrder
	// changedSpec is the job's specification if its policy for signals is no longer that of the record; else nil.
	changedSpec *apiv1.JobSpec

	// failure is that of a task here, for which the step ends on all nodes; nil if there was none.
	failure *nodev1.StepFailure

	// taskEnds are the ends of its tasks that are known before it is over. It is replaced, never changed.
	taskEnds []*apiv1.TaskExit

	// startNS is when its tasks were executed, on the boot-time clock; 0 before.
	startNS   int64
	signalled uint32
	// pmiPort is where its supervisor serves those of the step's other nodes; 0 if it does not.
	pmiPort uint32
	// alivePort is where its supervisor answers whoever asks whether the step is alive; 0 if it does not.
	alivePort uint32
	limitS    uint32
	// toldLimit is the time limit that its supervisor was told. needs is the version that its plan needs, and needsFor is why.
	toldLimit time.Duration
	needs     uint32
	needsFor  string

	// said is the last sentence of its supervisor, told when it was in the log, by the boot-time clock; stopped: the log
	// says that the deadline ended it.
	said    string
	told    time.Duration
	stopped bool

	// reported: the end is in the journal, or was; report is the line's number, 0 if another process wrote it.
	reported bool
	report   uint64
	settled  time.Duration
	// wasRead: a client has asked this process for the step.
	wasRead bool
	// bytes is the size of its directory once it is over; 0 before that was looked at.
	bytes int64

	// silent is the message about a supervisor that was killed because it did not answer.
	silent string

	// awaitsDiagnosis is set while the agent looks for a fault of the cluster behind the step's end. faultLine is the journal's line about one.
	awaitsDiagnosis bool
	faultLine       uint64
	// isInputUnfinished: the tasks have got input, but not its end. inputCutAt is when such input was closed, on the boot-time clock.
	isInputUnfinished bool
	inputCutAt        time.Duration

	// redirections has the files to which its processes have sent their errors.
	redirections joblog.Redirections

	stages stages
}

// ending is an order to end a step.
type ending struct {
	grace    time.Duration
	sentence string
	cause    supervisorv1.EndCause
	// letSave and preempted are those of supervisorv1.Terminate.
	letSave, preempted bool
	told               bool
}

func newStep(key attemptKey, record *nodev1.StepRecord, dir string) *step {
	order := record.GetOrder()
	return &step{
		id: order.GetSteps()[0].GetStep().GetId(), key: key, dir: dir, kick: wake.NewSignal(),
		record: record, phase: PhasePreparing, signalled: record.GetSignalsBefore(), limitS: order.GetTimeLimitS(),
	}
}

func (s *step) cancelPrepare() {
	if s.stop != nil {
		s.stop()
	}
}

func (s *step) closePort() {
	if s.port != nil {
		_ = s.port.Close() // it never accepted anything
		s.port = nil
	}
}

// follow speaks with a step's supervisor until the step is over and reported. handle is nil if the step is adopted.
func (a *Agent) follow(ctx context.Context, s *step, handle *run.Handle) {
	defer a.watchRedirections(ctx, s)()
	live := &liveness{timeouts: a.timeouts.ping, now: a.boot}
	for {
		if handle == nil {
			var err error
			if handle, err = run.Attach(ctx, s.dir); errors.Is(err, run.ErrGone) {
				a.conclude(ctx, s)
				return
			} else if err != nil {
				if ctx.Err() == nil {
					a.log.Warn("a supervisor does not answer", "step", label(s.key, s.id), "err", err)
				}
				if !wake.Sleep(ctx, attachRetry) {
					return
				}
				continue
			}
		}
		over := a.listen(ctx, s, handle, live)
		a.setHandle(s, nil)
		if ctx.Err() != nil || over {
			_ = handle.Close() // nothing depends on how a connection ends
			return
		}
		a.log.Warn("the connection to a supervisor ended", "step", label(s.key, s.id), "err", handle.Err())
		_ = handle.Close()
		handle = nil
	}
}

func (a *Agent) setHandle(s *step, handle *run.Handle) {
	a.mu.Lock()
	s.handle = handle
	if s.end != nil {
		s.end.told = false // a new connection is told again
	}
	s.extended = 0
	a.mu.Unlock()
}

// listen takes in the supervisor's states and tells it what is ordered; true when the step is over and reported.
func (a *Agent) listen(ctx context.Context, s *step, handle *run.Handle, live *liveness) (over bool) {
	a.setHandle(s, handle)
	s.kick.Notify()
	beat := time.NewTimer(max(0, live.untilNextPing()))
	defer beat.Stop()
	for {
		select {
		case <-ctx.Done():
			return false
		case <-beat.C:
			a.checkLiveness(ctx, s, handle, live)
			beat.Reset(max(live.timeouts.interval/8, live.untilNextPing()))
		case state, ok := <-handle.Events():
			if !ok {
				return false
			}
			live.noteHeard()
			if !a.observe(s, state) {
				continue
			}
			a.fault("ended")
			if ctx.Err() != nil || !a.finish(ctx, s, state) {
				return false
			}
			a.fault("dismiss")
			a.dismiss(ctx, s, handle)
			return true
		case <-s.kick:
			a.command(ctx, s, handle)
		}
	}
}

// dismiss frees the supervisor of a step whose end is in the journal, and returns it to the pool.
func (a *Agent) dismiss(ctx context.Context, s *step, handle *run.Handle) {
	dismissCtx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	if err := handle.Dismiss(dismissCtx); err != nil {
		if ctx.Err() == nil && !errors.Is(err, run.ErrClosed) {
			a.log.Warn("cannot dismiss a supervisor; it will exit on its own", "step", label(s.key, s.id), "err", err)
		}
		return
	}
	a.mu.Lock()
	mayBeKilled := s.forced
	a.mu.Unlock()
	if !mayBeKilled { // A SIGKILL that is on its way must not hit another step.
		a.supervisors.Reclaim(dismissCtx, handle)
	}
}

// observe takes in a state; true if it is final.
func (a *Agent) observe(s *step, state *supervisorv1.StepState) (final bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	was := s.phase
	s.observed = state
	a.tell(s, state)
	s.startNS, s.pmiPort, s.alivePort = state.GetStartBootNs(), state.GetPmiPort(), state.GetAlivePort()
	s.signalled = max(s.signalled, state.GetSignalsDelivered())
	switch state.GetPhase() {
	case supervisorv1.Phase_PHASE_PREPARED:
		switch {
		case s.phase != PhasePreparing:
		case state.GetVersion() < s.needs:
			a.tooOld(s, state.GetVersion())
		default:
			s.phase = PhasePrepared
			s.stages.mark(stagePrepared)
			a.tracePrepare(s, "")
		}
	case supervisorv1.Phase_PHASE_RUNNING:
		if was != PhaseRunning { // An earlier life of the agent may have suspended it.
			s.halt = halt{wanted: state.GetSuspended(), done: state.GetSuspended(), stood: time.Duration(state.GetSuspendedNs())}
		}
		s.phase = PhaseRunning
		if s.stages.indexOf(stageStarted) < 0 {
			s.stages.mark(stageStarted)
			a.traceExec(s, firstLaunchError(endsOf(state)))
		}
		if s.grace.untold && was != PhaseRunning {
			s.kick.Notify()
		}
		if limit, _ := a.timing(s); s.phase != was && ((limit-s.toldLimit).Abs() >= limitSlack || a.attempts[s.key].noticeWarning(s) != nil) {
			s.newLimit = true // it was reckoned when nobody knew when the step would start
			s.kick.Notify()
		}
	case supervisorv1.Phase_PHASE_ENDED, supervisorv1.Phase_PHASE_FAILED:
		s.stages.mark(stageEnded)
		return true
	case supervisorv1.Phase_PHASE_ENDING, supervisorv1.Phase_PHASE_UNSPECIFIED:
	}
	ends := endsOf(state)
	more := len(ends) > len(s.taskEnds)
	s.taskEnds = ends
	if (more || state.GetFailure() != "") && s.failure == nil && s.end == nil {
		if s.failure = failureOf(a.cfg.Spec.GetName(), s.record.GetOrder(), state); s.failure != nil {
			a.announce() // the controllers end it on the other nodes
			return false
		}
	}
	switch {
	case s.phase != was && s.phase == PhasePrepared:
		a.announce()
	case s.phase != was:
		a.touch()
	case more:
		a.show() // the controllers learn of the step's end only
	}
	return false
}

// tooOld gives up a step that its supervisor would not run as it was asked. a.mu is held.
func (a *Agent) tooOld(s *step, version uint32) {
	a.abortPrepare(s, fmt.Sprintf("the program %s is of version %d, which does not know %s (version %d does): install that of this agent",
		a.cfg.Supervisor, version, s.needsFor, s.needs))
}

// endsOf returns the ends of the tasks that have ended.
func endsOf(state *supervisorv1.StepState) []*apiv1.TaskExit {
	var ends []*apiv1.TaskExit
	for _, task := range state.GetTasks() {
		if task.GetExit() != nil {
			ends = append(ends, task.GetExit())
		}
	}
	return ends
}

// tell logs what the administrator of the node should know of a step: that the deadline ended it, and why its end does
// not come to an end, again every minute while that lasts. a.mu is held.
func (a *Agent) tell(s *step, state *supervisorv1.StepState) {
	if state.GetDeadline() && !s.stopped {
		s.stopped, s.said = true, state.GetSentence()
		a.log.Warn("a step was stopped because the lease was not renewed until its deadline", "step", label(s.key, s.id))
	}
	sentence := state.GetSentence()
	fresh := sentence != s.said
	s.said = sentence
	if state.GetPhase() != supervisorv1.Phase_PHASE_ENDING || sentence == "" {
		s.told = 0 // what it says before its end is for the user
		return
	}
	if fresh || s.told != 0 && a.boot()-s.told >= tellAgain {
		s.told = a.boot()
		a.log.Warn("a step is still terminating", "step", label(s.key, s.id), "why", sentence, "dir", s.dir)
	}
}

// command tells the supervisor everything that is ordered and was not told.
func (a *Agent) command(ctx context.Context, s *step, handle *run.Handle) {
	a.mu.Lock()
	if s.phase == PhaseStarting && s.end == nil {
		a.mu.Unlock()
		defer a.supervisors.Turn(ctx)()
		a.mu.Lock()
	}
	var deadline time.Duration
	if s.deadline > s.extended {
		deadline = s.deadline
	}
	var end ending
	ending := s.end != nil
	tellEnd := ending && !s.end.told
	if tellEnd {
		end, s.end.told = *s.end, true
	}
	start := s.phase == PhaseStarting && !ending
	if start && !a.lease.IsValid() {
		start, s.phase = false, PhasePrepared // the lease ended meanwhile; the next grant tries again
	}
	if start || ending {
		s.closePort()
	}
	begin := s.start
	signals := s.signals
	s.signals = nil
	limit, warnings := a.timing(s)
	newLimit := s.newLimit && s.startNS != 0
	if newLimit {
		s.newLimit, s.toldLimit = false, limit
	}
	a.mu.Unlock()

	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	if deadline != 0 {
		if _, err := handle.Extend(ctx, int64(deadline)); a.told(s, "move the deadline", err) {
			a.mu.Lock()
			s.extended = deadline
			a.mu.Unlock()
		}
	}
	if ending {
		if !tellEnd || !a.deliver(ctx, handle, s, signals) {
			return
		}
		if _, err := handle.End(ctx, end.request()); !a.told(s, "end", err) {
			_ = handle.Close() // a new connection is told again
		}
		return
	}
	if start {
		a.fault("start")
		a.reach(s, stageStart)
		_, err := handle.Begin(ctx, begin)
		if !a.told(s, "start", err) {
			a.notStarted(s)
		}
	}
	if !a.deliver(ctx, handle, s, signals) {
		return
	}
	a.tellHalt(ctx, s, handle)
	a.tellGrace(ctx, s, handle)
	if newLimit {
		_, err := handle.SetTiming(ctx, limit, warnings)
		a.told(s, "change the time limit", err)
	}
}

// deliver sends signals to the tasks. If it can't, the connection is made again and the rest sent then.
func (a *Agent) deliver(ctx context.Context, handle *run.Handle, s *step, signals []*apiv1.SignalOrder) bool {
	for i, signal := range signals {
		var err error
		if text := signal.GetNotification(); text != "" {
			_, err = handle.Notify(ctx, signal.GetOrdinal(), text)
		} else {
			_, err = handle.Deliver(ctx, s.newSignal(signal))
		}
		if !a.told(s, "signal", err) && !refused(err) {
			a.mu.Lock()
			s.signals = append(signals[i:], s.signals...) // the supervisor knows which ones it has delivered
			a.mu.Unlock()
			_ = handle.Close()
			return false
		}
	}
	return true
}

// told logs why a supervisor did not do what it was told; true if it did. A connection that ended is made again, and the
// supervisor then told again what still holds.
func (a *Agent) told(s *step, what string, err error) bool {
	if err != nil && !errors.Is(err, context.Canceled) {
		a.log.Warn("a supervisor request failed", "step", label(s.key, s.id), "what", what, "err", err)
	}
	return err == nil
}

func refused(err error) bool {
	var r *run.Refused
	return errors.As(err, &r)
}

// notStarted lets the start be ordered again at the next change, which a grant or the next Sync brings.
func (a *Agent) notStarted(s *step) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if s.phase == PhaseStarting {
		s.phase = PhasePrepared
	}
}

// spec returns the step's specification as the agent has recorded it.
func (s *step) spec() *apiv1.StepSpec { return s.record.GetOrder().GetSteps()[0].GetStep().GetSpec() }

// changeLimit remembers the time limits of the attempt and of the step, and lets the supervisor know. a.mu is held.
func (a *Agent) changeLimit(s *step, limitS, ownLimitS uint32) {
	if spec := s.spec(); spec != nil && spec.TimeLimitS != ownLimitS {
		spec.TimeLimitS = ownLimitS
	}
	s.limitS, s.newLimit = limitS, true
	s.record.Order.TimeLimitS = limitS
	a.saveStep(s)
	s.kick.Notify()
}

// saveStep writes a step's record again. a.mu is held.
func (a *Agent) saveStep(s *step) {
	if err := writeStep(s.dir, s.record); err != nil {
		a.log.Error("a step's record could not be written", "step", label(s.key, s.id), "err", err)
	}
}
