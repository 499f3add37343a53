package workload

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/e2e/controllers/chaos/history"
	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

const (
	// There are fewer targets than clients, so that requests meet.
	clientCount = 3
	targetCount = 2
	// repeatOneIn is how seldom a client sends its last acknowledged change again.
	repeatOneIn = 8
)

// verbs has each verb as often as it is to be chosen. A submission replaces a target, so a cancelled one gets a few more requests.
var verbs = []history.Verb{
	history.Submit, history.Cancel, history.Hold, history.Hold, history.Hold, history.Release, history.Release, history.Release,
	history.Update, history.Update, history.Update, history.Update, history.Update, history.Update,
	history.Read, history.Read, history.Read, history.Read, history.Read, history.Read,
}

// target is a pending job that the clients work on.
type target struct {
	id   uint32
	name string
}

// change is a request with what is needed to send it again.
type change struct {
	history.Request
	id         string
	submission *apiv1.JobSubmission
}

// requester is one client.
type requester struct {
	w      *Workload
	api    *connection
	random *rand.Rand
	number int
	// last is the last acknowledged change.
	last change
}

func (w *Workload) runClient(ctx context.Context, random *rand.Rand, number int) {
	r := &requester{w: w, api: &connection{config: w.config}, random: random, number: number}
	defer r.api.close()
	for count := 1; wake.Sleep(w.active, between(random, 0, time.Second)); count++ {
		r.act(ctx, fmt.Sprintf("%d.%d", number, count))
	}
}

// act makes one random request. The label is unique in the run.
func (r *requester) act(ctx context.Context, label string) {
	slot, verb, shouldRepeat := r.random.IntN(targetCount), verbs[r.random.IntN(len(verbs))], r.random.IntN(repeatOneIn) == 0
	r.w.mu.Lock()
	job := r.w.targets[slot]
	r.w.mu.Unlock()
	next := change{id: client.NewRequestID(), Request: history.Request{Client: r.number, Verb: verb, Name: job.name, JobID: job.id}}
	switch {
	case shouldRepeat && r.last.id != "":
		next = r.last
		next.IsRepeat = true
		r.send(ctx, next)
		return
	case job.id == 0 || verb == history.Submit:
		next.submission = r.w.newJob(history.Target, label, 1, "work", shortSteps)
		next.submission.Spec.BeginTime = timestamppb.New(time.Now().AddDate(0, 1, 0))
		next.Verb, next.Name, next.JobID = history.Submit, next.submission.Spec.Name, 0
	case verb == history.Read:
		r.read(ctx, job)
		return
	case verb == history.Update:
		next.Comment = label
	}
	if next.Request = r.send(ctx, next); next.Outcome != history.Done {
		return
	}
	r.last, job = next, target{id: next.JobID, name: next.Name}
	if next.Verb == history.Submit {
		r.w.mu.Lock()
		r.w.targets[slot] = job
		r.w.mu.Unlock()
	}
	r.read(ctx, job) // A follower that lags is most likely to show it now.
}

// send makes a change and records it. The client library retries within callTimeout.
func (r *requester) send(ctx context.Context, c change) history.Request {
	request := c.Request
	request.Call, request.Outcome = time.Now(), history.Unknown
	_ = r.api.call(ctx, func(ctx context.Context, api *client.Client) error { // After an error, the outcome stays unknown.
		if c.Verb == history.Submit {
			return trySubmit(ctx, api, &apiv1.SubmitJobsRequest{RequestId: c.id, Jobs: []*apiv1.JobSubmission{c.submission}}, &request)
		}
		refusals, err := tryChange(ctx, api, c)
		switch {
		case len(refusals) > 0:
			request.Outcome = history.Outcome(refusals[0].Reason)
		case err == nil:
			request.Outcome = history.Done
		}
		return err
	})
	r.w.noteRequest(request)
	return request
}

func tryChange(ctx context.Context, api *client.Client, c change) ([]*apiv1.ErrorDetail, error) {
	ids := []uint32{c.JobID}
	if c.Verb == history.Cancel {
		response, err := api.Jobs().CancelJobs(ctx, &apiv1.CancelJobsRequest{RequestId: c.id, Filter: &apiv1.JobFilter{JobIds: ids}})
		return response.GetRefusals(), err
	}
	update := &apiv1.UpdateJobRequest{RequestId: c.id, JobIds: ids, Change: &apiv1.UpdateJobRequest_Hold{Hold: c.Verb == history.Hold}}
	if c.Verb == history.Update {
		update.Change = &apiv1.UpdateJobRequest_Comment{Comment: c.Comment}
	}
	response, err := api.Jobs().UpdateJob(ctx, update)
	return response.GetRefusals(), err
}

// read asks one random controller, because followers and deposed leaders must be linearizable too.
func (r *requester) read(ctx context.Context, job target) {
	request := history.Request{Client: r.number, Verb: history.Read, Name: job.name, JobID: job.id, Call: time.Now(), Outcome: history.Unknown}
	choice := r.random.Uint32()
	err := r.api.call(ctx, func(ctx context.Context, api *client.Client) error {
		addresses := api.Controllers()
		controller := apiv1connect.NewJobServiceClient(api.Peer(addresses[choice%uint32(len(addresses))]))
		response, err := controller.GetJob(r.api.withToken(ctx), &apiv1.GetJobRequest{JobId: job.id})
		if err == nil {
			request.Outcome, request.Seen = history.Done, viewOf(response.Job)
		}
		return err
	})
	if err != nil && errdetail.Reason(err) == string(history.JobUnknown) {
		request.Outcome = history.JobUnknown
	}
	r.w.noteRequest(request)
}

func viewOf(job *apiv1.Job) history.JobView {
	return history.JobView{
		IsHeld: job.Status.Held != 0, IsCancelled: job.Status.State == apiv1.JobState_JOB_STATE_CANCELLED, Comment: job.Spec.Comment,
	}
}
