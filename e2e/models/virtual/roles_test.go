package virtual

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/rolestate"
	"github.com/muster-hpc/muster/proto/jobroles"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// This file has days on which jobs have roles, and their judge. Each job goes through one episode after the other (episodes_test.go).
// On every fourth day episodes overlap, and everything else fails too. The judge then cannot tell why a process has ended, and checks
// only the lookups, G2, and that each job settles in the end.

const (
	roleJobs = 4
	// poolNodes is how many nodes a job with room may use. No two jobs share any.
	poolNodes    = machines / roleJobs
	firstProgram = "serve"
	stopGrace    = 3 * time.Minute
	// settleWithin covers the loss of a node, its return, and the checks that follow.
	settleWithin = 4 * time.Hour
)

// rolesOfDay is what such a day knows without asking the state machine.
type rolesOfDay struct {
	jobs map[string]*roleJob
	all  []*roleJob
	// atPort has the replica with each port, from 1 on.
	atPort []*copyOfRole
	// judged counts the episodes of each kind that came to an end.
	judged map[string]int
}

// roleJob is a job whose last role is a service.
type roleJob struct {
	s       *sim
	spec    *apiv1.JobSpec
	hasRoom bool
	// wanted and program are what its user last asked of the service with success.
	wanted  int
	program string
	copies  []*copyOfRole
	// listed are those that the last lookup has returned.
	listed  []*copyOfRole
	episode episode
}

func roleDay(seed uint64, b bugs) *sim {
	s := newSim(seed, b)
	s.roles = &rolesOfDay{jobs: map[string]*roleJob{}, judged: map[string]int{}}
	s.dusk, s.users, s.faulty = 8*time.Hour, s.users[:1], seed%4 == 0
	s.prepareTimeoutMs = 2 * leaseMs // As by default, a Sync that a dead leader has held is repeated before a step times out.
	for i := range roleJobs {
		j := s.newRoleJob(i)
		s.roles.jobs[j.spec.Name], s.roles.all = j, append(s.roles.all, j)
		s.after(5*time.Minute, func() {
			s.users[0].send(&logv1.SubmitJobs{Specs: []*apiv1.JobSpec{j.spec}, Blobs: []*logv1.BlobContent{{Sha256: shellHash, Data: []byte(shell)}}},
				&plan{duration: 3 * day})
			j.begin(episode{kind: "start"})
		})
	}
	return s
}

func TestRolesRestartOnlyTheirScopeAndKeepServing(t *testing.T) {
	first, n := seeds(t, 4, 500)
	judged := map[string]int{}
	for seed := first; seed < first+n; seed++ {
		s := roleDay(seed, bugs{})
		s.verbose = n == 1
		if err := s.run(); err != nil {
			t.Errorf("seed %d, after %v: %v", seed, s.now, err)
		}
		for kind, count := range s.roles.judged {
			judged[kind] += count
		}
	}
	if t.Logf("%d seeds: %v", n, judged); n > 3 && len(judged) <= len(episodeKinds) {
		t.Error("some kind of episode was never judged")
	}
}

func (s *sim) newRoleJob(index int) *roleJob {
	scopes := []apiv1.RestartScope{jobroles.ScopeReplica, jobroles.ScopeReplica, jobroles.ScopeRole, jobroles.ScopeJob}
	j := &roleJob{s: s, hasRoom: s.chance(7500), wanted: 2 + s.rng.IntN(2), program: firstProgram}
	j.spec = &apiv1.JobSpec{
		Name: fmt.Sprint("job-", index), Comment: s.bugs.comment, Kind: apiv1.JobKind_JOB_KIND_BATCH, ScriptBlob: shellHash, WorkDir: "/home",
		Requeue: true, AutomaticRecovery: true, Recovery: &apiv1.RecoveryPolicy{},
	}
	service := &apiv1.JobRole{
		Name: "rollout", Service: true, Probe: &apiv1.Probe{Kind: &apiv1.Probe_Tcp{Tcp: true}}, GroupSize: 1 + s.rng.Uint32N(2),
		RestartScope: scopes[index], RestartUnreadyS: 300 * s.rng.Uint32N(2), StopGraceS: new(uint32(stopGrace / time.Second)), ReadyTimeoutS: 7200,
	}
	nodes := uint32(j.wanted) * service.GroupSize
	j.spec.Resources = &apiv1.ResourceRequest{NodesMin: nodes, GpusPerNode: gpus, Exclusive: true}
	requests := []*apiv1.ResourceRequest{j.spec.Resources}
	if s.chance(7000) {
		j.spec.Roles = []*apiv1.JobRole{{Name: "trainer", GroupSize: 2, RestartScope: scopes[s.rng.IntN(len(scopes))]}}
		j.spec.Recovery.AutoResume, j.spec.Checkpoint = new(true), &apiv1.CheckpointOptions{Directories: []string{"/scratch"}}
		requests = slices.Insert(requests, 0, &apiv1.ResourceRequest{NodesMin: 2, GpusPerNode: gpus, Exclusive: true})
		j.spec.Resources, service.Component, nodes = &apiv1.ResourceRequest{Components: requests}, 1, nodes+2
	}
	j.spec.Roles = append(j.spec.Roles, service)
	if j.hasRoom {
		nodes = poolNodes
	}
	for i, m := range s.machines {
		for _, request := range requests {
			if i < index*poolNodes || i >= index*poolNodes+int(nodes) {
				request.Exclude = append(request.Exclude, m.name)
			}
		}
	}
	return j
}

func (j *roleJob) id() uint32 { return j.s.jobNamed[j.spec.Name] }

func (j *roleJob) serviceIndex() uint32 { return uint32(len(j.spec.Roles) - 1) }

func (j *roleJob) service() *apiv1.JobRole { return j.spec.Roles[j.serviceIndex()] }

// lookUp is what a client is told; nil if the job does not exist.
func (j *roleJob) lookUp() []*apiv1.RoleStatus {
	if j.id() == 0 || j.s.canon.Job(j.id()) == nil {
		return nil
	}
	return rolestate.Describe(j.s.canon, j.s.canon.Job(j.id()))
}

func (j *roleJob) fail(format string, args ...any) {
	j.s.fail("%s; job %d, episode %q, roles %v", fmt.Sprintf(format, args...), j.id(), j.episode.kind, j.lookUp())
}

// admit checks a process that starts.
func (j *roleJob) admit(c *copyOfRole) {
	j.copies = slices.DeleteFunc(j.copies, func(o *copyOfRole) bool { return !o.running() })
	for _, o := range j.copies {
		if o.role == c.role && o.id == c.id && o.step.id != c.step.id {
			j.fail("G2: replica %d starts on %s while it runs on %s", c.id, c.m.name, o.m.name)
		}
	}
	isRight := c.program == j.program || c.program == j.episode.program
	if c.role == j.serviceIndex() && !isRight && !j.s.everFaulty {
		j.fail("program: replica %d starts %s instead of %s", c.id, c.program, j.program)
	}
	j.copies = append(j.copies, c)
}

// checkLookups is called for each entry of the log.
func (j *roleJob) checkLookups() {
	s, serving := j.s, 0
	for _, c := range j.listed {
		c.listedUntil = s.now
	}
	j.listed = nil
	for _, role := range j.lookUp() {
		for _, replica := range role.Replicas {
			host, port, isListed := strings.Cut(replica.Address, ":")
			if !isListed {
				continue
			}
			number, _ := strconv.Atoi(port)
			c := s.roles.atPort[number-1]
			j.listed = append(j.listed, c)
			isFenced := s.canon.NodeByName(host).State == apiv1.NodeState_NODE_STATE_DOWN || c.boots() != c.m.joinedBoot
			if host != c.m.name || isFenced || c.ending || c.step.settled != 0 {
				j.fail("lookup: %s is returned, and is fenced or stopped", replica.Address)
			}
			if role.Service && c.answers() {
				serving++
			}
		}
	}
	if j.episode.isGraceful && !s.everFaulty && serving < j.wanted {
		j.fail("availability: %d of %d replicas serve", serving, j.wanted)
	}
}

// boots returns the boot of its node in which a process was started.
func (c *copyOfRole) boots() int {
	if a := c.m.find(c.job, c.fence); a != nil {
		return a.boot
	}
	return 0
}

// checkStop is called when a process is told to end.
func (r *rolesOfDay) checkStop(p *supervisor) {
	j := r.jobs[p.step.order.Job.Spec.Name]
	i := slices.IndexFunc(j.copies, func(c *copyOfRole) bool { return c.supervisor == p })
	if i < 0 || !j.episode.isGraceful || j.s.everFaulty || j.copies[i].listedUntil == 0 {
		return
	}
	const clockSkew = 2 * time.Second
	if since := j.s.now - j.copies[i].listedUntil; since < stopGrace-clockSkew {
		j.fail("grace: replica %d is stopped %v after its last lookup", j.copies[i].id, since)
	}
}

// hasSettled reports whether exactly the wanted processes run, and a lookup returns them.
func (j *roleJob) hasSettled() bool {
	roles := j.lookUp()
	for index, role := range roles {
		wanted, processes := 1, 0
		if role.Service {
			wanted = j.wanted
		}
		if j.s.everFaulty { // A change may have been refused.
			wanted = int(role.Wanted)
		}
		for _, c := range j.copies {
			if c.role == uint32(index) && c.answers() {
				processes++
			}
		}
		if role.IsChanging || int(role.Ready) != wanted || len(role.Replicas) != wanted || processes != wanted*int(j.spec.Roles[index].GroupSize) {
			return false
		}
	}
	return roles != nil
}

// begin waits for the end of an episode, judges it, and goes on to the next.
func (j *roleJob) begin(e episode) {
	s, began := j.s, j.s.now
	before := slices.DeleteFunc(slices.Clone(j.copies), func(c *copyOfRole) bool { return !c.running() })
	j.episode = e
	s.trace(j.spec.Name + ": " + e.kind)
	var look func()
	look = func() {
		status := s.last[j.id()].GetStatus()
		switch {
		case s.everFaulty && fsm.Ended(status.GetState()): // It has used up its restarts.
		case s.everFaulty && s.now < s.dusk && j.runsEachRole():
			j.next()
		case j.hasSettled():
			if !s.everFaulty {
				j.judge(before)
			}
			j.next()
		case !s.faulty && s.now-began > settleWithin && (!s.everFaulty || s.now-s.dusk > settleWithin):
			j.fail("convergence: the job has not settled (%s)", status.GetSentence())
		default:
			if status.GetHeld() != 0 { // A dead node can take the only checkpoint along.
				j.ask(&apiv1.UpdateJobRequest{Change: &apiv1.UpdateJobRequest_Hold{}}, func(*logv1.Result) {})
			}
			s.after(time.Minute, look)
		}
	}
	wait := e.lasts + 15*time.Minute // A trainer saves meanwhile.
	if s.everFaulty {
		wait = s.between(time.Second, wait)
	}
	s.after(wait, look)
}

func (j *roleJob) runsEachRole() bool {
	return len(j.running(0)) > 0 && len(j.running(j.serviceIndex())) > 0
}

func (j *roleJob) running(role uint32) []*copyOfRole {
	return slices.DeleteFunc(slices.Clone(j.copies), func(c *copyOfRole) bool { return c.role != role || !c.running() })
}

func (j *roleJob) ask(update *apiv1.UpdateJobRequest, done func(*logv1.Result)) {
	update.JobIds = []uint32{j.id()}
	reviewed := &logv1.UpdateJobs{Request: update, HookSaw: j.s.canon.Revision()}
	j.s.users[0].ask(&request{job: j.id(), done: done, cmd: &logv1.Command{Op: &logv1.Command_UpdateJobs{UpdateJobs: reviewed}}})
}

func (j *roleJob) judge(before []*copyOfRole) {
	e := j.episode
	for _, c := range before {
		switch hasEnded := !c.running(); {
		case hasEnded && !e.mustEnd.has(c) && !e.mayEnd.has(c):
			j.fail("scope: replica %d of role %d on %s was ended", c.id, c.role, c.m.name)
		case !hasEnded && e.mustEnd.has(c):
			j.fail("scope: replica %d of role %d on %s still runs", c.id, c.role, c.m.name)
		}
	}
	if e.program != "" && !isBad(e.program) && j.hasRoom {
		j.program = e.program
	}
	for _, c := range j.copies {
		if c.running() && c.role == j.serviceIndex() && c.program != j.program {
			j.fail("program: replica %d runs %s instead of %s", c.id, c.program, j.program)
		}
	}
	if message := j.lookUp()[j.serviceIndex()].UpdateMessage; e.program != "" && (message == "") != (j.program == e.program) {
		j.fail("program: the update has ended with %q", message)
	}
	j.s.roles.judged[e.kind]++
}

func (j *roleJob) next() {
	if j.episode = (episode{}); j.s.now > j.s.dusk {
		j.cancel()
		return
	}
	for {
		kind := episodeKinds[j.s.rng.IntN(len(episodeKinds))]
		if e, fits := kind.start(j); fits {
			e.kind = kind.name
			j.begin(e)
			return
		}
	}
}

func (j *roleJob) cancel() {
	j.s.users[0].ask(&request{job: j.id(), done: func(*logv1.Result) {}, cmd: &logv1.Command{
		Op: &logv1.Command_CancelJobs{CancelJobs: &logv1.CancelJobs{JobIds: []uint32{j.id()}}}}})
}
