package site

import (
	"fmt"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// This file has the site's users: two teams with one long training each, and everybody else, who keep the queue busy.

const (
	// Trainings run in mainPartition. Its jobs can preempt those of lowPartition, and those of urgentPartition can preempt both.
	lowPartition, mainPartition, urgentPartition = "low", "main", "urgent"
	licenses                                     = 2
	// hangTimeout never runs out. The default detection of hangs would need a report of progress every minute.
	hangTimeout = 7 * day
	// longestShortJob is the longest time limit in the queue.
	longestShortJob = day
)

var student = &apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_USER, Name: "student", Uid: 1000, Gid: 1000}

// team is a user with an account, a QOS and a licence that nobody else uses.
type team struct {
	user                  *apiv1.Principal
	account, qos, license string
	// run is nil between two trainings.
	run *job
	// limitsChanged is when an operator last changed its limits.
	limitsChanged time.Time
}

func initialConfiguration() *apiv1.Configuration {
	return &apiv1.Configuration{
		ClusterName: "site",
		Partitions: []*apiv1.Partition{
			{Name: mainPartition, Nodes: "ALL", PriorityTier: 2, IsDefault: true},
			{Name: lowPartition, Nodes: "ALL", PriorityTier: 1},
			{Name: urgentPartition, Nodes: "ALL", PriorityTier: 3},
		},
		Settings: &apiv1.Settings{
			EnforceAccounts: true, PreemptMode: apiv1.PreemptMode_PREEMPT_MODE_REQUEUE, PreemptGraceS: seconds(grace),
			FinishedJobRetentionS: 3600,
			Licenses:              []*apiv1.License{{Name: "solver1", Count: licenses}, {Name: "solver2", Count: licenses}},
		},
	}
}

func (w *world) foundTeams() {
	request := &apiv1.ChangeAccountsRequest{Accounts: []*apiv1.Account{{Name: "school", Users: []*apiv1.Membership{{User: student.Name}}}}}
	for i := range uint32(2) {
		t := &team{
			user:    &apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_USER, Name: fmt.Sprint("ann", i+1), Uid: 1001 + i, Gid: 1001 + i},
			account: fmt.Sprint("lab", i+1), qos: fmt.Sprint("long", i+1), license: fmt.Sprint("solver", i+1),
		}
		w.teams = append(w.teams, t)
		request.Accounts, request.Qos = append(request.Accounts, t.initialAccount()), append(request.Qos, &apiv1.Qos{Name: t.qos})
	}
	w.must(root, &logv1.Command{Op: &logv1.Command_ChangeAccounts{ChangeAccounts: &logv1.ChangeAccounts{Request: request}}})
}

func (t *team) initialAccount() *apiv1.Account {
	return &apiv1.Account{Name: t.account, Qos: []string{t.qos, "normal"}, Users: []*apiv1.Membership{{User: t.user.Name}}}
}

// fillQueue submits short jobs until some wait.
func (w *world) fillQueue() {
	const waiting, mostAtOnce = 3, 12
	for range mostAtOnce {
		if w.view.JobCounts()[apiv1.JobState_JOB_STATE_PENDING] >= waiting+len(w.teams) {
			return
		}
		w.submitShortJob(oneOf(w, mainPartition, mainPartition, mainPartition, lowPartition), oneOf[uint32](w, 1, 1, 2, 3, 4), longestShortJob)
	}
}

func (w *world) submitUrgentJob() {
	if j := w.submitShortJob(urgentPartition, uint32(2+w.rng.IntN(len(w.nodes)-3)), 6*time.Hour); j != nil {
		w.tell("the urgent job %d asks for %d nodes", j.id, w.view.Job(j.id).Spec.Resources.NodesMin)
	}
}

// submitShortJob submits a job whose user gives up after a while. Some reach their time limit.
func (w *world) submitShortJob(partition string, nodes uint32, longest time.Duration) *job {
	limit := w.between(longest/4, longest).Truncate(time.Minute)
	j := w.submit(&job{owner: student, work: w.between(limit/2, limit*11/10)}, &apiv1.JobSpec{
		Partitions: []string{partition}, TimeLimitS: seconds(limit), Resources: &apiv1.ResourceRequest{NodesMin: nodes, NodesMax: nodes},
	})
	if j != nil {
		w.counts["short jobs"]++
		w.after(3*longest, func() { w.cancel(j) })
	}
	return j
}

func (t *team) trainingSpec(nodes uint32, limit time.Duration) *apiv1.JobSpec {
	return &apiv1.JobSpec{
		Name: "train", Account: t.account, Qos: t.qos, TimeLimitS: seconds(limit),
		Recovery:   &apiv1.RecoveryPolicy{AutoResume: new(true), Hang: &apiv1.HangDetection{TimeoutS: seconds(hangTimeout)}},
		Checkpoint: &apiv1.CheckpointOptions{Directories: []string{"/ckpt/%j"}},
		Resources: &apiv1.ResourceRequest{
			NodesMin: nodes, NodesMax: nodes, MemoryPerNodeMb: nodeMemoryMB, Constraint: feature,
			Licenses: []*apiv1.LicenseRequest{{Name: t.license, Count: licenses}},
		},
	}
}

// beginTraining draws a team's next run, and asks the operators for what it needs.
func (w *world) beginTraining(t *team) {
	nodes, limit := oneOf[uint32](w, 2, 4, 4), w.between(4*day, 21*day).Truncate(time.Hour)
	spec := t.trainingSpec(nodes, limit)
	policy, resources := spec.Recovery, spec.Resources
	if w.chance(30) {
		policy.Spares = 1
	}
	switch w.rng.IntN(10) {
	case 0, 1:
		policy.Elastic, resources.NodesMin, resources.NodesMax = &apiv1.Elasticity{}, nodes/2, nodes+1
	case 2, 3:
		policy.GroupSize = nodes / 2
	case 4, 5:
		resources.Segment = oneOf(w, 2, nodes)
	case 6:
		policy.AutoResume = nil
		policy.Rules = append(policy.Rules, &apiv1.RecoveryRule{
			Failure: apiv1.FailureClass_FAILURE_CLASS_USER_CODE, Action: apiv1.RecoveryAction_RECOVERY_ACTION_REQUEUE,
		})
	}
	if w.chance(15) {
		policy.Rules = append(policy.Rules, &apiv1.RecoveryRule{
			Failure: apiv1.FailureClass_FAILURE_CLASS_TIME_LIMIT, Action: apiv1.RecoveryAction_RECOVERY_ACTION_REQUEUE,
		})
	}
	if w.chance(10) {
		spec.Deadline = timestamppb.New(w.now.Add(limit + 4*day))
	}
	size := resources.NodesMax + policy.Spares
	if w.chance(50) {
		spec.Reservation = w.reserveForTraining(t, size, limit)
	}
	w.liftLimits(t)
	if w.chance(40) {
		w.grantBudget(t, size, limit+w.between(time.Hour, limit/4))
	}
	w.submitTraining(t, spec, w.between(limit*3/4, limit*5/4))
}

// submitTraining submits a run that its team gives up if it has not started within some days.
func (w *world) submitTraining(t *team, spec *apiv1.JobSpec, work time.Duration) {
	j := w.submit(&job{owner: t.user, team: t, work: work}, spec)
	if t.run = j; j == nil {
		w.deleteReservation(spec.Reservation)
		return
	}
	w.tell("job %d of %s asks for %v in %q: %v, %v", j.id, t.user.Name, duration(spec.TimeLimitS), spec.Reservation, spec.Resources, spec.Recovery)
	w.after(3*day, func() {
		if j.started == 0 {
			w.cancel(j)
		}
	})
}
