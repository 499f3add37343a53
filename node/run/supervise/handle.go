package supervise

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/muster-hpc/muster/node/run"
	"github.com/muster-hpc/muster/node/run/cgroup"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

// handle carries out a request. Refusals begin with a code; see run.Refused.
func (s *supervisor) handle(r request) {
	switch r.Verb.(type) {
	case *supervisorv1.Request_Start, *supervisorv1.Request_Resize, *supervisorv1.Request_Input, *supervisorv1.Request_Dismiss:
		if s.phase == supervisorv1.Phase_PHASE_UNSPECIFIED { // These wait until the preparation is over.
			s.deferred = append(s.deferred, r)
			return
		}
	}
	refusal := ""
	switch verb := r.Verb.(type) {
	case *supervisorv1.Request_Watch:
		r.from.watch()
	case *supervisorv1.Request_Start:
		s.mpi.meet(verb.Start)
		refusal = s.start(verb.Start)
	case *supervisorv1.Request_Extend:
		s.deadline = max(s.deadline, bootTime(verb.Extend.GetDeadlineBootNs()))
	case *supervisorv1.Request_Signal:
		refusal = s.signal(verb.Signal)
	case *supervisorv1.Request_Terminate:
		s.terminate(verb.Terminate)
	case *supervisorv1.Request_Grace:
		s.announceGrace(verb.Grace)
	case *supervisorv1.Request_Limit:
		s.limit = milliseconds(verb.Limit.GetTimeLimitMs())
		s.warn(verb.Limit.GetWarnings())
	case *supervisorv1.Request_Suspend:
		if verb.Suspend.GetSuspended() {
			s.suspend()
		} else {
			s.resume()
		}
	case *supervisorv1.Request_Resize:
		refusal = s.resize(verb.Resize.GetSize())
	case *supervisorv1.Request_Input:
		answered := false
		if answered, refusal = s.input.accept(r); !answered && refusal == "" {
			return // It comes back when the pipes took it.
		}
	case *supervisorv1.Request_Dismiss:
		if s.dismissed = s.final(); !s.dismissed {
			refusal = "STATE: the step has not ended, or its result is not on disk yet"
		}
	case nil:
		refusal = fmt.Sprintf("UNSUPPORTED: this supervisor speaks version %d and does not know the request", run.Version)
	default:
		refusal = fmt.Sprintf("UNSUPPORTED: this supervisor speaks version %d and does not know %T", run.Version, verb)
	}
	s.answer(r.from, r.Id, refusal)
}

// terminate carries out the order to end the step.
func (s *supervisor) terminate(order *supervisorv1.Terminate) {
	cause := cmp.Or(order.GetCause(), causeOfFrozenMessage(order.GetSentence()))
	line := s.describeEnd(cause, order.GetSentence())
	if order.GetPreempted() && cause != supervisorv1.EndCause_END_CAUSE_DRAIN {
		line = strings.TrimPrefix(line+"\n"+s.words(dueToPreemption), "\n")
	}
	if !s.ending {
		s.leftovers.letSave = order.GetLetSave()
	}
	s.end(time.Duration(order.GetGraceMs())*time.Millisecond, line)
}

// answer answers a request, or keeps the answer while there is neither a phase nor progress to tell.
func (s *supervisor) answer(to *conn, id uint64, refusal string) {
	if s.phase == supervisorv1.Phase_PHASE_UNSPECIFIED && !s.opening.isSlow {
		s.held = append(s.held, heldAnswer{to, id, refusal})
		return
	}
	to.answer(&supervisorv1.Event{Id: id, State: s.state(), Error: refusal})
}

// start executes the tasks, once.
func (s *supervisor) start(order *supervisorv1.Start) (refusal string) {
	switch {
	case s.executed():
		return ""
	case s.over():
		return "STATE: the step ended without a start"
	case s.plan.GetStopsItself() && (s.deadline == 0 || s.deadline.reached(now())):
		return "LEASE: the step self-fences and its lease deadline has passed; extend it first"
	}
	if _, err := run.MarkStarted("."); errors.Is(err, run.ErrStarted) {
		return "STATE: " + err.Error()
	} else if err != nil {
		s.log.Error("the start cannot be recorded", "error", err)
		return "DISK: " + err.Error()
	}
	// Writing may have taken long.
	if s.tick(now()); s.over() {
		return "LEASE: the lease deadline passed while the start was recorded"
	}
	s.fault("marked")
	s.started, s.startedAt, s.phase, s.changed = now(), time.Now(), supervisorv1.Phase_PHASE_RUNNING, true
	if s.ready.groups == nil {
		s.kills = watchKills(cgroup.FindShared().Kills)
	}
	s.execute(order)
	return ""
}

// execute starts all tasks.
func (s *supervisor) execute(order *supervisorv1.Start) {
	unprotect(s.log)
	s.mpi.begin()
	var stages []*staged
	for i, t := range s.tasks {
		t.env = environment(t.plan.GetEnv(), s.mpi.environment(t, order.GetEnv()), s.plan.GetCookie())
		t.plan.Args = append(t.plan.GetArgs(), order.GetArgs()...)
		if i == 0 {
			t.plan.Lines = append(order.GetLines(), t.plan.GetLines()...)
		}
		t.prologs, t.epilogs = t.plan.GetPrologs(), t.plan.GetEpilogs()
		t.before, t.outBefore = s.ready.tasks[i].before, s.ready.tasks[i].outBefore
		if t := s.ready.tasks[i].terminal; t != nil {
			t.begin()
		}
		if t.container != nil {
			continue
		}
		if stage := s.begin(i); stage != nil {
			stages = append(stages, stage)
		}
	}
	s.settleStages(append(stages, s.startContainers()...))
	protect(s.log)
	s.fault("executed")
	s.executedAll()
}

// executedAll is done once when no task waits for the programs before it any more.
func (s *supervisor) executedAll() {
	if s.complete || s.over() || s.isContainerStarting() || slices.ContainsFunc(s.tasks, func(t *task) bool { return t.aside != nil && t.aside.before }) {
		return
	}
	s.complete = true
	said := map[string]bool{}
	for i, t := range s.tasks {
		if t.untold != nil {
			s.log.Warn("a task has no SLURM_TASK_PID", "rank", t.plan.GetRank(), "error", t.untold)
		}
		if e := t.exit.GetLaunchError(); e != "" {
			s.log.Warn("a task was not executed", "rank", t.plan.GetRank(), "error", e)
			if !said[e] { // the first task tells it for all of this node
				said[e] = true
				s.print(i, s.voice()+e)
			}
		}
	}
	s.ready.closeInputs()
	if s.unbound {
		s.log.Info("tasks are not bound to CPUs: the allocated CPUs do not exist on this machine or are not available")
	}
	for _, sentence := range []string{s.ready.sentence, s.cutLimits()} {
		if sentence != "" {
			s.print(0, s.voice()+sentence)
		}
	}
	s.log.Info("tasks were executed", "tasks", len(s.tasks))
}

// settleStages waits for the stages, but not beyond what is due.
func (s *supervisor) settleStages(stages []*staged) {
	wait := stageTimeout
	if due := s.next(); due != 0 {
		wait = min(wait, max(time.Duration(due-now()), 0))
	}
	until := time.Now().Add(wait)
	for _, stage := range stages {
		if err := stage.settle(until); err != nil {
			s.log.Error("it is not known whether a task was executed", "rank", stage.plan.GetRank(), "error", err)
		}
	}
}

// signal delivers a signal once.
func (s *supervisor) signal(q *supervisorv1.Signal) (refusal string) {
	number := max(q.GetSignal(), q.GetScriptSignal())
	if number == 0 && q.GetNotification() == "" || number > 64 {
		return fmt.Sprintf("INVALID: there is no signal %d", number)
	}
	if q.GetOrdinal() <= s.signals {
		return ""
	}
	s.signals, s.changed = q.GetOrdinal(), true
	if !s.executed() || s.over() {
		return ""
	}
	switch {
	case q.VictimRank != nil:
		s.killProgram(q.GetVictimRank())
	case number != 0 && q.GetSparesNone():
		s.signalWholeScript(unix.Signal(number))
	case number != 0:
		s.deliverOrdered(q.GetSignal(), q.GetScriptSignal(), q.GetTree())
	case s.tasks[0].plan.GetRank() == 0:
		text := notation.Printable(q.GetNotification())
		if !strings.HasPrefix(text, notation.WarningPrefix) {
			text = s.voice() + text
		}
		s.print(0, text)
	}
	return ""
}

// resize changes the size of the terminals.
func (s *supervisor) resize(size *supervisorv1.Terminal) (refusal string) {
	if s.ready == nil || s.over() {
		return ""
	}
	for _, t := range s.ready.tasks {
		if t.terminal == nil {
			continue
		}
		if err := t.terminal.resize(size); err != nil {
			return "TERMINAL: " + err.Error()
		}
	}
	return ""
}

// print writes a line to the standard error of a task.
func (s *supervisor) print(i int, line string) {
	if s.ready == nil || s.over() {
		return
	}
	if !s.notice.write(s.ready.tasks[i].messages(), line) {
		s.log.Warn("dropped a message for the user: the step's output is blocked", "line", line)
	}
}

// voice begins a line for the user: it names the node, where the plan does.
func (s *supervisor) voice() string {
	if node := value(s.tasks[0].plan.GetEnv(), "SLURMD_NODENAME"); node != "" {
		return "slurmstepd-" + node + ": error: "
	}
	return "slurmstepd: error: "
}

// words is the line with which users and their tools know the end of a job or step.
func (s *supervisor) words(cause string) string {
	part := strings.Split(s.plan.GetLabel(), ".") // job.attempt.step
	subject := "STEP " + s.plan.GetLabel()
	if len(part) == 3 {
		subject = "STEP " + part[0] + "." + part[2]
		if part[2] == batchStep {
			subject = "JOB " + part[0]
		}
	}
	if cause != "" {
		cause = " " + cause
	}
	if node := value(s.tasks[0].plan.GetEnv(), "SLURMD_NODENAME"); node != "" {
		subject += " ON " + node
	}
	return "slurmstepd: error: *** " + subject + " CANCELLED AT " + time.Now().Format("2006-01-02T15:04:05") + cause + " ***"
}

// slurmCauses are the words that users and their tools look for in the output.
var slurmCauses = map[supervisorv1.EndCause]string{
	supervisorv1.EndCause_END_CAUSE_CANCELLED:    "",
	supervisorv1.EndCause_END_CAUSE_REQUEUED:     "DUE TO JOB REQUEUE",
	supervisorv1.EndCause_END_CAUSE_TIME_LIMIT:   "DUE TO TIME LIMIT",
	supervisorv1.EndCause_END_CAUSE_NODE_FAILURE: "DUE TO NODE FAILURE",
	supervisorv1.EndCause_END_CAUSE_DRAIN:        dueToPreemption,
}

// describeEnd returns Slurm's line for a cause, or else the message. An order without a message is silent.
func (s *supervisor) describeEnd(cause supervisorv1.EndCause, message string) string {
	if message == "" {
		return ""
	}
	if words, isKnown := slurmCauses[cause]; isKnown {
		return s.words(words)
	}
	return s.voice() + message
}

// causeOfFrozenMessage is the fallback for an order without a cause. It reads the messages of released controllers.
func causeOfFrozenMessage(message string) supervisorv1.EndCause {
	word := strings.Fields(message)
	switch {
	case strings.HasPrefix(message, "cancelled by "):
		return supervisorv1.EndCause_END_CAUSE_CANCELLED
	case strings.HasPrefix(message, "requeued by "):
		return supervisorv1.EndCause_END_CAUSE_REQUEUED
	case strings.HasPrefix(message, "reached its time limit"):
		return supervisorv1.EndCause_END_CAUSE_TIME_LIMIT
	case !strings.HasPrefix(message, "node "):
		return supervisorv1.EndCause_END_CAUSE_OTHER
	case len(word) > 3 && word[2] == "is" && word[3] == "drained:":
		return supervisorv1.EndCause_END_CAUSE_DRAIN
	default:
		return supervisorv1.EndCause_END_CAUSE_NODE_FAILURE
	}
}

// batchStep is the number of the batch script's step.
const batchStep = "4294967291"

// value returns a variable of an environment; empty if it has none.
func value(env []string, name string) string {
	for _, v := range env {
		if found, ok := strings.CutPrefix(v, name+"="); ok {
			return found
		}
	}
	return ""
}

// milliseconds converts a time limit; what does not fit is as good as none.
func milliseconds(ms uint64) time.Duration {
	if ms > uint64(1<<63-1)/uint64(time.Millisecond)/2 {
		return 0
	}
	return time.Duration(ms) * time.Millisecond
}
