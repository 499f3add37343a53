package virtual

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/rolestate"
	"github.com/muster-hpc/muster/proto/jobroles"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// This file models what runs in a job with roles: srun, which keeps a step for each replica, and the replicas with their probes.

const (
	srunEvery  = 20 * time.Second
	probeEvery = 20 * time.Second
	// The programs of bad updates begin with these words.
	crashingProgram = "bad-crash"
	muteProgram     = "bad-mute"
)

// copyOfRole is the process of a replica on one node.
type copyOfRole struct {
	*supervisor
	role, id uint32
	program  string
	// port is unique within the day. Only a replica's first node has one.
	port               uint32
	isHung, isReported bool
	// listedUntil is the last time at which a lookup returned it; 0 if none has.
	listedUntil time.Duration
}

// runRoles is the script of a job with roles.
func (s *sim) runRoles(script *supervisor) {
	started := map[[2]uint32]bool{}
	var look func()
	look = func() {
		if !script.works() {
			return
		}
		for role, status := range rolestate.Describe(s.canon, s.canon.Job(script.job)) {
			for _, replica := range status.Replicas {
				if key := [2]uint32{uint32(role), replica.Id}; !started[key] {
					started[key] = true
					s.runReplica(script, uint32(role), &apiv1.StepGroup{Index: replica.Id})
				}
			}
		}
		s.after(srunEvery, look)
	}
	look()
}

// runReplica creates a replica's step, and then does what its diagnosis says.
func (s *sim) runReplica(script *supervisor, role uint32, group *apiv1.StepGroup) {
	if !script.works() {
		return
	}
	s.names++
	job := script.step.order.Job.Spec
	name, size := fmt.Sprint("step-", s.names), uint32(jobroles.GroupSize(job, job.Roles[role]))
	s.plans[name] = &plan{duration: 3 * day}
	create := &logv1.CreateStep{JobId: script.job, Attempt: script.fence.Attempt, Spec: &apiv1.StepSpec{
		Name: name, Args: []string{firstProgram}, WorkDir: "/home", Role: &role, Group: group, TaskOptions: &apiv1.TaskOptions{KillOnBadExit: true},
		Resources: &apiv1.ResourceRequest{NodesMin: size, NodesMax: size, Ntasks: size},
	}}
	var follow func()
	follow = func() {
		made := s.stepNamed[stepName{script.job, name}]
		switch step := s.canon.Step(script.job, made[0], made[1]-1); {
		case !script.works():
		case step == nil:
			s.runReplica(script, role, group)
		case !fsm.StepEnded(step.State) || step.Diagnosis.GetDeadline() != nil:
			s.after(srunEvery, follow)
		case step.Diagnosis.GetAction() == apiv1.RecoveryAction_RECOVERY_ACTION_IN_PLACE,
			step.Diagnosis.GetFailure() == apiv1.FailureClass_FAILURE_CLASS_PREEMPTION,
			step.Diagnosis.GetActionMessage() == "" && job.Roles[role].Service:
			next := &apiv1.StepGroup{Index: group.Index, Restarts: group.Restarts + 1}
			s.after(time.Duration(step.Diagnosis.GetDelayS())*time.Second, func() { s.runReplica(script, role, next) })
		default:
			script.exit(1)
		}
	}
	s.ownerOf(script.job).ask(&request{
		name: name, job: script.job, cmd: &logv1.Command{Op: &logv1.Command_CreateStep{CreateStep: create}},
		done: func(r *logv1.Result) {
			switch r.GetRefusal().GetReason() {
			case "", "STEP_BUSY":
				s.after(srunEvery, follow)
			case "REPLICA_GONE", "JOB_ENDED", "JOB_NOT_RUNNING", "JOB_UNKNOWN", "ATTEMPT_STALE":
			default:
				s.fail("the step of a replica was refused: %v", r.Refusal)
			}
		},
	})
}

func (p *supervisor) exit(code uint32) {
	if p.works() {
		p.m.s.truth[p.key()] = &apiv1.TaskExit{Code: code}
		p.finish(result{exit: p.m.s.truth[p.key()]})
	}
}

// startCopy is called when the task of a replica is executed.
func (s *sim) startCopy(p *supervisor) {
	spec := p.step.want.Step.Spec
	c := &copyOfRole{supervisor: p, role: spec.GetRole(), id: spec.Group.Index, program: spec.Args[0]}
	j := s.roles.jobs[p.step.order.Job.Spec.Name]
	j.admit(c)
	if strings.HasPrefix(c.program, crashingProgram) {
		s.after(probeEvery, func() { c.exit(1) })
	}
	if p.step.want.NodeIndex == 0 {
		c.port = uint32(len(s.roles.atPort) + 1)
		s.roles.atPort = append(s.roles.atPort, c)
		s.after(s.between(time.Second, 2*time.Minute), c.probe)
	}
}

// probe reports each change of readiness, as an agent does.
func (c *copyOfRole) probe() {
	if !c.works() {
		return
	}
	if c.m.up && !c.m.keeper && c.isReported != c.answers() {
		c.isReported = c.answers()
		c.m.append(&logv1.TaskReport{JobId: c.job, Fence: c.fence, Event: &logv1.TaskReport_Readiness{
			Readiness: &logv1.Readiness{StepId: c.step.id, IsReady: c.isReported, Port: c.port}}})
		c.m.changed()
	}
	c.m.s.after(probeEvery, c.probe)
}

func (c *copyOfRole) answers() bool { return c.works() && !c.isHung && !isBad(c.program) }

func isBad(program string) bool {
	return slices.ContainsFunc([]string{crashingProgram, muteProgram}, func(word string) bool { return strings.HasPrefix(program, word) })
}
