package supervise

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"os/signal"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/muster-hpc/muster/node/run"
	"github.com/muster-hpc/muster/node/run/cgroup"
	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"
)

// Times are the supervisor's bounds.
type Times struct {
	// Leftover is how long other processes may outlive the last task before they are killed: pipelines may finish, daemons may not stay.
	Leftover time.Duration
	// Drain is how long an srun outlives the KILL of its script, to write the last output of its own step.
	Drain time.Duration
	// Linger is how long a supervisor waits to be dismissed after the result is on disk. A restarting agent may still ask.
	Linger time.Duration
	// Orphan is how long a step that was not started waits while no agent is connected. Ending it loses no work.
	Orphan time.Duration
	// KillAgain is the first pause between rounds of KILL, doubled up to KillAgainMax. Processes may be forked meanwhile.
	KillAgain, KillAgainMax time.Duration
	// Stuck is how long after the first KILL the state says which process does not end; Abandon is how long until a
	// step ends without processes that nothing can end. Brief uninterruptible sleep is normal.
	Stuck, Abandon time.Duration
	// WriteAgain is the pause between tries to write the result. The tries never end, because the result exists nowhere else.
	WriteAgain time.Duration
}

// DefaultTimes are the bounds in production.
var DefaultTimes = Times{
	Leftover: 500 * time.Millisecond, Drain: 5 * time.Second, Linger: time.Minute, Orphan: 30 * time.Minute,
	KillAgain: 5 * time.Millisecond, KillAgainMax: 500 * time.Millisecond,
	Stuck: 10 * time.Second, Abandon: time.Minute, WriteAgain: time.Second,
}

// supervisor is the state of the loop; nothing else touches it.
type supervisor struct {
	log    *slog.Logger
	times  Times
	write  func(dir string, state *supervisorv1.StepState) error
	plan   *supervisorv1.StepPlan
	main   mainThread
	server *server
	alarm  *alarm
	tree   tree
	input  *input
	notice *notices
	tasks  []*task
	mpi    *manager // nil unless the tasks have a process manager
	reason string   // why its MPI processes cannot go on, where that was found here
	alive  *alive   // nil unless others may ask

	containers []*container

	phase    supervisorv1.Phase // 0 while preparing
	opening  opening
	ready    *prepared
	sentence string
	users    bool
	started  bootTime // at exec
	// startedAt is the same by the node's clock, finished is when the last process ended.
	startedAt time.Time
	finished  bootTime
	warnings  []*warning
	// first is the first task that ended with an error by itself.
	first    *supervisorv1.FirstFailure
	cpus     *binding // nil before the first execution
	unbound  bool     // tasks could not be bound
	complete bool     // executedAll was done
	asides   chan func()
	// fault is called at named points, for tests that stop the supervisor there.
	fault func(point string)

	// held are answers, and deferred are requests, that wait until the preparation is over.
	held     []heldAnswer
	deferred []request

	deadline    bootTime // of the lease
	deadlineHit bool
	witness     witness
	witnessed   bootTime      // the last deadline that it found
	limit       time.Duration // time limit; 0 means none
	limitHit    bool
	suspension  suspension
	signals     uint32   // last ordinal
	ending      bool     // the supervisor ends the tasks
	noticed     bool     // the reason for the end was written
	killAt      bootTime // KILL is due
	killed      bootTime // of the first KILL; 0 before
	killAgain   bootTime
	killBackoff *wake.Backoff
	period      gracePeriod
	leftovers   leftovers
	savesAt     bootTime           // of the next look at the saves of the tasks
	writeAgain  bootTime           // the result is written again
	empty       bool               // no process is left
	abandoned   []cgroup.Process   // processes that outlive the step
	last        supervisorv1.Phase // the final phase once it is certain; it may wait for the disk
	trouble     string             // why the result is not on disk
	leaveAt     bootTime           // after the end
	orphanAt    bootTime
	dismissed   bool
	changed     bool
	// kills is nil unless the tasks have started without cgroups.
	kills *killWatch
}

type heldAnswer struct {
	to    *conn
	id    uint64
	error string
}

// loop runs until the supervisor may leave.
func (s *supervisor) loop() error {
	children := make(chan os.Signal, 1)
	signal.Notify(children, unix.SIGCHLD)
	defer signal.Stop(children)
	ignored := make(chan os.Signal, 1)
	signal.Notify(ignored, unix.SIGTERM, unix.SIGHUP, unix.SIGINT, unix.SIGQUIT, unix.SIGUSR1, unix.SIGUSR2)
	defer signal.Stop(ignored)
	preparation := make(chan func(), 1)
	if s.phase == supervisorv1.Phase_PHASE_UNSPECIFIED {
		go func() {
			p, f := prepare(s.plan, &s.opening, s.log)
			preparation <- func() { s.prepared(p, f) }
		}()
	}
	for {
		s.reap()
		s.tick(now())
		s.publish()
		if s.leaveAt.reached(now()) {
			s.dismissed, s.leaveAt = true, 0
		}
		var gone <-chan struct{}
		if s.dismissed {
			if gone = s.mpi.gone(); gone == nil {
				return nil
			}
		}
		if err := s.alarm.at(s.next()); err != nil {
			return err
		}
		var act func()
		select {
		case <-children:
		case <-s.alarm.c:
			s.alarm.fired()
		case sig := <-ignored:
			s.log.Info("ignoring a signal: signals to the supervisor do not stop the step", "signal", sig.String())
		case act = <-preparation:
		case <-s.opening.due(s.phase):
			act = s.tellOpening
		case act = <-s.asides:
		case act = <-s.mpi.done():
		case <-s.mpi.hearing():
			act = s.mpi.quiet
		case <-gone:
			return nil
		case <-s.input.done:
			act = func() {
				for _, r := range s.input.finished() {
					s.handle(r)
				}
				s.changed = true
			}
		case r := <-s.server.requests:
			act = func() { s.handle(r) }
		}
		if act != nil {
			s.tick(now()) // What is due comes before what is asked.
			act()
		}
	}
}

func now() bootTime { return bootTime(run.BootNow()) }

// prepared takes what the preparation found.
func (s *supervisor) prepared(p *prepared, f *fault) {
	switch {
	case s.over(): // It was ended meanwhile.
		p.close()
		if p != nil {
			p.groups.remove(s.log)
		}
		return
	case f != nil:
		s.fail(f)
	default:
		if f := s.manage(p); f != nil {
			p.close()
			p.groups.remove(s.log)
			s.fail(f)
			return
		}
		s.ready, s.sentence, s.phase = p, p.sentence, supervisorv1.Phase_PHASE_PREPARED
		s.input.pipes = p.pipes
		s.answerAlive()
		s.fault("prepared")
		s.settle()
	}
}

// settle answers what waited for the phase.
func (s *supervisor) settle() {
	s.changed = true
	if s.phase == supervisorv1.Phase_PHASE_UNSPECIFIED {
		return
	}
	held, deferred := s.held, s.deferred
	s.held, s.deferred = nil, nil
	for _, h := range held {
		s.answer(h.to, h.id, h.error)
	}
	for _, r := range deferred {
		s.handle(r)
	}
}

// over reports whether the end is certain, and final whether it is on disk too.
func (s *supervisor) over() bool  { return s.last != supervisorv1.Phase_PHASE_UNSPECIFIED }
func (s *supervisor) final() bool { return s.over() && s.phase == s.last }

// executed reports whether tasks were executed.
func (s *supervisor) executed() bool { return s.started != 0 }

// next is when the loop must wake without being asked.
func (s *supervisor) next() bootTime {
	t := sooner(s.leaveAt, s.writeAgain)
	if s.over() {
		return t
	}
	if s.plan.GetStopsItself() && !s.deadlineHit {
		t = sooner(t, s.deadline)
	}
	t = sooner(sooner(t, s.limitAt()), sooner(s.warnAt(), sooner(s.asideAt(), s.witnessAt())))
	t = sooner(t, sooner(s.graceAt(), s.savesAt))
	if s.killed == 0 { // These lead to the first KILL only.
		t = sooner(t, sooner(s.killAt, s.leftovers.killAt))
	}
	return sooner(sooner(t, s.killAgain), sooner(s.orphanAt, s.suspension.again))
}

// limitAt is when the time limit is reached; 0 if it does not matter.
func (s *supervisor) limitAt() bootTime {
	if !s.executed() || s.limit == 0 || s.limitHit || s.ending {
		return 0
	}
	return s.afterRunning(s.limit)
}

// tick does what is due.
func (s *supervisor) tick(now bootTime) {
	if s.writeAgain.reached(now) {
		s.record()
	}
	if s.over() {
		return
	}
	if s.plan.GetStopsItself() && !s.deadlineHit && s.deadline.reached(now) {
		s.deadlineHit = true
		s.log.Warn("the lease deadline passed")
		s.say("The lease deadline of this node passed; the step was ended so that it can run elsewhere.")
		s.end(0, s.words("DUE TO NODE FAILURE"))
		if s.ready != nil {
			s.ready.groups.killSessions(s.log)
		}
	}
	if s.suspension.again.reached(now) {
		s.stopAll(now)
	}
	s.tickWitness(now)
	if s.tickSaves(now); s.over() {
		return
	}
	if s.tickGrace(now); s.over() {
		return
	}
	s.tickWarnings(now)
	s.tickAsides(now)
	if s.limitAt().reached(now) {
		s.limitHit, s.leftovers.letSave = true, true
		s.end(s.grace(), s.words("DUE TO TIME LIMIT"))
	}
	firstKill := s.killed == 0 && (s.killAt.reached(now) || s.leftovers.killAt.reached(now))
	if (firstKill && !s.killAllButSrun(now)) || s.killAgain.reached(now) {
		s.kill(now)
	}
	s.tickOrphan(now)
}

// tickOrphan ends a step that was not started when nobody came back for it.
func (s *supervisor) tickOrphan(now bootTime) {
	if s.executed() || s.over() {
		s.orphanAt = 0
		return
	}
	switch {
	case s.server.connected(), s.orphanAt == 0: // Connections that close do not wake the loop: look again.
		s.orphanAt = now.add(s.times.Orphan)
	case s.orphanAt.reached(now):
		s.fail(&fault{sentence: fmt.Sprintf("No agent started the step within %v.", s.times.Orphan)})
	}
}

// grace is the plan's time between TERM and KILL.
func (s *supervisor) grace() time.Duration {
	return time.Duration(s.plan.GetKillGraceMs()) * time.Millisecond
}

// end ends the step: TERM now, KILL after the grace, or sooner if that was due already.
func (s *supervisor) end(grace time.Duration, line string) {
	if s.over() {
		return
	}
	s.changed = true
	if line != "" && !s.noticed {
		s.noticed = true
		s.print(0, line)
	}
	first := !s.ending
	s.ending = true
	if !s.executed() {
		s.seal(supervisorv1.Phase_PHASE_ENDED)
		return
	}
	s.phase = supervisorv1.Phase_PHASE_ENDING
	t := now()
	s.killAt = sooner(s.killAt, t.add(grace))
	if s.killed == 0 && s.killAt.reached(t) {
		s.kill(t)
	} else if first {
		s.terminateAtEnd()
	}
	s.resume()
}

// kill sends KILL to everything; it is repeated until nothing is left, because processes may be born meanwhile.
func (s *supervisor) kill(t bootTime) {
	if s.killed == 0 {
		s.killed, s.killBackoff = t, wake.NewBackoff(s.times.KillAgain, s.times.KillAgainMax)
		s.phase, s.changed = supervisorv1.Phase_PHASE_ENDING, true
	}
	for _, t := range s.tasks {
		t.epilogs = nil // they would be killed, too
	}
	s.tree.signal(s.groups(), unix.SIGKILL)
	s.ready.groups.kill(s.log)
	s.killAgain = t.add(s.killBackoff.NextBackOff())
	if s.killed.add(s.times.Stuck).reached(t) {
		s.complain(t)
	}
}

// complain says which processes do not end. Those that nothing can end are given up after a while, so that the step does
// not take for ever: they sleep in the kernel, which will end them before they execute another instruction.
func (s *supervisor) complain(t bootTime) {
	stuck := s.tree.stuck()
	if len(stuck) == 0 {
		return
	}
	if what := "A process did not exit after SIGKILL: " + cgroup.Describe(stuck) + "."; what != s.sentence {
		s.log.Error("processes did not exit", "what", cgroup.Describe(stuck))
		s.sentence, s.changed = what, true // TERM and limits have been said in the output.
	}
	sleeping := !slices.ContainsFunc(stuck, func(p cgroup.Process) bool { return p.State != uninterruptible })
	if sleeping && s.killed.add(s.times.Abandon).reached(t) {
		s.log.Error("the step ends without them", "what", cgroup.Describe(stuck))
		s.abandoned = stuck
		s.seal(supervisorv1.Phase_PHASE_ENDED)
	}
}

// uninterruptible is the letter of processes that sleep in the kernel whatever happens.
const uninterruptible = "D"

// groups are the process groups of tasks whose leaders are not reaped, so that their numbers are certain.
func (s *supervisor) groups() []int {
	var groups []int
	for _, t := range s.tasks {
		if t.pid != 0 && !t.reaped {
			groups = append(groups, t.pid)
		}
	}
	return groups
}

// reap collects what ended and sees whether the step did.
func (s *supervisor) reap() {
	if !s.executed() || s.over() {
		return
	}
	for {
		pid, status, used, empty, err := reap()
		if err != nil {
			s.log.Error("waiting for processes", "error", err)
			return
		}
		s.empty = empty
		if pid == 0 {
			break
		}
		// A task that waits for its prolog has no process yet, and is none of them.
		i := slices.IndexFunc(s.tasks, func(t *task) bool { return t.pid == pid && !t.reaped })
		if i < 0 {
			if !s.witnessEnded(pid, status) && !s.keeperEnded(pid, status) {
				s.asideEnded(pid, status)
			}
			continue
		}
		s.tasks[i].reaped = true
		if v := s.tasks[i].save; v.outlivesWrapper(pid, status) {
			v.endTask = func() { s.ended(i, exitOf(status), used) }
			continue
		}
		s.ended(i, exitOf(status), used)
	}
	s.judge()
}

// ended takes the end of a task's first process. A stage that could not execute its task has told why before.
func (s *supervisor) ended(i int, exit *apiv1.TaskExit, used *consumption) {
	t := s.tasks[i]
	s.changed = true
	s.fault("exited")
	defer s.follow(i)
	if t.exit == nil {
		exit.EndedBySupervisor = s.ending
		s.mpi.ended(t, exit)
		t.end(exit)
	}
	s.blame(t)
	t.usage = measured(s.ready.groups.usage(i), used)
	var verdict string
	switch {
	case t.usage.GetMemoryKills() > 0:
		verdict = s.ready.groups.verdict(t.plan.GetRank(), s.plan.GetNode())
	case t.bad() && !t.exit.EndedBySupervisor && s.kills.hasSeenKill():
		verdict = fmt.Sprintf("rank %d failed just after a process was killed for memory: all jobs on %s share one limit; "+
			"give its pod or its allocation more", t.plan.GetRank(), s.plan.GetNode())
	default:
		return
	}
	t.exit.OutOfMemory = true
	s.log.Warn("a task was OOM-killed", "rank", t.plan.GetRank(), "verdict", verdict)
	s.say(strings.ToUpper(verdict[:1]) + verdict[1:] + ".")
	s.print(i, s.voice()+verdict)
}

// judge draws the consequences of tasks that ended.
func (s *supervisor) judge() {
	s.releaseContainers()
	running, bad, unlaunched := 0, false, false
	for _, t := range s.tasks {
		if t.exit == nil {
			running++
		}
		bad = bad || t.bad()
		s.blame(t) // also one that was never executed
		unlaunched = unlaunched || t.exit.GetLaunchError() != ""
	}
	if running == 0 || s.ending {
		s.stopWitness() // nothing would end while it runs
	}
	if running == 0 {
		s.notePreemption()
		s.mpi.stopPMIx()
	}
	switch {
	case running == 0 && s.empty && !s.busy() && s.mpi.hears(): // it may be why the tasks of other nodes are to end
	case running == 0 && s.empty && !s.busy():
		s.seal(supervisorv1.Phase_PHASE_ENDED)
	case running == 0 && s.killed == 0 && !s.busy():
		s.awaitLeftovers()
	case running > 0 && !s.ending && (unlaunched || (bad && s.plan.GetKillOnBadExit() && !s.maySave())):
		s.end(s.grace(), "")
	}
}

// blame notes the first task that ended with an error by itself: the others often follow because it is gone.
func (s *supervisor) blame(t *task) {
	if s.first == nil && t.bad() && !t.exit.EndedBySupervisor {
		s.first, s.changed = &supervisorv1.FirstFailure{Rank: t.plan.GetRank(), UnixNs: time.Now().UnixNano(), StderrOffset: uint64(t.before)}, true
	}
}

// fail ends a step that cannot be started.
func (s *supervisor) fail(f *fault) {
	s.log.Error("the step cannot be prepared", "sentence", f.sentence, "users_fault", f.users)
	s.say(f.sentence)
	s.users = f.users
	for _, t := range s.tasks {
		// Slurm's exit of a job whose output cannot be opened is 0:53.
		t.end(&apiv1.TaskExit{Signal: 53, LaunchError: f.sentence})
	}
	s.seal(supervisorv1.Phase_PHASE_FAILED)
}

// seal makes the end final. From here on only the disk stands between the result and those who wait for it.
func (s *supervisor) seal(last supervisorv1.Phase) {
	s.last = last
	if s.executed() {
		s.finished = now()
	}
	for _, t := range s.tasks {
		if t.exit == nil { // It was never executed, or its end is not waited for.
			sig := unix.SIGTERM
			if s.deadlineHit || t.pid != 0 {
				sig = unix.SIGKILL
			}
			t.end(&apiv1.TaskExit{Signal: uint32(sig), EndedBySupervisor: true})
		}
	}
	s.input.close()
	s.mpi.close()
	s.alive.close()
	s.kills.stop()
	for _, c := range s.containers {
		c.closeSocket()
	}
	if s.ready != nil {
		s.ready.groups.remove(s.log)
	}
	written := s.ready.drain()
	written = s.notice.flush() && written
	if err := s.ready.finishSpools(); err != nil {
		s.say(fmt.Sprintf("The last output of tasks is lost: it cannot be written on the node (%s).", errnoText(err)))
	}
	if written {
		s.ready.close()
	}
	s.fault("sealed")
	s.record()
}

// record puts the result on disk and then lets it be told. A disk that is full or broken is tried again for as long as
// it takes: the outcome exists nowhere else. Only a directory that was removed is not waited for.
func (s *supervisor) record() {
	s.changed = true
	result := s.state()
	result.Phase = s.last
	t := now()
	linger := s.times.Linger
	err := s.write(".", result)
	if errors.Is(err, fs.ErrNotExist) {
		s.log.Error("the step's directory is gone, so its result cannot be reported", "error", err)
		linger, err = 0, nil
	}
	if err != nil {
		s.log.Error("the result cannot be written", "error", err)
		s.phase = supervisorv1.Phase_PHASE_ENDING
		s.trouble = fmt.Sprintf("All processes exited, but the result cannot be written (%s); retrying every %v.",
			errnoText(err), s.times.WriteAgain)
		s.writeAgain = t.add(s.times.WriteAgain)
	} else {
		s.log.Info("the step ended", "phase", s.last.String())
		s.phase, s.trouble, s.writeAgain = s.last, "", 0
		s.leaveAt = t.add(linger)
		s.fault("written")
	}
	s.settle()
}

// say adds a sentence to what the user should know.
func (s *supervisor) say(sentence string) {
	if s.sentence != "" {
		s.sentence += " "
	}
	s.sentence += sentence
	s.changed = true
}

// state is what is told.
func (s *supervisor) state() *supervisorv1.StepState {
	state := &supervisorv1.StepState{
		Version: run.Version, Phase: s.phase, TimeLimit: s.limitHit, Deadline: s.deadlineHit,
		Sentence: legible(s.sentence), UsersFault: s.users, Pid: uint32(s.tree.self), SignalsDelivered: s.signals,
		StartBootNs: int64(s.started), InputOffset: s.input.taken, PmiPort: s.mpi.told(), PmiWidth: s.mpi.preparedWidth(),
		Stuck: run.StuckProcesses(s.abandoned), EndBootNs: int64(s.finished), Warned: s.warned(), FirstFailure: s.first, Failure: legible(s.reason),
		AlivePort: s.alive.told(), WitnessedBootNs: int64(s.witnessed), Suspended: s.suspension.since != 0, SuspendedNs: int64(s.suspension.before),
		GraceSignalled: s.period.signalled, OpenedFiles: s.opening.told(),
	}
	if !s.startedAt.IsZero() {
		state.StartUnixNs = s.startedAt.UnixNano()
	}
	if s.ready != nil && s.ready.groups != nil {
		state.Limitations = s.ready.groups.missing
	}
	if s.trouble != "" {
		state.Sentence = s.trouble
	}
	for _, t := range s.tasks {
		state.Tasks = append(state.Tasks, t.state())
	}
	return state
}

// legible makes a text fit for a message, whatever bytes of the user are in it.
func legible(text string) string { return strings.ToValidUTF8(text, "?") }

// publish tells a change to everybody who watches.
func (s *supervisor) publish() {
	if s.changed && s.phase != supervisorv1.Phase_PHASE_UNSPECIFIED {
		s.changed = false
		s.server.tell(s.state())
	}
}
