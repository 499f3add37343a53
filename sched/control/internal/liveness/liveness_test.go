package liveness

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	peerv1 "github.com/muster-hpc/muster/proto/muster/peer/v1"
)

// settledRig has 40 nodes with confirmed witnesses, and a job on node 1.
func settledRig(t *testing.T) (*rig, uint32) {
	r := newRig(t, 40)
	r.pass(5 * time.Second)
	return r, r.startJob(1)
}

func (r *rig) expectCleanup(job uint32, after time.Duration) {
	r.t.Helper()
	if got := r.timeToCleanup(job, 1); got < after || got > after+time.Second || (got == never) != (after == never) {
		r.t.Errorf("cleanup was confirmed after %v, not %v", got, after)
	}
}

func (r *rig) cutOff(nodes ...uint32) {
	for _, number := range nodes {
		r.agents[number].isCutOff = true
	}
}

func TestADeadNodeIsFencedAMarginAfterItsDeadline(t *testing.T) {
	r, job := settledRig(t)
	r.cutOff(1)
	r.cutOff(r.witnessesOf(1)[:2]...)
	r.expectCleanup(job, 17*time.Second)
}

func TestTheLeaderWaitsOutAnExtensionThatAQuorumHasAgreedTo(t *testing.T) {
	for agreeing, want := range map[int]time.Duration{2: 17 * time.Second, 3: 2 * time.Minute} {
		r, job := settledRig(t)
		r.extend(1, r.witnessesOf(1)[:agreeing])
		r.changeLeader()
		r.cutOff(1)
		r.expectCleanup(job, want)
		if revoked := r.agents[r.witnessesOf(1)[0]].revoked; !slices.Contains(revoked, "n1") {
			t.Errorf("the witness was told to revoke %v", revoked)
		}
	}
}

func TestALateNodeWithAnExtensionIsNeitherSuspectedNorLost(t *testing.T) {
	r, job := settledRig(t)
	r.extend(1, r.witnessesOf(1))
	r.agents[1].isLate = true
	r.pass(100 * time.Second)
	if n := r.view().Node(1); !isUp(n) || n.Suspect || !RunsOn(r.view().Attempt(job, 1), 1) {
		t.Errorf("after 100 s the node is %v", n)
	}
	if !slices.Equal(r.last.Extended, []string{"n1"}) {
		t.Errorf("the alarm names %v", r.last.Extended)
	}
	r.pass(30 * time.Second)
	if why := r.view().Attempt(job, 1).EndSentence; len(r.last.Extended) > 0 || !strings.Contains(why, "not responding for 2m") {
		t.Errorf("after the extension the alarm names %v, and the attempt ended with %q", r.last.Extended, why)
	}
}

func TestALateNodeKeepsItsJobWhenWitnessesThatExtendedItAreLateToo(t *testing.T) {
	for late := 1; late < usualQuorum; late++ {
		r, job := settledRig(t)
		quorum := r.witnessesOf(1)[:usualQuorum]
		r.extend(1, quorum)
		r.cutOff(1)
		r.cutOff(quorum[:late]...)
		r.pass(100 * time.Second)
		if n := r.view().Node(1); !isUp(n) || n.Suspect || !RunsOn(r.view().Attempt(job, 1), 1) {
			t.Errorf("with %d late witnesses, after 100 s the node is %v", late, n)
		}
		if took := r.timeToCleanup(job, 1); took < 20*time.Second || took > 25*time.Second {
			t.Errorf("with %d late witnesses, cleanup was confirmed after another %v", late, took)
		}
	}
}

func TestANodeThatMayBePartitionedWithAQuorumIsNotFenced(t *testing.T) {
	r, job := settledRig(t)
	partitioned := r.witnessesOf(1)[:3]
	r.cutOff(1)
	r.cutOff(partitioned...)
	r.expectCleanup(job, never)
	if !slices.Equal(r.last.Unconfirmed, []string{"n1"}) {
		t.Errorf("the alarm names %v", r.last.Unconfirmed)
	}
	name := r.view().Node(partitioned[0]).Spec.Name
	r.apply(&logv1.Command{Op: &logv1.Command_UpdateNodes{UpdateNodes: &logv1.UpdateNodes{
		Request: &apiv1.UpdateNodesRequest{Names: []string{name}, Change: &apiv1.UpdateNodesRequest_Fenced{Fenced: true}}}}})
	if got := r.timeToCleanup(job, 1); got < 2*time.Minute || got > 2*time.Minute+5*time.Second {
		t.Errorf("cleanup was confirmed %v after a witness was powered off, which may just have agreed to an extension", got)
	}
}

func TestARebootedWitnessIsNotBelievedForAnExtension(t *testing.T) {
	r, job := settledRig(t)
	witnesses := r.witnessesOf(1)
	r.extend(1, witnesses[:3])
	r.cutOff(1)
	r.pass(8 * time.Second) // From here on the node keeps its set.
	r.join(r.view().Node(witnesses[0]).Spec.Name, "another boot")
	if got := r.timeToCleanup(job, 1); got < 112*time.Second {
		t.Errorf("cleanup was confirmed after %v, while the extension lasted", got)
	}
}

func TestAnOldSetCountsUntilTheNodeConfirmsTheNewOne(t *testing.T) {
	r, job := settledRig(t)
	old := r.witnessesOf(1)[:3]
	r.agents[1].withholdsConfirmation = true
	for _, number := range old {
		r.agents[number].isLate = true
	}
	r.pass(15 * time.Second)
	if sets := r.view().Node(1).WitnessSets; len(sets) != 2 || slices.Contains(sets[1].Nodes, old[0]) {
		t.Fatalf("the sets are %v", sets)
	}
	for _, number := range old {
		r.agents[number].isLate = false
	}
	r.extend(1, old)
	r.cutOff(1)
	r.expectCleanup(job, 2*time.Minute)
}

func TestNoRackHasAQuorumOfItsNodesWitnesses(t *testing.T) {
	const nodes = 300
	r := newRig(t, nodes)
	r.pass(5 * time.Second)
	load := map[uint32]int{}
	for number := uint32(1); number <= nodes; number++ {
		witnesses := r.witnessesOf(number)
		if sets := r.view().Node(number).WitnessSets; len(sets) != 1 || len(witnesses) != witnessCount || sets[0].Quorum != usualQuorum {
			t.Fatalf("node %d has the sets %v", number, sets)
		}
		for first := number - min(number-1, nodes/4); first <= number; first++ {
			inRack := slices.DeleteFunc(slices.Clone(witnesses), func(w uint32) bool { return w < first || w > first+nodes/4 })
			if len(inRack) >= usualQuorum {
				t.Fatalf("node %d has the witnesses %v in the quarter from %d", number, inRack, first)
			}
		}
		for _, w := range witnesses {
			if load[w]++; load[w] > 2*witnessCount {
				t.Fatalf("node %d is a witness of %d nodes", w, load[w])
			}
		}
	}
	before := r.view().Node(1).Revision
	r.join("n301", "boot")
	r.pass(5 * time.Second)
	if after := r.view().Node(1).Revision; after.Index != before.Index || len(r.witnessesOf(nodes+1)) != witnessCount {
		t.Error("one more node changed the witnesses of others, or got none")
	}
}

func TestASmallClusterNeedsAsManyWitnessesAsNodesMayFail(t *testing.T) {
	for nodes, want := range map[int][2]int{1: {0, 0}, 2: {1, 1}, 5: {4, 1}, 8: {7, 2}, 11: {7, 3}} {
		r := newRig(t, nodes)
		r.pass(5 * time.Second)
		if set := newestSet(r.view().Node(1)); [2]int{len(set.Nodes), int(set.Quorum)} != want {
			t.Errorf("with %d nodes the set is %v", nodes, set)
		}
	}
}

func TestAnOlderAgentPollsItsPeersAndIsNoWitness(t *testing.T) {
	r, _ := settledRig(t)
	r.agents[2].isOlder = true
	r.pass(3 * time.Second)
	if sets := r.view().Node(2).WitnessSets; len(sets) != 2 || !sets[1].PollsPeers {
		t.Errorf("just after the downgrade the sets are %v", sets)
	}
	r.pass(2 * time.Minute)
	for n := range r.view().Nodes() {
		if len(n.WitnessSets) != 1 || mayPollPeers(n) != (n.Number == 2) || slices.Contains(n.WitnessSets[0].Nodes, 2) {
			t.Errorf("node %d has the sets %v", n.Number, n.WitnessSets)
		}
	}
}

func (r *rig) cutOffFirst(count uint32) {
	for number := range count {
		r.cutOff(number + 1)
	}
}

func TestAboveTheLimitWitnessesConfirmDeathsAfterAPause(t *testing.T) {
	r, job := settledRig(t)
	r.cutOffFirst(12)
	r.expectCleanup(job, 2*time.Minute+8*time.Second) // Nodes are overdue after 7 s.
}

func TestAboveTheLimitANodeThatKeepsGettingExtensionsIsLeftAlone(t *testing.T) {
	r, job := settledRig(t)
	r.startJob(2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12)
	r.cutOffFirst(12)
	for range 20 {
		for number := range uint32(12) {
			r.extend(number+1, r.witnessesOf(number+1))
		}
		r.pass(30 * time.Second)
	}
	revoked := r.agents[r.witnessesOf(1)[4]].revoked
	if n := r.view().Node(1); !isUp(n) || n.Suspect || !RunsOn(r.view().Attempt(job, 1), 1) || len(revoked) > 0 {
		t.Errorf("the node is %v, and a witness has revoked %v", n, revoked)
	}
}

func TestWitnessesAreInOtherBlocksWhateverTheNames(t *testing.T) {
	r := newRig(t, 0)
	for i := range 64 {
		r.block = fmt.Sprint("rack", i%8)
		r.join(fmt.Sprint("n", i+1), "boot")
	}
	r.pass(5 * time.Second)
	for n := range r.view().Nodes() {
		for _, witness := range r.witnessesOf(n.Number) {
			if r.view().Node(witness).Spec.Block == n.Spec.Block {
				t.Fatalf("node %d has the witness %d in its own block", n.Number, witness)
			}
		}
	}
}

func TestAMassOutageIsRecordedAndNothingIsDecidedWithoutWitnesses(t *testing.T) {
	r, job := settledRig(t)
	r.cutOffFirst(30)
	r.pass(5 * time.Minute)
	if n := r.view().Node(1); !isUp(n) || n.Suspect || !RunsOn(r.view().Attempt(job, 1), 1) || r.last.Overdue != 30 {
		t.Errorf("with %d nodes overdue the node is %v", r.last.Overdue, n)
	}
	if outage := r.view().Outage(); outage.GetEndTime().AsTime().Sub(outage.GetStartTime().AsTime()) < 4*time.Minute {
		t.Errorf("the outage is %v", outage)
	}
}

func TestTheLeastLeaseIsThatOfTheLatestRenewal(t *testing.T) {
	r, _ := settledRig(t)
	r.agents[7].isLate = true
	r.pass(6 * time.Second)
	r.agents[7].isLate = false
	r.step()
	if got := r.last.LeastLease; got == nil || *got != 3*time.Second {
		t.Errorf("the least lease is %v", got)
	}
}

func TestTheFirstGrantOfATermIsNotKeptWaiting(t *testing.T) {
	r, _ := settledRig(t)
	r.changeLeader()
	r.tracker.Survey(r.view(), r.now)
	beat := &peerv1.Beat{Node: 1, Sequence: 8, LastGrant: 7}
	if urgency := r.tracker.UrgencyOf(beat, TimingOf(r.view()), r.now); urgency != FirstOfTerm {
		t.Errorf("the first grant has the urgency %v", urgency)
	}
	r.step()
	if urgency := r.tracker.UrgencyOf(beat, TimingOf(r.view()), r.now); urgency != Routine {
		t.Errorf("the second grant has the urgency %v", urgency)
	}
}

// BenchmarkSurvey has a fifth of the nodes of one job silent. Its time must grow linearly.
func BenchmarkSurvey(b *testing.B) {
	for name, size := range map[string]int{"1000": 1000, "4000": 4000} {
		b.Run(name, func(b *testing.B) {
			r := newRig(b, size)
			all := make([]uint32, size)
			for i := range all {
				all[i] = uint32(i + 1)
			}
			r.startJob(all...)
			r.step()
			r.cutOff(all[:size/5]...)
			r.pass(12 * time.Second)
			v := r.view()
			for b.Loop() {
				r.tracker.Survey(v, r.now)
			}
		})
	}
}
