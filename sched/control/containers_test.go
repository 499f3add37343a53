package control

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/muster-hpc/muster/fsm"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	peerv1 "github.com/muster-hpc/muster/proto/muster/peer/v1"
)

func containerSpec(nodes uint32) *apiv1.JobSpec {
	s := spec(nodes)
	s.TaskOptions = &apiv1.TaskOptions{Container: &apiv1.Container{Image: "/train.sqsh"}}
	return s
}

// installRuntime lets the agent join again as a node that runs containers.
func (a *agent) installRuntime() {
	s := nodeSpec(a.name)
	s.RunsContainers = new(true)
	join := &peerv1.JoinNodeRequest{Join: &nodev1.JoinRequest{Spec: s, Instance: a.instance}, CertificateName: a.name}
	if _, err := a.r.control.JoinNode(a.ctx, join); err != nil {
		a.r.t.Fatal(err)
	}
}

// reportFetching takes over the Syncs of an agent, which says for a time that it fetches the image of a job's batch step.
func (a *agent) reportFetching(job uint32, duration time.Duration) {
	for end := time.Now().Add(duration); time.Now().Before(end); time.Sleep(3 * time.Second) {
		a.sequence++
		step := &nodev1.ActualStep{StepId: fsm.BatchStep, State: nodev1.WorkState_WORK_STATE_PREPARING, ImageProgress: "half done"}
		beat := &peerv1.Beat{Node: a.number, Epoch: a.epoch, Instance: a.instance, Sequence: a.sequence, LastGrant: a.sequence - 1}
		beat.Actual = []*nodev1.ActualAttempt{{
			JobId: job, Fence: a.r.log.View().Attempt(job, 1).Fence, State: nodev1.WorkState_WORK_STATE_PREPARING, Steps: []*nodev1.ActualStep{step},
		}}
		if _, err := a.r.control.ReportLiveness(a.ctx, []*peerv1.Beat{beat}); err != nil {
			a.r.t.Fatal(err)
		}
		a.grant = a.sequence
	}
}

func TestAContainerJobWaitsForNodesWithARuntime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil, Faults{})
		defer r.end()
		agents := r.cluster(3)
		if refusal := r.control.CheckFit(r.log.View(), containerSpec(1), &apiv1.Principal{}); refusal.GetReason() != "CONTAINERS_UNAVAILABLE" {
			t.Errorf("without any runtime, the refusal is %v", refusal)
		}
		agents[2].installRuntime()
		job := r.submit(containerSpec(2))
		r.eventually(time.Minute, "the reason names the runtime", func() bool { return strings.Contains(r.job(job).Status.Sentence, "container-runtime") })
		agents[1].installRuntime()
		r.eventually(time.Minute, "the job runs", r.running(job))
		if nodes := r.job(job).Status.NodeList; nodes != "n[2-3]" {
			t.Errorf("the job runs on %s", nodes)
		}
	})
}

func TestThePrepareTimeoutDoesNotRunWhileANodeFetches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil, Faults{})
		defer r.end()
		node := r.cluster(1)[0]
		node.installRuntime()
		time.Sleep(time.Second)
		node.mute.Store(true)
		job := r.submit(containerSpec(1))
		r.eventually(time.Second, "the job is placed", func() bool { return r.job(job).Status.Attempt == 1 })
		node.reportFetching(job, 5*time.Minute)
		if status := r.job(job).Status; status.State != apiv1.JobState_JOB_STATE_CONFIGURING || status.Sentence != "n1: half done" {
			t.Fatalf("after a long fetch the job is %v", status)
		}
		node.mute.Store(false)
		r.eventually(time.Minute, "the job runs", r.running(job))
		if status := r.job(job).Status; status.Attempt != 1 || status.Sentence != "" {
			t.Errorf("the running job is %v", status)
		}
	})
}
