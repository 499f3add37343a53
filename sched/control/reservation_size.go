package control

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/preempt"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/reservations"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/sched/control/internal/liveness"
)

// replace returns the commands that keep reservations of a number of nodes at that size, and raises the alarm for those that are short.
// The planner keeps jobs off the claimed nodes from the moment of a failure. This loop acts once the failure has lasted.
func (u *upkeep) replace(v *fsm.View, at time.Time) (commands []*logv1.Command) {
	failedSince := map[uint32]time.Time{}
	hasLasted := func(node uint32) bool {
		n := v.Node(node)
		isOnlySilent := reservations.IsInService(n) && n.Suspect // Its jobs may still run, as they do in a large outage of the network.
		return !isOnlySilent && at.Sub(failedSince[node]) >= replaceNodeAfter
	}
	victims := map[uint32]bool{}
	var lacking []string
	for _, s := range reservations.Shortages(v, at.Unix()) {
		r := s.Reservation
		if !reservations.ReplacesNodes(r) {
			continue
		}
		for _, node := range s.Failed {
			if failedSince[node] = u.failed[node]; failedSince[node].IsZero() {
				failedSince[node] = at
			}
		}
		nodes := slices.Clone(r.Nodes)
		isShort := false
		for _, node := range s.Failed {
			isShort = isShort || hasLasted(node)
		}
		for _, c := range s.Claims {
			if c.IsFree && hasLasted(c.Failed) {
				nodes[slices.Index(r.Nodes, c.Failed)] = c.Node
			}
			for _, a := range c.Victims {
				if !victims[a.JobId] && hasLasted(c.Failed) && records.NoticeOf(a) == nil {
					commands = append(commands, preemptingFor(v, r, a))
				}
				victims[a.JobId] = true
			}
		}
		if !isShort {
			continue
		}
		if slices.Equal(nodes, r.Nodes) {
			if nodes = s.Relocation(v, at.Unix()); nodes == nil {
				nodes = u.chooseAnew(v, r, at)
			}
		}
		if entry := v.Entry(state.EntryReservation.Key(r.Name)); len(nodes) > 0 && u.mayPropose(entry, at) {
			commands = append(commands, givingNodes(entry, nodes))
			if !slices.ContainsFunc(nodes, func(node uint32) bool { return slices.Contains(s.Failed, node) }) {
				continue
			}
		}
		d := s.Describe(v)
		lacking = append(lacking, fmt.Sprintf("reservation %s lacks %d of %d nodes (%s): %s", r.Name, d.FailedCount, r.NodeCount, d.FailedNodeList, d.Message))
	}
	if u.failed = failedSince; len(failedSince) == 0 {
		u.proposed = nil
	}
	if more := len(lacking) - namedNodes; more > 0 {
		lacking = append(lacking[:namedNodes], fmt.Sprintf("%d more reservations lack nodes", more))
	}
	u.r.alarm("reservations", strings.Join(lacking, ". "))
	return append(commands, sparingOthers(v, victims)...)
}

// proposal is a change of a reservation's nodes that the leader has proposed.
type proposal struct {
	// of is the revision of the reservation that was to be changed.
	of state.Rev
	at time.Time
}

// mayPropose spaces the changes of a reservation that Apply refuses, and notes the one that it allows.
func (u *upkeep) mayPropose(e *logv1.Entry, at time.Time) bool {
	next := proposal{of: state.RevOf(e.Revision), at: at}
	if last := u.proposed[e.Key]; last.of == next.of && at.Sub(last.at) < checkFlagsEvery {
		return false
	}
	if u.proposed == nil {
		u.proposed = map[string]proposal{}
	}
	u.proposed[e.Key] = next
	return true
}

// chooseAnew returns a whole new set of nodes for a reservation that finds no single replacement; nil if there is none. A reservation of
// one block may move to another while no job runs in it, and one of cores or GPUs may divide them differently.
func (u *upkeep) chooseAnew(v *fsm.View, r *apiv1.Reservation, at time.Time) []uint32 {
	if !r.OneBlock && len(r.Shares) == 0 || at.Sub(u.tried[r.Name]) < replaceNodeAfter {
		return nil
	}
	u.tried[r.Name] = at
	for a := range v.LiveAttempts() {
		if r.OneBlock && a.Reservation == r.Name && liveness.IsLive(a) {
			return nil
		}
	}
	nodes, _ := reservations.ChooseNodes(v, r) // The alarm says what is lacking.
	if r.OneBlock && slices.ContainsFunc(nodes, func(node uint32) bool { return slices.Contains(r.Nodes, node) }) {
		return nil // The block's free nodes were found unsuitable.
	}
	return nodes
}

// preemptingFor is the notice for a job whose node a reservation needs. It names no preempting job, which tells it from other preemptions.
func preemptingFor(v *fsm.View, r *apiv1.Reservation, a *apiv1.Attempt) *logv1.Command {
	return &logv1.Command{Op: &logv1.Command_NoticeAttempt{NoticeAttempt: &logv1.NoticeAttempt{
		JobId: a.JobId, Fence: a.Fence, Cause: apiv1.NoticeCause_NOTICE_CAUSE_PREEMPTION, LeadS: preempt.Of(v, reservations.BookOf(v)).Yield(a).GraceS,
		Sentence: fmt.Sprintf("job %d is preempted because reservation %s needs a replacement for a failed node", a.JobId, r.Name),
	}}}
}

// sparingOthers withdraws the notices of preemptingFor from the jobs that are no victims any more.
func sparingOthers(v *fsm.View, victims map[uint32]bool) (commands []*logv1.Command) {
	for a := range v.LiveAttempts() {
		n := records.NoticeOf(a)
		isForReservation := n.GetCause() == apiv1.NoticeCause_NOTICE_CAUSE_PREEMPTION && n.ForJob == 0
		if isForReservation && !victims[a.JobId] && liveness.IsLive(a) {
			commands = append(commands, withdrawing(a, n))
		}
	}
	return commands
}
