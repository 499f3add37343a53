package fsm

import (
	"fmt"
	"slices"

	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/parts/attempts"
	"github.com/muster-hpc/muster/fsm/parts/devices"
	"github.com/muster-hpc/muster/fsm/parts/launch"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/shape"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/suspension"
)

// CheckInvariants recomputes from the records what must hold in every published state, and returns the first violation: the
// single ownership of devices and attempts (guarantee G2), the order of attempts, and that indexes, counters and the digest say
// what the tables say. It looks at everything, so it is for tests.
func CheckInvariants(v *View) error {
	if v.Digest() != v.Recompute() {
		return fmt.Errorf("the digest is %016x, recomputed %016x", v.Digest(), v.Recompute())
	}
	if err := v.CheckIndexes(); err != nil {
		return err
	}
	for job := range v.Jobs(0) {
		if err := checkJob(v, job); err != nil {
			return fmt.Errorf("job %d: %w", job.Id, err)
		}
	}
	if err := checkArrays(v); err != nil {
		return err
	}
	if err := checkPoolInvariants(v); err != nil {
		return err
	}
	return checkDevices(v)
}

// checkJob checks a job against its attempts and steps.
func checkJob(v *View, job *apiv1.Job) error {
	attempts := slices.Collect(v.Attempts(job.Id))
	if len(attempts) != int(job.Status.Attempt) {
		return fmt.Errorf("it has %d attempts and says %d", len(attempts), job.Status.Attempt)
	}
	var open *apiv1.Attempt // an attempt that some node has not accounted for
	var last apiv1.AttemptState
	for i, a := range attempts {
		if int(a.Number) != i+1 {
			return fmt.Errorf("attempt %d follows attempt %d", a.Number, i)
		}
		if open != nil && (a.StartTime != nil || v.Level() < level.Recovery) {
			return fmt.Errorf("attempt %d started before cleanup of attempt %d was confirmed on nodes %v", a.Number, open.Number, open.Unaccounted)
		}
		if open != nil && slices.ContainsFunc(records.NodesOf(a.Placement), func(n uint32) bool { return records.IsLive(a) && slices.Contains(open.Unaccounted, n) }) {
			return fmt.Errorf("attempt %d has a node that has not confirmed cleanup of attempt %d", a.Number, open.Number)
		}
		if err := checkAttempt(v, a); err != nil {
			return fmt.Errorf("attempt %d: %w", a.Number, err)
		}
		if err := checkRecovering(v, job, a); err != nil {
			return fmt.Errorf("attempt %d: %w", a.Number, err)
		}
		if last = a.State; last != records.AttemptEnded {
			open = a
		}
	}
	s := job.Status
	var consistent bool
	switch {
	case last == records.AttemptPreparing:
		consistent = s.State == records.JobConfiguring && !s.Completing
	case last == records.AttemptRunning:
		consistent = s.State == records.JobRunning && !s.Completing
	case open != nil:
		consistent = (s.State == records.JobConfiguring || s.State == records.JobRunning) && s.Completing
	default:
		consistent = (s.State == records.JobPending || state.Ended(s.State)) && !s.Completing
	}
	if !consistent {
		return fmt.Errorf("it is %s (completing: %t) and its last attempt is %s", s.State, s.Completing, last)
	}
	if err := checkBudget(job, attempts); err != nil {
		return err
	}
	return checkLedger(v, job)
}

func checkAttempt(v *View, a *apiv1.Attempt) error {
	inPlace := records.NodesOf(a.Placement)
	live := a.State == records.AttemptPreparing || a.State == records.AttemptRunning
	if live {
		// Only what runs and does not stop itself outlives the silence of its node, and with it the epoch.
		endures := a.State == records.AttemptRunning && !v.Job(a.JobId).Spec.AutomaticRecovery
		for i, number := range inPlace {
			n := v.Node(number)
			same := n.State == records.NodeUp && n.Epoch == a.Placement.Epochs[i]
			silent := endures && n.Epoch > a.Placement.Epochs[i] && (n.State == records.NodeUp || n.LostOnSilence)
			if a.State == records.AttemptRunning && v.Job(a.JobId).Spec.NoKill && !slices.Contains(a.Unaccounted, number) {
				continue // lost: it goes on without it
			}
			if records.IsVacant(a, number) {
				continue
			}
			if !slices.Contains(a.Unaccounted, number) || !same && !silent {
				return fmt.Errorf("it is live on node %d (epoch %d of %d, %s, unaccounted nodes %v)", number, a.Placement.Epochs[i], n.Epoch,
					n.State, a.Unaccounted)
			}
		}
	}
	if s := a.Suspension; suspension.Holds(s) != (live && (s.GetByOperator() || len(devices.Preemptors(v, a)) > 0)) {
		return fmt.Errorf("it is %s, jobs %v have CPUs of it, and its suspension is %v", a.State, devices.Preemptors(v, a), s)
	}
	if !live && a.OutputsBlob != "" && a.FinalState != records.JobCompleted {
		return fmt.Errorf("it has outputs and did not end well: %s", a.FinalState)
	}
	if (len(a.Unaccounted) == 0 && !a.AwaitsVerdict) != (a.State == records.AttemptEnded) {
		return fmt.Errorf("it is %s with unaccounted nodes %v", a.State, a.Unaccounted)
	}
	for _, number := range a.Unaccounted {
		if h, _ := records.HeldOn(a, number); h == nil {
			return fmt.Errorf("node %d has not confirmed its cleanup and holds nothing of it", number)
		}
	}
	if err := checkStepDevices(v, a); err != nil {
		return err
	}
	for step := range v.AttemptSteps(a.JobId, a.Number) {
		ended := state.StepEnded(step.State)
		switch {
		case ended != (len(step.Unreported) == 0):
			return fmt.Errorf("step %d is %s with unreported nodes %v", step.Id, step.State, step.Unreported)
		case !ended && !live && !step.Ending:
			return fmt.Errorf("step %d is not being ended", step.Id)
		case step.State == apiv1.StepState_STEP_STATE_RUNNING && attempts.AwaitsFormerHolder(a, step):
			return fmt.Errorf("step %d runs in a slot whose former node has not confirmed its cleanup", step.Id)
		case !ended && a.State == records.AttemptEnded:
			return fmt.Errorf("step %d outlives it", step.Id)
		}
	}
	return nil
}

// checkStepDevices checks that the steps of an attempt have devices of the attempt, and none twice unless they overlap.
func checkStepDevices(v *View, a *apiv1.Attempt) error {
	if v.Level() < level.Launch {
		return nil
	}
	uses := make(map[uint32]*shape.Hold)
	var wrong error
	for step := range v.LiveSteps(a.JobId, a.Number) {
		for _, g := range step.Placement.Groups {
			for _, number := range g.Nodes {
				if a.Membership != nil && !slices.Contains(step.Unreported, number) {
					continue // It may have left the attempt.
				}
				h, _ := records.HeldOn(a, number)
				if h == nil || shape.Without(g.CpuMask, h.CPUs) != nil || shape.Without(g.GpuMask, h.GPUs) != nil || shape.GresWithout(g.Gres, h.Gres) != nil {
					return fmt.Errorf("step %d has devices of node %d that it has not", step.Id, number)
				}
			}
		}
		if step.Id == BatchStep {
			continue
		}
		launch.HoldOf(step, func(number uint32, h shape.Hold) {
			u := uses[number]
			if u == nil {
				u = &shape.Hold{}
				uses[number] = u
			}
			if shape.Overlap(u.CPUMask, h.CPUMask) || shape.Overlap(u.GPUMask, h.GPUMask) || shape.GresOverlap(u.Gres, h.Gres) {
				wrong = fmt.Errorf("step %d has devices of node %d that another step has for itself", step.Id, number)
			}
			u.CPUMask, u.GPUMask, u.Gres = shape.Union(u.CPUMask, h.CPUMask), shape.Union(u.GPUMask, h.GPUMask), shape.GresUnion(u.Gres, h.Gres)
			if u.MemoryMB += h.MemoryMB; h.MemoryMB > 0 {
				if has, _ := records.HeldOn(a, number); has.MemoryMB > 0 && u.MemoryMB > has.MemoryMB {
					wrong = fmt.Errorf("steps have %d MiB of node %d for themselves; it has %d", u.MemoryMB, number, has.MemoryMB)
				}
			}
		})
	}
	return wrong
}

// checkDevices recomputes what every node has given away.
func checkDevices(v *View) error {
	type use struct {
		cpus, gpus []uint64
		memory     uint64
		gres       []*apiv1.GresShare
		owners     []uint64
		lent       []uint64
	}
	uses := make(map[uint32]*use)
	own := func(a *apiv1.Attempt, number uint32, h *records.Held) error {
		u := uses[number]
		if u == nil {
			u = &use{}
			uses[number] = u
		}
		contested := slices.ContainsFunc(u.owners, func(owner uint64) bool {
			o := v.Attempt(state.UnpackAttempt(owner))
			return shape.Overlap(records.CPUsOn(o, number), h.CPUs) && !records.IsSuspendedFor(o, a.JobId) && !records.IsSuspendedFor(a, o.JobId)
		})
		u.lent = shape.Union(u.lent, shape.Common(u.cpus, h.CPUs))
		if contested || shape.Overlap(u.gpus, h.GPUs) || shape.GresOverlap(u.gres, h.Gres) {
			return fmt.Errorf("devices of node %d belong to job %d, attempt %d, and to another of %v too", number, a.JobId, a.Number, u.owners)
		}
		u.cpus, u.gpus, u.memory = shape.Union(u.cpus, h.CPUs), shape.Union(u.gpus, h.GPUs), u.memory+h.MemoryMB
		u.gres = shape.GresUnion(u.gres, h.Gres)
		u.owners = append(u.owners, state.PackAttempt(a.JobId, a.Number))
		return nil
	}
	for j := range v.Jobs(0) {
		for a := range v.Attempts(j.Id) {
			for _, number := range a.Unaccounted {
				h, _ := records.HeldOn(a, number)
				if err := own(a, number, h); err != nil {
					return err
				}
			}
			for _, l := range a.Kept {
				if err := own(a, l.Node, &records.Held{CPUs: l.CpuMask, GPUs: l.GpuMask, MemoryMB: l.MemoryMb, Gres: l.Gres}); err != nil {
					return err
				}
				if !devices.IsKeptUsable(v.Node(l.Node), l) {
					return fmt.Errorf("node %d is kept for job %d and of no use to it", l.Node, j.Id)
				}
			}
		}
	}
	for n := range v.Nodes() {
		u := uses[n.Number]
		if u == nil {
			u = &use{}
		}
		slices.Sort(u.owners)
		if !slices.Equal(shape.Trim(u.lent), shape.Trim(n.CpusLentMask)) {
			return fmt.Errorf("node %s says that CPUs %x are lent; its attempts say %x", n.Spec.Name, n.CpusLentMask, u.lent)
		}
		if !slices.Equal(u.owners, n.Owners) || !slices.Equal(shape.Trim(u.cpus), shape.Trim(n.CpusAllocatedMask)) ||
			!slices.Equal(shape.Trim(u.gpus), shape.Trim(n.GpusAllocatedMask)) || u.memory != n.MemoryAllocatedMb ||
			shape.Count(u.cpus) != uint64(n.CpusAllocated) || !shape.GresEqual(u.gres, n.GresAllocated) {
			return fmt.Errorf("node %s says owners %v, CPUs %x, GPUs %x, memory %d, %v; its attempts say %v, %x, %x, %d, %v", n.Spec.Name,
				n.Owners, n.CpusAllocatedMask, n.GpusAllocatedMask, n.MemoryAllocatedMb, n.GresAllocated, u.owners, u.cpus, u.gpus, u.memory, u.gres)
		}
	}
	return nil
}
