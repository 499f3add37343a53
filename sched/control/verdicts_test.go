package control

import (
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// endScript reports that a job's trainer has ended by a signal, which may be 0, and that its script has exited with 0.
func (a *agent) endScript(job, signal uint32) {
	fence := a.r.log.View().Attempt(job, 1).Fence
	trainer := &apiv1.TrainingProcess{
		Id: 1, Pid: 7, StepId: fsm.BatchStep, StartTime: timestamppb.Now(), EndTime: timestamppb.Now(),
		Reached: &apiv1.TrainingEnd{LoggedStep: 25}, Exit: &apiv1.TaskExit{Signal: signal},
	}
	end := &logv1.StepEnded{StepId: fsm.BatchStep, Exits: []*apiv1.TaskExit{{Count: 1}}}
	a.r.must(&logv1.Command{
		Principal: &apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_NODE, Name: a.name},
		Op: &logv1.Command_ReportTasks{ReportTasks: &logv1.ReportTasks{Node: a.number, Epoch: a.epoch, Instance: a.instance, Reports: []*logv1.TaskReport{
			{JobId: job, Fence: fence, Event: &logv1.TaskReport_TrainingProcess{TrainingProcess: trainer}},
			{JobId: job, Fence: fence, Event: &logv1.TaskReport_StepEnded{StepEnded: end}},
		}}},
	})
}

func TestANewLeaderJudgesWhatTheOldOneLeftAndNoSuccessorOvertakesIt(t *testing.T) {
	for name, signal := range map[string]uint32{"the trainer has finished": 0, "the trainer was killed": 9} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, nil, Faults{})
				defer r.end()
				agents := r.cluster(2) // The second node is free for the successor.
				training, next := spec(1), spec(1)
				training.Recovery = &apiv1.RecoveryPolicy{AutoResume: new(true), Trainings: apiv1.Trainings_TRAININGS_STAGES}
				training.Resources.NodeList = []string{"n1"}
				job := r.submit(training)
				next.Dependencies = []*apiv1.Dependency{{Kind: apiv1.DependencyKind_DEPENDENCY_KIND_AFTER_OK, JobId: job}}
				successor := r.submit(next)
				r.eventually(time.Minute, "the training runs", r.running(job))
				agents[0].tidy.Store(true)

				// Verdicts are refused, so the old leader dies without one, and the new one plans before it has one.
				refuseVerdicts := func(refuses bool) {
					r.log.mu.Lock()
					defer r.log.mu.Unlock()
					r.log.before = func(c *logv1.Command) *apiv1.ErrorDetail {
						if refuses && c.GetJudgeAttempt() != nil {
							return &apiv1.ErrorDetail{Reason: "VERDICT_STALE"}
						}
						return nil
					}
				}
				refuseVerdicts(true)
				agents[0].endScript(job, signal)
				r.depose()
				r.lead()
				time.Sleep(time.Minute)
				if a := r.log.View().Attempt(job, 1); !a.AwaitsVerdict || r.job(successor).Status.Attempt != 0 {
					t.Fatalf("before the verdict, the attempt is %v, and the successor %v", a.State, r.job(successor).Status.State)
				}

				refuseVerdicts(false)
				if signal == 0 {
					r.eventually(time.Minute, "the successor runs", r.running(successor))
					return
				}
				r.eventually(time.Minute, "the training restarts", func() bool { return r.job(job).Status.Attempt == 2 && r.running(job)() })
				if rule := r.log.View().Attempt(job, 1).Verdict.GetRule(); rule != "crashed" || r.job(successor).Status.Attempt != 0 {
					t.Errorf("the rule is %q, and the successor %v", rule, r.job(successor).Status.State)
				}
			})
		})
	}
}
