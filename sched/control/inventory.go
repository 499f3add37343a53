package control

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/identity"
	"github.com/muster-hpc/muster/fsm/parts/launch"
	"github.com/muster-hpc/muster/fsm/parts/restore"
	"github.com/muster-hpc/muster/fsm/pools"
	"github.com/muster-hpc/muster/fsm/records"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

const (
	// maxAdoptionBytes leaves room in a log entry of 256 KiB for the rest of the command.
	maxAdoptionBytes = 240 << 10
	// maxNamedNodes bounds the nodes that a message names.
	maxNamedNodes = 50
)

// findings compares a restored state with the nodes' inventories. It proposes nothing and has no clock.
type findings struct {
	view    *fsm.View
	restore *logv1.Restore
	reports map[uint32]nodeReport
}

// placementKey names one placement of an attempt.
type placementKey struct {
	job, attempt, placement uint32
	incarnation             uint64
}

func keyOfPlacement(job uint32, fence *apiv1.Fence) placementKey {
	return placementKey{job: job, attempt: fence.GetAttempt(), placement: fence.GetPlacement(), incarnation: fence.GetIncarnation()}
}

func keyOfPast(past *logv1.PastAttempt) placementKey {
	return keyOfPlacement(past.GetJobId(), past.GetFence())
}

func foldNames(names []string) string {
	if len(names) > maxNamedNodes {
		return fmt.Sprintf("%s and %d more", notation.Fold(names[:maxNamedNodes]), len(names)-maxNamedNodes)
	}
	return notation.Fold(names)
}

// awaitedNodes returns the names of the nodes that have not reported, unless an operator or the power fence has declared them down.
func (f *findings) awaitedNodes() []string {
	var names []string
	for n := range f.view.Nodes() {
		_, reported := f.reports[n.Number]
		declaredDown := n.State != apiv1.NodeState_NODE_STATE_UP && !n.LostOnSilence
		if !reported && !declaredDown {
			names = append(names, n.Spec.Name)
		}
	}
	return names
}

// isLateNode reports whether a node joined in the lost part of the history.
func (f *findings) isLateNode(number uint32) bool {
	since := f.reports[number].GetKnownSince()
	return number > f.restore.LastNodeNumber && since != nil && since.Incarnation < f.restore.Incarnation
}

// missingLateNodes counts the nodes that joined in the lost part of the history, as far as others heard, and have not reported.
func (f *findings) missingLateNodes() int {
	highest, reported := f.restore.LastNodeNumber, 0
	for number, report := range f.reports {
		highest = max(highest, report.LastNodeNumber)
		if f.isLateNode(number) {
			reported++
		}
	}
	return max(0, int(highest-f.restore.LastNodeNumber)-reported)
}

// describeGaps says why the reports may lack an attempt that was started after the restored state; empty if they cannot.
func (f *findings) describeGaps() string {
	var silent, poweredOff, forgetful []string
	for n := range f.view.Nodes() {
		report, reported := f.reports[n.Number]
		isKnown := n.Number <= f.restore.LastNodeNumber
		switch {
		case !reported && pools.IsOff(n):
			poweredOff = append(poweredOff, n.Spec.Name)
		case !reported:
			silent = append(silent, n.Spec.Name)
		case !isKnown && report.KnownSinceFirstJoin:
		case report.KnownSince == nil || records.CompareRevisions(report.KnownSince, f.restore.StateRevision) > 0:
			forgetful = append(forgetful, n.Spec.Name)
		}
	}
	var gaps []string
	if len(silent) > 0 {
		gaps = append(gaps, foldNames(silent)+" did not report")
	}
	if len(poweredOff) > 0 { // No restore waits for them, but a machine that came and went has taken its records with it.
		gaps = append(gaps, "pools may have run jobs on "+foldNames(poweredOff)+" after the restored state")
	}
	if len(forgetful) > 0 {
		gaps = append(gaps, "the records of "+foldNames(forgetful)+" do not reach back to the restored state")
	}
	if removed := f.removedNodes(); len(removed) > 0 {
		gaps = append(gaps, foldNames(removed)+" was removed before the reports were complete")
	}
	if missing := f.missingLateNodes(); missing > 0 {
		gaps = append(gaps, fmt.Sprintf("%d nodes that joined after the restored state did not report", missing))
	}
	return strings.Join(gaps, ", and ")
}

// removedNodes returns the hosts that an operator has removed since the restore, and that may have been nodes.
func (f *findings) removedNodes() []string {
	var names []string
	for host := range identity.Hosts(f.view) {
		if host.RemoveTime.AsTime().After(f.restore.Time.AsTime()) && host.Role != apiv1.HostRole_HOST_ROLE_LOGIN {
			names = append(names, host.Name)
		}
	}
	return names
}

// jobIDsAbove leaves a gap above the job ids that nodes have heard of. It matters only if those are beyond the restore's own gap.
func (f *findings) jobIDsAbove() uint32 {
	var heard uint32
	for _, report := range f.reports {
		heard = max(heard, report.LastJobId)
	}
	heard = min(heard, f.view.NextJobID()) // a join has moved the next id there, within bounds
	return uint32(min(uint64(heard)+rollbackJobIDGap, uint64(^uint32(0))-2))
}

// startsToHold returns, for each job that waits, the last attempt that a node has started and the state does not know.
func (f *findings) startsToHold() []*logv1.PastAttempt {
	type element struct{ job, index uint32 }
	latest := map[element]*logv1.PastAttempt{}
	for _, number := range slices.Sorted(maps.Keys(f.reports)) {
		for _, past := range f.reports[number].started() {
			if restore.JobToHold(f.view, past) == nil {
				continue
			}
			key := element{job: cmp.Or(past.ArrayJobId, past.JobId), index: past.ArrayIndex}
			known := latest[key]
			addsExit := past.Fence.GetAttempt() == known.GetFence().GetAttempt() && past.ExitCode != nil
			if known == nil || past.Fence.GetAttempt() > known.Fence.GetAttempt() || addsExit {
				latest[key] = proto.CloneOf(past)
				latest[key].Node = f.view.Node(number).GetSpec().GetName()
				latest[key].Publications, latest[key].Committed = nil, nil // many holds share one log entry
			}
		}
	}
	return slices.SortedFunc(maps.Values(latest), func(a, b *logv1.PastAttempt) int { return cmp.Compare(a.JobId, b.JobId) })
}

// started returns the attempts in a report, ended or not.
func (r nodeReport) started() []*logv1.PastAttempt {
	started := slices.Clone(r.Past)
	for _, live := range r.Live {
		started = append(started, live.Attempt)
	}
	return started
}

// recommits returns the committed checkpoints that nodes remember and that a view lacks.
func (f *findings) recommits(v *fsm.View) []*logv1.SettleRestore {
	var steps []*logv1.SettleRestore
	for _, number := range slices.Sorted(maps.Keys(f.reports)) {
		for _, past := range f.reports[number].started() {
			if restore.IsLostCommit(v, f.restore, past) {
				steps = append(steps, &logv1.SettleRestore{Step: &logv1.SettleRestore_Recommit{Recommit: past}})
			}
		}
	}
	return steps
}

// vanishedAttempts returns the ends of the attempts that run in the state but not on their first node. Those whose node first
// reported after reportedBy are left out, which tooEarly says.
func (f *findings) vanishedAttempts(reportedBy time.Time) (ends []*logv1.SettleRestore, tooEarly bool) {
	for a := range f.view.LiveAttempts() {
		if a.State != apiv1.AttemptState_ATTEMPT_STATE_RUNNING {
			continue
		}
		key := keyOfPlacement(a.JobId, a.Fence)
		report, reported := f.reports[a.Placement.Groups[0].Nodes[0]]
		if !reported || slices.ContainsFunc(report.Live, func(live *logv1.LiveAttempt) bool { return keyOfPast(live.Attempt) == key }) {
			continue
		}
		if report.since.After(reportedBy) {
			tooEarly = true
			continue
		}
		end := &logv1.PastAttempt{JobId: a.JobId, Fence: a.Fence}
		if i := slices.IndexFunc(report.Past, func(past *logv1.PastAttempt) bool { return keyOfPast(past) == key }); i >= 0 {
			end = report.Past[i]
		}
		ends = append(ends, &logv1.SettleRestore{Step: &logv1.SettleRestore_End{End: end}})
	}
	return ends, tooEarly
}

// gangParts are the nodes' parts of one attempt, by node number.
type gangParts map[uint32]*logv1.LiveAttempt

// adoptions returns the attempts and steps that run on all their nodes and that the state lacks.
func (f *findings) adoptions() []*logv1.SettleRestore {
	gangs := map[placementKey]gangParts{}
	for number, report := range f.reports {
		for _, live := range report.Live {
			key := keyOfPast(live.Attempt)
			if gangs[key] == nil {
				gangs[key] = gangParts{}
			}
			gangs[key][number] = live
		}
	}
	var steps []*logv1.SettleRestore
	for key, parts := range gangs {
		if adopt := f.adoptionOf(key, parts); adopt != nil {
			steps = append(steps, &logv1.SettleRestore{Step: &logv1.SettleRestore_Adopt{Adopt: adopt}})
		}
	}
	slices.SortFunc(steps, func(a, b *logv1.SettleRestore) int { return cmp.Compare(a.GetAdopt().Job.Id, b.GetAdopt().Job.Id) })
	return steps
}

// adoptionOf returns what the state lacks of one attempt; nil if that is nothing, or if a part is missing.
func (f *findings) adoptionOf(key placementKey, parts gangParts) *logv1.AdoptAttempt {
	adopt := &logv1.AdoptAttempt{
		Job: &apiv1.Job{Id: key.job}, Fence: &apiv1.Fence{Incarnation: key.incarnation, Attempt: key.attempt, Placement: key.placement},
	}
	known := f.view.Attempt(key.job, key.attempt)
	if known.GetStartTime() == nil {
		return f.describeAttempt(adopt, parts)
	}
	if known.State != apiv1.AttemptState_ATTEMPT_STATE_RUNNING || !proto.Equal(known.Fence, adopt.Fence) {
		return nil
	}
	f.addSteps(adopt, parts)
	for _, part := range parts {
		if restore.IsLostExtension(f.restore, known, part.TimeLimitS) {
			adopt.TimeLimitS = max(adopt.TimeLimitS, part.TimeLimitS)
		}
	}
	if len(adopt.Steps) == 0 && adopt.TimeLimitS == 0 {
		return nil
	}
	return adopt
}

// describeAttempt completes the adoption of an attempt that the state does not have; nil if a node's part is missing.
func (f *findings) describeAttempt(adopt *logv1.AdoptAttempt, parts gangParts) *logv1.AdoptAttempt {
	var first *logv1.LiveAttempt
	for _, part := range parts {
		if part.Job.GetId() == adopt.Job.Id && part.NodeIndex == 0 {
			first = part
		}
	}
	nodes := f.numbersOf(first.GetNodeList())
	if len(nodes) == 0 {
		return nil
	}
	adopt.Placement = &apiv1.Placement{}
	for _, number := range nodes {
		share := parts[number].GetShare()
		if share == nil {
			return nil
		}
		appendShare(adopt.Placement, number, share)
		adopt.Prepared = append(adopt.Prepared, &apiv1.PreparedNode{Node: number, Address: f.view.Node(number).Spec.TaskAddress})
	}
	adopt.Job, adopt.StartTime, adopt.TimeLimitS, adopt.ImexChannel = first.Job, first.StartTime, first.TimeLimitS, first.ImexChannel
	adopt.Suspends = f.findLenders(parts)
	adopt.Placement, adopt.GroupOfNode = launch.PackPlacement(f.view, adopt.Placement)
	if launch.MustPack(f.view, len(nodes)) && adopt.Job.Status != nil {
		adopt.Job, adopt.Prepared, adopt.OmitsPrepared = proto.CloneOf(adopt.Job), nil, true
		adopt.Job.Status.NodeList = "" // Apply folds the names again.
	}
	for _, blob := range first.Blobs {
		if proto.Size(adopt)+len(blob) < maxAdoptionBytes {
			adopt.Blobs = append(adopt.Blobs, blob)
		}
	}
	f.addSteps(adopt, parts)
	return adopt
}

// addSteps adds the steps that some node runs, that all their nodes describe, and that the state lacks, as far as they fit.
func (f *findings) addSteps(adopt *logv1.AdoptAttempt, parts gangParts) {
	running := map[uint32]*apiv1.Step{}
	for _, part := range parts {
		for _, step := range part.Steps {
			if step.State == apiv1.StepState_STEP_STATE_RUNNING && restore.IsStepAdoptable(f.view.Step(adopt.Job.Id, adopt.Fence.Attempt, step.Id)) {
				running[step.Id] = step
			}
		}
	}
	size := proto.Size(adopt)
	for _, id := range slices.Sorted(maps.Keys(running)) {
		step := f.mergeStep(running[id], parts)
		if step != nil && size+proto.Size(step) < maxAdoptionBytes {
			adopt.Steps, size = append(adopt.Steps, step), size+proto.Size(step)
		}
	}
}

// mergeStep puts a step's placement together from the nodes' parts; nil if one is missing. Parts of a heterogeneous step cannot be
// told apart across nodes.
func (f *findings) mergeStep(one *apiv1.Step, parts gangParts) *apiv1.Step {
	nodes := f.numbersOf(one.NodeList)
	if len(nodes) == 0 || (len(nodes) > 1 && len(one.PartRanks) > 0) {
		return nil
	}
	step := proto.CloneOf(one)
	step.Placement, step.NodeList = &apiv1.Placement{}, "" // Apply folds the names again.
	for _, number := range nodes {
		own := parts[number].GetSteps()
		i := slices.IndexFunc(own, func(s *apiv1.Step) bool { return s.Id == one.Id })
		if i < 0 {
			return nil
		}
		for _, share := range own[i].Placement.GetGroups() {
			appendShare(step.Placement, number, share)
		}
	}
	return step
}

// numbersOf returns the numbers of the nodes in a folded list, in its order; nil if one is unknown.
func (f *findings) numbersOf(list string) []uint32 {
	names, err := notation.Expand(list)
	if err != nil {
		return nil
	}
	var numbers []uint32
	for _, name := range names {
		n := f.view.NodeByName(name)
		if n == nil {
			return nil
		}
		numbers = append(numbers, n.Number)
	}
	return numbers
}

// appendShare adds a node to a placement: to its last group if that has the same devices.
func appendShare(p *apiv1.Placement, number uint32, share *apiv1.NodeGroup) {
	group := proto.CloneOf(share)
	if n := len(p.Groups); n > 0 {
		last := p.Groups[n-1]
		nodes := last.Nodes
		last.Nodes, group.Nodes = nil, nil // Comparing them for each node would take quadratic time.
		isSame := proto.Equal(last, group)
		if last.Nodes = nodes; isSame && nodes[len(nodes)-1] != number {
			last.Nodes = append(nodes, number)
			return
		}
	}
	group.Nodes = []uint32{number}
	p.Groups = append(p.Groups, group)
}
