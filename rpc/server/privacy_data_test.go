package server

import (
	"strings"
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

// resumeWithParts gives zelda a job that has resumed from a checkpoint and runs a step whose second part has its own variables.
func (g guarded) resumeWithParts() uint32 {
	t, ctx := g.t, g.t.Context()
	node, epoch := g.join("n2")
	job := g.submit(g.ann, func(j *apiv1.JobSubmission) { j.Spec.Requeue, j.Spec.Resources.Ntasks = true, 2 }).JobId
	start := func(attempt uint32, resume *logv1.ResumeCheck) *apiv1.Fence {
		placement := &apiv1.Placement{Epochs: []uint32{epoch}, Groups: []*apiv1.NodeGroup{{Nodes: []uint32{node}, CpuMask: []uint64{3}, MemoryMb: 16, Tasks: 2}}}
		g.apply(memberPrincipal, &logv1.Command{DecidedInTerm: g.term, Op: &logv1.Command_Place{Place: &logv1.Place{JobId: job, Attempt: attempt,
			PlacementNumber: 1, Placement: placement, Partition: "gpu"}}})
		fence := g.members[0].View().Attempt(job, attempt).Fence
		g.apply(memberPrincipal, &logv1.Command{Op: &logv1.Command_StartAttempt{StartAttempt: &logv1.StartAttempt{JobId: job, Fence: fence,
			Resume: resume, Prepared: []*apiv1.PreparedNode{{Node: node, Address: "10.0.0.2", Port: 1000}}}}})
		return fence
	}
	fence := start(1, nil)
	saved := &apiv1.Checkpoint{JobId: job, Fence: fence, Step: 100, Path: "/hunter2/step-100", ManifestHash: strings.Repeat("ab", 32)}
	if _, err := g.ann.Checkpoints().CommitCheckpoint(ctx, &apiv1.CommitCheckpointRequest{RequestId: client.NewRequestID(), Checkpoint: saved}); err != nil {
		t.Fatal(err)
	}
	requeue := &apiv1.UpdateJobRequest{RequestId: client.NewRequestID(), JobIds: []uint32{job}, Change: &apiv1.UpdateJobRequest_Requeue{Requeue: true}}
	if answer, err := g.ann.Jobs().UpdateJob(ctx, requeue); err != nil || len(answer.Refusals) > 0 {
		t.Fatal(answer, err)
	}
	g.apply(&apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_NODE, Name: "n2"}, &logv1.Command{Op: &logv1.Command_ReportTasks{
		ReportTasks: &logv1.ReportTasks{Node: node, Epoch: epoch, Instance: instance("n2"), Reports: []*logv1.TaskReport{
			{JournalId: 1, JobId: job, Fence: fence, Event: &logv1.TaskReport_AttemptReaped{AttemptReaped: &logv1.AttemptReaped{}}}}}}})
	start(2, &logv1.ResumeCheck{Path: saved.Path, ManifestHash: saved.ManifestHash})
	shared := &apiv1.ResourceRequest{Ntasks: 1, Overlap: true}
	part := &apiv1.StepSpec{Resources: shared, Args: []string{"/usr/bin/env", "-u", "HIDDEN_NAME", "--", "K=swordfish", "serve", "lr=1"}}
	step := &apiv1.StepSpec{Name: "s", Args: []string{"train"}, WorkDir: "/", Resources: shared, Parts: []*apiv1.StepSpec{part}}
	if _, err := g.ann.Jobs().CreateStep(ctx, &apiv1.CreateStepRequest{RequestId: client.NewRequestID(), JobId: job, Spec: step}); err != nil {
		t.Fatal(err)
	}
	return job
}

func TestNoProcedureShowsAStrangerVariablesOrCheckpointPaths(t *testing.T) {
	g := newSecretive(t)
	job := g.resumeWithParts()
	secrets := []string{"hunter2", "abababab", "swordfish", "HIDDEN_NAME", "lr=1"}
	for _, method := range apiMethods() {
		if method.Input().Fields().ByName("request_id") != nil || method.Name() == "WaitJob" {
			continue
		}
		foreign := answersAbout(t, g.bea, method, job)
		for _, secret := range secrets {
			if strings.Contains(foreign, secret) {
				t.Errorf("%s shows %s to another user", method.Name(), secret)
			}
		}
		if method.Name() != "GetJob" {
			continue
		}
		if text := strings.ReplaceAll(foreign, " ", ""); !strings.Contains(text, "resume:{step:100") || !strings.Contains(text, `args:"serve"`) {
			t.Errorf("another user must see the training step and the program:\n%s", foreign)
		}
		own := answersAbout(t, g.ann, method, job)
		for _, secret := range secrets {
			if !strings.Contains(own, secret) {
				t.Errorf("%s is hidden from the owner:\n%s", secret, own)
			}
		}
	}
}
