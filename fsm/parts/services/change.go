package services

import (
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/access"
	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/rolestate"
	"github.com/muster-hpc/muster/proto/jobroles"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// maxProgramBytes bounds what an update adds to the job's record, which every order of the job carries.
const maxProgramBytes = 16 << 10

func refuseChange(r *rolestate.Role, format string, args ...any) *apiv1.ErrorDetail {
	return txn.Refuse("ROLE_CHANGE_INVALID", txn.JobSubject(r.Attempt.JobId), "the role %s %s", r.Name, fmt.Sprintf(format, args...))
}

// Change scales a service of a running job, or begins its update.
func (m *Manager) Change(job *apiv1.Job, change *apiv1.RoleChange) *apiv1.ErrorDetail {
	a, index, subject := m.LastAttempt(job), jobroles.Index(job.Spec, change.GetName()), txn.JobSubject(job.Id)
	switch {
	case index < 0:
		return txn.Refuse("ROLE_UNKNOWN", subject, "job %d has no role %.100q; its roles are: %s", job.Id, change.GetName(),
			strings.Join(jobroles.Names(job.Spec), ", "))
	case a.GetState() != records.AttemptRunning:
		return txn.Refuse("JOB_NOT_RUNNING", subject, "job %d is not running; change its roles when it runs", job.Id)
	case len(change.Args) > 0 && !access.IsOwner(m.Caller(), job):
		return txn.Refuse("PERMISSION_DENIED", subject, "only the owner of job %d can change what it runs", job.Id)
	}
	r := rolestate.At(m.View(), a, index)
	switch {
	case !r.Service:
		return refuseChange(r, "is no service, and changes only with a restart of the job")
	case jobroles.IsScript(job.Spec):
		return refuseChange(r, "is the job's script; to change it while it runs, submit it with --group-size=1 and start the server with srun")
	case r.IsUpdating():
		return refuseChange(r, "is being updated; wait until that has ended")
	case change.Replicas == 0:
		return m.beginUpdate(r, change.Args)
	case len(change.Args) > 0:
		return refuseChange(r, "is either scaled or updated; make two requests")
	default:
		return m.scale(r, change.Replicas)
	}
}

func (m *Manager) scale(r *rolestate.Role, replicas uint32) *apiv1.ErrorDetail {
	switch {
	case r.Shared != nil:
		return refuseChange(r, "runs on the nodes of another role; to scale it, submit it with --exclusive")
	case replicas < r.MinGroups:
		return refuseChange(r, "needs %d replicas to be ready (--min-groups); keep at least as many", r.MinGroups)
	case replicas > jobroles.MaxReplicas || int(replicas)*r.Size() > m.State.NodeCount():
		return refuseChange(r, "can have at most %d replicas on this cluster", min(jobroles.MaxReplicas, m.State.NodeCount()/r.Size()))
	case len(jobroles.Request(r.Spec, r.JobRole).GetNodeList()) > 0:
		return refuseChange(r, "has named its nodes; to scale it, submit it without --nodelist")
	}
	next := rolestate.CopyState(r.State)
	next.Wanted = replicas
	m.StoreState(r, next)
	return nil
}

func (m *Manager) beginUpdate(r *rolestate.Role, args []string) *apiv1.ErrorDetail {
	program := strings.Join(args, " ")
	switch {
	case r.Probe == nil:
		return refuseChange(r, "has no probe, so nothing shows when a new replica can take over; submit it with --ready")
	case r.IsChanging():
		return refuseChange(r, "is being scaled or moved; wait until that has ended, or scale it to the replicas that it has")
	case !slices.ContainsFunc(r.State.Replicas, func(replica *apiv1.Replica) bool { return replica.StepId != nil }):
		return refuseChange(r, "has not been started by srun yet")
	case len(program) > maxProgramBytes || strings.ContainsRune(program, 0) || len(args) > 0 && args[0] == "":
		return refuseChange(r, "needs a program with at most %d bytes of arguments, and no NUL", maxProgramBytes)
	}
	if len(args) == 0 {
		args = r.Args
	}
	m.changeRole(r, func(role *apiv1.JobRole) { role.NextArgs = args })
	next := rolestate.CopyState(r.State)
	next.LastVersion++
	next.OldVersion, next.Version, next.UpdateTime, next.UpdateMessage = new(next.Version), next.LastVersion, m.Now(), ""
	m.StoreState(r, next)
	return nil
}

func (m *Manager) changeRole(r *rolestate.Role, edit func(*apiv1.JobRole)) {
	m.ChangeSpec(m.State.Job(r.Attempt.JobId), func(spec *apiv1.JobSpec, _ *apiv1.JobStatus) {
		spec.Roles = slices.Clone(spec.Roles)
		spec.Roles[r.Index] = proto.CloneOf(spec.Roles[r.Index])
		edit(spec.Roles[r.Index])
	})
}

// followScale makes the job ask for the replicas that a scaled role has got, so that a restart of the job keeps them. Those that it
// still waits for are left out, because they may never fit.
func (m *Manager) followScale(r *rolestate.Role) {
	replicas := min(r.Wanted(), len(r.State.Replicas))
	if r.State.Wanted == 0 || replicas == 0 || replicas == jobroles.CountWanted(r.Spec, r.JobRole) {
		return
	}
	m.ChangeSpec(m.State.Job(r.Attempt.JobId), func(spec *apiv1.JobSpec, _ *apiv1.JobStatus) {
		jobroles.ApplyChange(spec, &apiv1.RoleChange{Name: r.Name, Replicas: uint32(replicas)})
	})
}
