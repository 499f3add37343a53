package virtual

import (
	"fmt"
	"slices"
	"time"

	"github.com/muster-hpc/muster/proto/jobroles"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// episode is one fault or change of a job with roles, and what the manual says must follow.
type episode struct {
	kind string
	// lasts is the least time until it is over.
	lasts           time.Duration
	mustEnd, mayEnd selection
	// isGraceful: no client may notice it.
	isGraceful bool
	// program is that of an update.
	program string
}

// selection is a set of processes; nil is the empty one.
type selection func(*copyOfRole) bool

func (s selection) has(c *copyOfRole) bool { return s != nil && s(c) }

// episodeKinds begin an episode in a job that runs each role, or report that it does not fit the job.
var episodeKinds = []struct {
	name  string
	start func(*roleJob) (episode, bool)
}{
	{"crash", func(j *roleJob) (episode, bool) { return j.crash(j.serviceIndex()), true }},
	{"trainer's crash", (*roleJob).crashTrainer},
	{"exit 0", (*roleJob).exitCleanly},
	{"hang", (*roleJob).hang},
	{"dead node", (*roleJob).killNode},
	{"new leader", (*roleJob).killLeader},
	{"scale", (*roleJob).scale},
	{"update", func(j *roleJob) (episode, bool) { return j.update("good", j.hasRoom) }},
	{"update without room", func(j *roleJob) (episode, bool) { return j.update("good", !j.hasRoom) }},
	{"update that crashes", func(j *roleJob) (episode, bool) { return j.update(crashingProgram, j.hasRoom) }},
	{"update that is never ready", func(j *roleJob) (episode, bool) { return j.update(muteProgram, j.hasRoom && j.s.chance(5000)) }},
	{"drain", func(j *roleJob) (episode, bool) { return j.drain(0), true }},
	{"drain with a deadline", func(j *roleJob) (episode, bool) { return j.drain(15 * time.Minute), true }},
}

func (j *roleJob) anyCopy(role uint32) *copyOfRole {
	own := j.running(role)
	return own[j.s.rng.IntN(len(own))]
}

func everything(*copyOfRole) bool { return true }

func (c *copyOfRole) sharesRole(o *copyOfRole) bool { return o.role == c.role }

func (c *copyOfRole) sharesReplica(o *copyOfRole) bool { return o.role == c.role && o.id == c.id }

// scopeOf returns what the job has declared to restart with a process.
func (j *roleJob) scopeOf(c *copyOfRole) selection {
	switch j.spec.Roles[c.role].RestartScope {
	case jobroles.ScopeReplica:
		return c.sharesReplica
	case jobroles.ScopeRole:
		return c.sharesRole
	default:
		return everything
	}
}

// scopeOfNode is scopeOf for the loss of the process's node, which may have the script.
func (j *roleJob) scopeOfNode(c *copyOfRole) selection {
	if c.step.order.NodeIndex == 0 {
		return everything
	}
	return j.scopeOf(c)
}

func (j *roleJob) crash(role uint32) episode {
	c := j.anyCopy(role)
	c.exit(1)
	return episode{mustEnd: j.scopeOf(c)}
}

func (j *roleJob) crashTrainer() (episode, bool) {
	if j.spec.Roles[0].Service {
		return episode{}, false
	}
	return j.crash(0), true
}

func (j *roleJob) exitCleanly() (episode, bool) {
	c := j.anyCopy(j.serviceIndex())
	for _, o := range j.copies {
		if c.sharesReplica(o) {
			o.exit(0)
		}
	}
	return episode{mustEnd: j.scopeOf(c)}, true
}

func (j *roleJob) hang() (episode, bool) {
	c, e := j.anyCopy(j.serviceIndex()), episode{lasts: 10 * time.Minute}
	if c.port == 0 {
		return e, false
	}
	c.isHung = true
	if j.service().RestartUnreadyS > 0 {
		e.mustEnd = j.scopeOf(c)
	} else {
		j.s.after(e.lasts, func() { c.isHung = false })
	}
	return e, true
}

func (j *roleJob) killNode() (episode, bool) {
	c := j.anyCopy(j.s.rng.Uint32N(j.serviceIndex() + 1))
	e := episode{lasts: j.s.between(time.Minute, time.Hour), mustEnd: j.scopeOfNode(c)}
	c.m.powerLoss()
	j.s.after(e.lasts, func() {
		if !c.m.powered {
			c.m.boot()
		}
	})
	return e, true
}

func (j *roleJob) killLeader() (episode, bool) {
	for _, c := range j.s.controllers {
		if c.leads {
			j.s.restart(c, time.Minute)
		}
	}
	return episode{isGraceful: true}, true
}

func (j *roleJob) change(change *apiv1.RoleChange) {
	change.Name = j.service().Name
	j.ask(&apiv1.UpdateJobRequest{Change: &apiv1.UpdateJobRequest_Role{Role: change}}, func(r *logv1.Result) {
		if r.GetRefusal() != nil && !j.s.everFaulty {
			j.fail("a change was refused: %v", r.Refusal)
		}
	})
}

func (j *roleJob) scale() (episode, bool) {
	if !j.hasRoom {
		return episode{}, false
	}
	e, replicas := episode{}, 1+j.s.rng.IntN(4)
	if replicas < j.wanted {
		e.isGraceful, e.mayEnd = true, j.anyCopy(j.serviceIndex()).sharesRole
	}
	j.wanted = replicas
	j.change(&apiv1.RoleChange{Replicas: uint32(replicas)})
	return e, true
}

func (j *roleJob) update(quality string, fits bool) (episode, bool) {
	if !fits {
		return episode{}, false
	}
	j.s.names++
	e := episode{isGraceful: true, program: fmt.Sprint(quality, j.s.names)}
	if j.hasRoom && !isBad(e.program) {
		e.mustEnd = j.anyCopy(j.serviceIndex()).sharesRole
	}
	j.change(&apiv1.RoleChange{Args: []string{e.program}})
	return e, true
}

// drain drains a node of the service. The operator resumes it within half an hour.
func (j *roleJob) drain(deadline time.Duration) episode {
	s, c := j.s, j.anyCopy(j.serviceIndex())
	s.operator.ask(&request{done: func(*logv1.Result) {}, cmd: &logv1.Command{Op: &logv1.Command_UpdateNodes{UpdateNodes: &logv1.UpdateNodes{
		Request: &apiv1.UpdateNodesRequest{Names: []string{c.m.name}, Reason: "a fan", EndWorkAfterS: uint32(deadline / time.Second),
			Change: &apiv1.UpdateNodesRequest_Drain{Drain: true}}}}}})
	hasScript := slices.ContainsFunc(j.copies, func(o *copyOfRole) bool { return o.running() && c.sharesReplica(o) && o.step.order.NodeIndex == 0 })
	canMove := j.hasRoom && j.service().RestartScope != jobroles.ScopeJob && !hasScript
	e := episode{lasts: 15 * time.Minute, isGraceful: true}
	switch {
	case canMove:
		e.mayEnd = c.sharesReplica
	case deadline > 0:
		e.isGraceful, e.mayEnd = false, j.scopeOfNode(c)
	default:
		return e
	}
	s.after(e.lasts+5*time.Minute, func() {
		if !s.everFaulty && c.running() && s.canon.NodeByName(c.m.name).Drain {
			j.fail("convergence: replica %d still runs on the drained %s", c.id, c.m.name)
		}
	})
	return e
}
