package virtual

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/parts/updates"
	"github.com/muster-hpc/muster/fsm/shape"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/sched/control"
)

// This file has days on which jobs change their nodes: replica groups, elastic jobs, shrinking, reported nodes, and local checkpoints.

const localSaveEvery = 2 * time.Minute

// memberships is what such a day knows without asking the state machine.
type memberships struct {
	// localSets are the complete local checkpoints of each job, oldest first. Which node holds which part is not modelled.
	localSets map[uint32][]localSet
	// current has the sets from which a job's training may go on: the one that its last run has loaded, and those that it has saved.
	current map[uint32][]localSet
	changed membershipCounts
}

type localSet struct {
	attempt uint32
	step    uint64
	slots   int
}

// membershipCounts lets a test see that enough has happened.
type membershipCounts struct{ groupRestarts, localResumes, resizes int }

func membershipDay(seed uint64, b bugs) *sim {
	s := newSim(seed, b)
	s.members = &memberships{localSets: map[uint32][]localSet{}, current: map[uint32][]localSet{}}
	s.dusk, s.users = 12*time.Hour, s.users[:3]
	s.again(fault{20 * time.Minute, s.loseMember})
	return s
}

func TestSlotsAndLocalCheckpointsStayWholeWhileNodesChange(t *testing.T) {
	first, n := seeds(t, 6, 500)
	var total membershipCounts
	for seed := first; seed < first+n; seed++ {
		s := membershipDay(seed, bugs{})
		s.verbose = n == 1
		if err := s.run(); err != nil {
			t.Fatalf("seed %d, after %v: %v", seed, s.now, err)
		}
		total.groupRestarts += s.members.changed.groupRestarts
		total.localResumes += s.members.changed.localResumes
		total.resizes += s.members.changed.resizes
	}
	if t.Logf("%d seeds: %+v", n, total); n > 3 && min(total.groupRestarts, total.localResumes, total.resizes) < int(n) {
		t.Error("that is too little to mean anything")
	}
}

// changeMembers is a user's turn on such a day.
func (u *user) changeMembers() {
	s := u.s
	var running []*apiv1.Job
	for _, id := range u.mine {
		if job := s.canon.Job(id); job.GetStatus().GetState() == apiv1.JobState_JOB_STATE_RUNNING {
			running = append(running, job)
		}
	}
	if len(running) == 0 || len(running) < 3 && s.chance(5000) {
		u.submitChanging()
		return
	}
	job := running[s.rng.IntN(len(running))]
	nodes := shape.Nodes(s.canon.Attempt(job.Id, job.Status.Attempt).Placement)
	update := &apiv1.UpdateJobRequest{JobIds: []uint32{job.Id}, Change: &apiv1.UpdateJobRequest_Replace{Replace: &apiv1.NodeReport{
		Nodes: []string{s.canon.Node(nodes[s.rng.IntN(len(nodes))]).Spec.Name}, Reason: "slow", Immediately: s.chance(3000),
	}}}
	if s.chance(4000) {
		update.Change = &apiv1.UpdateJobRequest_Resize{Resize: &apiv1.JobResize{Nodes: 2 + 2*s.rng.Uint32N(3)}}
	}
	// Apply relies on the server to refuse a change after which the job could never run.
	change := updates.JobChange{View: s.canon, Job: job, Request: update, Caller: u.principal}
	if spec := change.Resubmission(); spec != nil && new(control.Control).CheckFit(s.canon, spec, change.Owner()) != nil {
		return
	}
	reviewed := &logv1.UpdateJobs{Request: update, HookSaw: s.canon.Revision()}
	u.ask(&request{job: job.Id, done: func(*logv1.Result) {}, cmd: &logv1.Command{Op: &logv1.Command_UpdateJobs{UpdateJobs: reviewed}}})
}

func (u *user) submitChanging() {
	s := u.s
	s.names++
	spec := &apiv1.JobSpec{
		Name: fmt.Sprint("job-", s.names), Comment: s.bugs.comment, Kind: apiv1.JobKind_JOB_KIND_BATCH, ScriptBlob: shellHash, WorkDir: "/home",
		Requeue: true, AutomaticRecovery: true, Resources: &apiv1.ResourceRequest{NodesMin: 6, GpusPerNode: gpus},
		Recovery: &apiv1.RecoveryPolicy{Spares: s.rng.Uint32N(2)}, Checkpoint: &apiv1.CheckpointOptions{Directories: []string{"/scratch"}},
	}
	switch s.rng.IntN(4) {
	case 0:
		spec.Checkpoint.LocalDirMb = 1
	case 1:
		spec.Checkpoint.LocalDirMb, spec.Resources.NodesMin, spec.Resources.NodesMax = 1, 2, 8
		spec.Recovery.Elastic = &apiv1.Elasticity{}
	default:
		spec.Recovery.GroupSize = 1 + s.rng.Uint32N(2)
	}
	u.send(&logv1.SubmitJobs{Specs: []*apiv1.JobSpec{spec}, Blobs: []*logv1.BlobContent{{Sha256: shellHash, Data: []byte(shell)}}},
		&plan{duration: s.between(time.Hour, 4*time.Hour)})
}

// loseMember cuts off a node on which a group runs. Its tasks go on until they self-fence.
func (s *sim) loseMember() {
	var busy []*machine
	for _, m := range s.machines {
		if slices.ContainsFunc(m.supervisors, func(p *supervisor) bool { return p.running() && p.group() != nil }) {
			busy = append(busy, m)
		}
	}
	if len(busy) > 0 {
		s.cutOff(busy[s.rng.IntN(len(busy))])
	}
}

func (s *sim) cutOff(m *machine) {
	m.cut = true
	s.after(s.between(s.lease(), time.Hour), func() { m.cut = false })
}

func (p *supervisor) group() *apiv1.StepGroup { return p.step.want.Step.Spec.GetGroup() }

func (p *supervisor) groupSize() uint32 { return p.step.order.Job.Spec.Recovery.GetGroupSize() }

func (p *supervisor) slot() uint32 { return p.group().Index*p.groupSize() + p.step.want.NodeIndex }

// runGroups is srun in the script of a job with groups.
func (s *sim) runGroups(script *supervisor) {
	if size := script.groupSize(); size > 0 {
		for index := range script.step.order.Job.Spec.Resources.NodesMin / size {
			s.runGroup(script, &apiv1.StepGroup{Index: index})
		}
	}
}

// runGroup creates a group's step, and another whenever that has ended with its node or could not be created yet.
func (s *sim) runGroup(script *supervisor, group *apiv1.StepGroup) {
	if !script.works() {
		return
	}
	s.names++
	name, size := fmt.Sprint(s.bugs.comment, "step-", s.names), script.groupSize()
	s.plans[name] = &plan{duration: day}
	create := &logv1.CreateStep{JobId: script.job, Attempt: script.fence.Attempt, Spec: &apiv1.StepSpec{
		Name: name, Args: []string{"work"}, WorkDir: "/home", Group: group, Resources: &apiv1.ResourceRequest{NodesMin: size, NodesMax: size, Ntasks: size},
	}}
	var follow func()
	follow = func() {
		made := s.stepNamed[stepName{script.job, name}]
		switch step := s.canon.Step(script.job, made[0], made[1]-1); {
		case !script.works():
		case step == nil:
			s.runGroup(script, group)
		case step.State == apiv1.StepState_STEP_STATE_NODE_FAIL:
			s.runGroup(script, &apiv1.StepGroup{Index: group.Index, Restarts: group.Restarts + 1})
		case !fsm.StepEnded(step.State):
			s.after(time.Minute, follow)
		}
	}
	s.ownerOf(script.job).ask(&request{
		name: name, job: script.job, cmd: &logv1.Command{Op: &logv1.Command_CreateStep{CreateStep: create}},
		done: func(*logv1.Result) { s.after(time.Minute, follow) },
	})
}

// checkSlot checks G2 for a slot, where the processes run.
func (s *sim) checkSlot(p *supervisor) {
	if p.group() == nil {
		return
	}
	if p.group().Restarts > 0 && p.step.want.NodeIndex == 0 {
		s.members.changed.groupRestarts++
	}
	for _, other := range s.live[p.job] {
		if other.group() != nil && other.slot() == p.slot() {
			s.fail("G2: slot %d of job %d starts on node %d while it runs on node %d", p.slot(), p.job, p.m.idx, other.m.idx)
		}
	}
}

// gangPlacement returns the placement with which an attempt has started, also for a node that has joined it under a token of its own.
func (s *sim) gangPlacement(job uint32, fence *apiv1.Fence) uint32 {
	if a := s.canon.Attempt(job, fence.Attempt); a.GetMembership() != nil {
		return min(fence.Placement, a.Fence.Placement)
	}
	return fence.Placement
}

// offerLocalSet is the first node's choice. Its nodes may have missed that a set was abandoned, and the election may time out.
func (s *sim) offerLocalSet(o *nodev1.DesiredAttempt) *apiv1.ResumePoint {
	if s.members == nil || len(s.members.localSets[o.Job.Id]) == 0 || s.chance(2000) {
		return nil
	}
	sets := s.members.localSets[o.Job.Id]
	set := sets[len(sets)-1]
	if s.chance(3000) { // The newer ones have lost a part with its copy.
		set = sets[s.rng.IntN(len(sets))]
	}
	return &apiv1.ResumePoint{Attempt: set.attempt, Step: set.step, SaveTime: timestamppb.New(s.wall())}
}

// trainLocally checks the local checkpoint from which a training begins, and saves further ones.
func (p *supervisor) trainLocally(o *nodev1.DesiredAttempt) {
	if o.GetJob().GetSpec().GetCheckpoint().GetLocalDirMb() == 0 {
		return
	}
	s := p.m.s
	slots := len(s.canon.Attempt(p.job, p.fence.Attempt).Prepared) // Its user may have released nodes since it started.
	before := s.members.current[p.job]
	if sets := s.members.localSets[p.job]; len(sets) > 0 && sets[len(sets)-1].slots != slots {
		s.members.changed.resizes++
	}
	s.members.current[p.job] = nil
	if r := o.LocalResume; r != nil {
		set := localSet{r.Attempt, r.Step, slots}
		if !slices.Contains(before, set) || r.Step <= p.trained || len(s.targetsBetween(p.job, r.Attempt, p.fence.Attempt)) > 0 {
			s.fail("local sets: attempt %d of job %d resumes on %d nodes from %v; shared storage has step %d", p.fence.Attempt, p.job, slots, r, p.trained)
		}
		p.trained, s.members.current[p.job] = r.Step, []localSet{set}
		s.members.changed.localResumes++
	} else if len(before) > 0 && s.now < s.dusk && s.chance(5000) {
		// The attempt fails before its first save, so the nodes' newest sets are those that it has abandoned.
		s.after(localSaveEvery/4, func() { s.cutOff(p.m) })
	}
	var save func()
	save = func() {
		if p.works() {
			set := localSet{p.fence.Attempt, p.trained + uint64(p.ran()/time.Second), slots}
			s.members.localSets[p.job], s.members.current[p.job] = append(s.members.localSets[p.job], set), append(s.members.current[p.job], set)
			s.after(localSaveEvery, save)
		}
	}
	s.after(localSaveEvery, save)
}
