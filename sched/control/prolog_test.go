package control

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	peerv1 "github.com/muster-hpc/muster/proto/muster/peer/v1"
)

func TestAPrologGetsItsOwnTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, &apiv1.Settings{PrologTimeoutS: 600}, Faults{})
		defer r.end()
		agents := r.cluster(2)
		for _, a := range agents {
			a.says.Store(&nodev1.ActualAttempt{RunsProlog: true})
		}
		job := r.submit(spec(2))
		for _, a := range agents {
			time.Sleep(4 * time.Minute)
			a.says.Store(&nodev1.ActualAttempt{})
			time.Sleep(50 * time.Second)
			a.says.Store(nil)
		}
		r.eventually(5*time.Second, "the job runs", r.running(job))
		if status := r.job(job).Status; status.Attempt != 1 {
			t.Errorf("the job is %v", status)
		}
	})
}

func TestALateNodeIsGivenUpAndTheReasonSaysWhatItWaitedFor(t *testing.T) {
	for limit, said := range map[time.Duration]*nodev1.ActualAttempt{
		61 * time.Second:  {Awaited: "the step's supervisor"},
		361 * time.Second: {Awaited: "the prolog", RunsProlog: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, nil, Faults{})
			defer r.end()
			r.cluster(1)[0].says.Store(said)
			job := r.submit(spec(1))
			time.Sleep(limit)
			want := "within 1m0s (prepare_timeout_ms): n1 waits for " + said.Awaited
			if a := r.log.View().Attempt(job, 1); !strings.HasSuffix(a.EndSentence, want) {
				t.Errorf("after %v the attempt is %v", limit, a)
			}
		})
	}
}

func TestWhyNamesTheNodeWhosePrologIsSlow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil, Faults{})
		defer r.end()
		r.cluster(2)[1].says.Store(&nodev1.ActualAttempt{Awaited: "the prolog", RunsProlog: true})
		question := &peerv1.AskPlanRequest_Explain{Explain: &apiv1.ExplainJobRequest{JobId: r.submit(spec(2))}}
		time.Sleep(10 * time.Second)
		answer, err := r.control.AskPlan(t.Context(), &peerv1.AskPlanRequest{Question: question})
		if got := answer.GetExplain().GetSentence(); got != "its nodes are preparing; on n2 it waits for the prolog" {
			t.Errorf("%q, %v", got, err)
		}
	})
}

func TestWhyNamesTheSilentNodeThatHoldsUpARestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil, Faults{})
		defer r.end()
		agents := r.cluster(6)
		for _, a := range agents {
			a.tidy.Store(true)
		}
		s := spec(2)
		s.Requeue, s.AutomaticRecovery = true, true
		job := r.submit(s)
		r.eventually(5*time.Second, "it runs", r.running(job))
		agents[1].stop()
		r.must(&logv1.Command{Op: &logv1.Command_EndAttempt{EndAttempt: &logv1.EndAttempt{
			JobId: job, Fence: r.log.View().Attempt(job, 1).Fence, Failure: apiv1.FailureClass_FAILURE_CLASS_HARDWARE, FaultNode: 2,
		}}})
		r.eventually(5*time.Second, "it is placed again", func() bool { return r.job(job).Status.Attempt == 2 })
		question := &peerv1.AskPlanRequest_Explain{Explain: &apiv1.ExplainJobRequest{JobId: job}}
		answer, err := r.control.AskPlan(t.Context(), &peerv1.AskPlanRequest{Question: question})
		if got := answer.GetExplain().GetSentence(); !strings.Contains(got, "preparing; attempt 1 has ended, and waits for n2") {
			t.Errorf("%q, %v", got, err)
		}
	})
}
