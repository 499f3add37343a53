package site

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/e2e/harness/fatal"
	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/sched/control"
)

const (
	day = 24 * time.Hour
	// The leader takes a turn after each event, every busyTick while something is unsettled, and otherwise every idleTick.
	busyTick, idleTick = 30 * time.Second, 6 * time.Hour
	// chargeEvery is how often a charge of the running jobs is committed. The others are dropped, which saves much time.
	chargeEvery = 6 * time.Hour
	// maxRounds bounds the leader's decisions in one turn.
	maxRounds = 100
	// grace is the site's preempt_grace_s.
	grace = 2 * time.Minute
)

var (
	epoch      = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	controller = &apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_MEMBER, Name: "c1"}
	root       = &apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_USER, Name: "root"}
)

// world is a site in virtual time.
type world struct {
	t   *testing.T
	rng *rand.Rand
	now time.Time
	// agenda is in the order of time. Until busyUntil, the leader takes a turn every busyTick.
	agenda    []event
	busyUntil time.Time
	charged   time.Time

	machine *fsm.Machine
	leader  *control.Manual
	// index is that of the last entry, and published that of the view.
	index, published, term uint64
	// view is the newest state, and followed the last one that the nodes have acted on.
	view, followed *fsm.View

	// nodes is indexed by node number, from 1.
	nodes []*node
	jobs  map[uint32]*job
	teams []*team
	// names counts the reservations, which are named by it.
	names int
	// listed are the reservations, as of a revision.
	listed   []*apiv1.Reservation
	listedAt state.Rev

	// story has what happened, for the report of a violation. violation is the first one; it ends the run of the world.
	story     []string
	violation *violation
	counts    counts
}

type event struct {
	at time.Time
	do func()
}

func newWorld(t *testing.T, seed uint64, nodes int) *world {
	w := &world{t: t, rng: rand.New(rand.NewPCG(seed, 0)), now: epoch, machine: fsm.New(), jobs: map[uint32]*job{}, counts: counts{}}
	w.elect()
	bootstrap := &logv1.Bootstrap{Incarnation: 1, ClusterId: "site", Configuration: initialConfiguration()}
	w.must(controller, &logv1.Command{Op: &logv1.Command_Bootstrap{Bootstrap: bootstrap}})
	w.followed = w.view
	w.startNodes(nodes)
	w.foundTeams()
	return w
}

// elect begins a term, which forgets all that the leader had in memory.
func (w *world) elect() {
	w.term++
	w.leader = control.NewManual(controller.Name, w.term, w.now, control.Faults{})
	w.stayBusy(2 * time.Minute)
}

func (w *world) tell(format string, args ...any) {
	w.story = append(w.story, w.now.Format("Jan 02 15:04:05 ")+fmt.Sprintf(format, args...))
}

func (w *world) at(t time.Time, do func()) {
	i, _ := slices.BinarySearchFunc(w.agenda, t.Add(1), func(e event, t time.Time) int { return e.at.Compare(t) })
	w.agenda = slices.Insert(w.agenda, i, event{t, do})
}

func (w *world) after(d time.Duration, do func()) { w.at(w.now.Add(d), do) }

// repeat does something again and again, at random times.
func (w *world) repeat(meanGap time.Duration, do func()) {
	w.after(time.Duration(w.rng.ExpFloat64()*float64(meanGap)).Truncate(time.Second), func() {
		do()
		w.repeat(meanGap, do)
	})
}

func (w *world) stayBusy(d time.Duration) { w.busyUntil = latest(w.busyUntil, w.now.Add(d)) }

func latest(times ...time.Time) time.Time { return slices.MaxFunc(times, time.Time.Compare) }

func (w *world) between(least, most time.Duration) time.Duration {
	return (least + time.Duration(w.rng.Int64N(int64(most-least)))).Truncate(time.Second)
}

func (w *world) chance(percent int) bool { return w.rng.IntN(100) < percent }

func oneOf[T any](w *world, choices ...T) T { return choices[w.rng.IntN(len(choices))] }

func seconds(d time.Duration) uint32 { return uint32(d / time.Second) }

func duration(seconds uint32) time.Duration { return time.Duration(seconds) * time.Second }

// runFor skips the time in which nothing happens.
func (w *world) runFor(d time.Duration) {
	for end := w.now.Add(d); w.now.Before(end) && w.violation == nil; {
		w.now = w.nextTurn(end)
		w.syncNodes()
		w.saveForReviews()
		for len(w.agenda) > 0 && !w.agenda[0].at.After(w.now) {
			e := w.agenda[0]
			w.agenda = w.agenda[1:]
			e.do()
			w.publish()
		}
		w.lead()
		w.judge()
	}
}

// nextTurn returns the next time at which an event, a tick or one of the state's timers is due.
func (w *world) nextTurn(next time.Time) time.Time {
	consider := func(t time.Time) {
		if t.After(w.now) && t.Before(next) {
			next = t
		}
	}
	considerEnd := func(t time.Time) {
		consider(t.Add(-grace))
		consider(t)
		consider(t.Add(time.Second))
	}
	consider(w.now.Add(idleTick))
	if w.now.Before(w.busyUntil) {
		consider(w.now.Add(busyTick))
	}
	if len(w.agenda) > 0 {
		consider(latest(w.agenda[0].at, w.now.Add(time.Second)))
	}
	for _, r := range w.reservations() {
		start, end := w.occurrence(r)
		considerEnd(start)
		considerEnd(end)
	}
	for j := range w.view.ActiveJobs() {
		for _, timer := range []*timestamppb.Timestamp{j.Status.NotBefore, j.Status.ReviewTime, j.Spec.BeginTime, j.Spec.Deadline} {
			consider(timer.AsTime().Add(time.Second))
		}
		a := w.attemptOf(j)
		if n := records.NoticeOf(a); n != nil {
			consider(n.Time.AsTime().Add(duration(n.LeadS)))
		}
		if end, isLimited := shownEnd(j); isLimited && w.jobs[j.Id].team != nil {
			considerEnd(end)
		}
	}
	return next
}

// lead lets the leader decide, and the nodes act, until nothing is left to decide.
func (w *world) lead() {
	w.followState()
	w.decide(w.leader.Watch(w.view, w.now))
	w.leader.AskWitnesses(w.answerAsWitness)
	for range maxRounds {
		before := w.index
		w.followState()
		w.decide(w.leader.Tend(w.view, w.now))
		w.decide(w.leader.Start(w.view, w.now))
		w.decide(w.leader.Plan(w.view, w.now))
		if w.index == before {
			return
		}
	}
	w.violate(sanity, nil, "the leader's decisions do not converge")
}

func (w *world) decide(commands []*logv1.Command) {
	for _, command := range commands {
		if command.GetTick().GetCharge() {
			if w.now.Sub(w.charged) < chargeEvery {
				continue
			}
			w.charged = w.now
		}
		if command.GetReleaseNodes() != nil {
			w.after(3*time.Second, func() {}) // The planner leaves the job alone for a moment.
		}
		refusal := w.try(controller, command)
		if place := command.GetPlace(); place != nil {
			w.leader.Placed(place.JobId, refusal != nil, false, w.now)
		}
		// The leader tries again after a pause. A limit may refuse spares for weeks, and nothing waits for them.
		if refusal != nil && command.GetChangeSpares() == nil {
			w.stayBusy(time.Minute)
		}
	}
}

// try commits a command, and returns its refusal if there is one.
func (w *world) try(who *apiv1.Principal, command *logv1.Command) *apiv1.ErrorDetail {
	result := w.commit(who, command)
	refusal := result.Refusal
	if len(result.Refusals) > 0 {
		refusal = cmp.Or(refusal, result.Refusals[0])
	}
	if refusal != nil {
		w.tell("  %T of %s is refused: %s", command.Op, who.Name, refusal.Sentence)
	}
	return refusal
}

func (w *world) must(who *apiv1.Principal, command *logv1.Command) {
	if refusal := w.try(who, command); refusal != nil {
		w.t.Fatalf("%v is refused: %v", command, refusal)
	}
}

func (w *world) commit(who *apiv1.Principal, command *logv1.Command) *logv1.Result {
	defer w.publish()
	return w.apply(who, command)
}

func (w *world) publish() {
	if w.published != w.index {
		w.view, w.published = w.machine.Publish(), w.index
	}
}

func (w *world) apply(who *apiv1.Principal, command *logv1.Command) *logv1.Result {
	command.Principal, command.Level, command.ProposedAt = who, level.Max, timestamppb.New(w.now)
	encoded, err := proto.Marshal(&logv1.Batch{Commands: []*logv1.Command{command}})
	fatal.On(w.t, err)
	w.index++
	results, err := w.machine.Apply(w.index, w.term, encoded)
	fatal.On(w.t, err)
	return results[0]
}
