// Package request is what sbatch, srun and salloc do alike around a job: read the command line, find the cluster, send the job or ask
// whether it would be taken, and say what was wrong.
//
// Invariants: a mistake on the command line costs no round trip; a job is sent with one idempotency key however often the call is tried; a
// refusal has Slurm's words first and Muster's sentence after them.
//
// It is called by the three commands. What a job is, they say themselves.
package request

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/muster-hpc/muster/cmd/internal/job/submission"
	"github.com/muster-hpc/muster/cmd/internal/slurm/directive"
	"github.com/muster-hpc/muster/cmd/internal/slurm/option"
	"github.com/muster-hpc/muster/cmd/internal/slurm/outer"
	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	"github.com/muster-hpc/muster/cmd/internal/slurm/submit"
	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Failure is how a command begins the message that it got no job.
type Failure string

// Failures.
const (
	// Batch is sbatch's.
	Batch Failure = "Batch job submission failed"
	// Allocation is srun's.
	Allocation Failure = "Unable to allocate resources"
	// Interactive is salloc's.
	Interactive Failure = "Job submit/allocate failed"
	// Test is that of --test-only.
	Test Failure = "allocation failure"
)

// Parse reads a command line. When only a text was asked for, or the line is wrong, done is true and code is the exit code.
func Parse(ctx context.Context, s *session.Session, table *option.Table, operands, purpose string, failure Failure) (line *option.Set, words []string, code int, done bool) {
	if i := slices.IndexFunc(s.Args, func(word string) bool { return !utf8.ValidString(word) }); i >= 0 {
		s.Errorf("the argument %q is no UTF-8 text; pass such bytes in a variable or a file", s.Args[i])
		return nil, nil, submit.CodeRefused, true
	}
	line, words, err := table.Parse(s.Args)
	if err == nil && line.Has("help") {
		site, _ := readSiteOptions(ctx, s, siteHelpTimeout) // The help needs no cluster.
		table.Options = append(table.Options, site...)
	}
	switch {
	case err != nil:
		return nil, nil, failure.Say(s, err), true
	case s.Texts(table, line, operands, purpose):
		return nil, nil, 0, true
	}
	return line, words, 0, false
}

// Say prints why a command line, a value or a script is wrong, and returns the exit code.
func (f Failure) Say(s *session.Session, err error) int {
	if usage, ok := errors.AsType[*option.UsageError](err); ok {
		s.Usage(usage)
		return submit.CodeUsage
	}
	text, fatal, code := err.Error(), false, submit.CodeOf(err)
	if script, ok := errors.AsType[*directive.Error](err); ok {
		text, fatal, code = script.Error(), script.Fatal, script.Code
	} else if bad, ok := errors.AsType[*submit.Error](err); ok {
		text, fatal = bad.Text, bad.Fatal
	}
	text = strings.Replace(text, string(Batch)+": ", string(f)+": ", 1)
	if fatal {
		fmt.Fprintf(s.Stderr, "%s: fatal: %s\n", s.Program, text)
	} else {
		s.Errorf("%s", text)
	}
	if code == submit.CodeRefused {
		return ErrorCode(s)
	}
	return code
}

// Open finds the cluster, which must be the one that --clusters names; ok is false if there is none, which was said.
func (f Failure) Open(ctx context.Context, s *session.Session, o *option.Set) (cluster session.Cluster, ok bool) {
	if o.Has("verbose") {
		ListOptions(s, o)
	}
	cluster, err := s.Cluster(ctx)
	if err != nil {
		s.Errorf("%s: Unable to contact the cluster\n%s", f, s.Sentence(err))
		return nil, false
	}
	return cluster, s.CheckCluster(o.Text("clusters"), cluster)
}

// Send stores a job; ok is false if it was refused, which was said.
func (f Failure) Send(ctx context.Context, s *session.Session, cluster session.Cluster, job *apiv1.JobSubmission) (id uint32, stored *apiv1.Revision, ok bool) {
	job.ZeroUmask = s.Umask == 0
	if s.Mounts != nil {
		job.Spec.SubmitMounts = s.Mounts(job.Spec)
	}
	return f.ask(ctx, s, cluster, &apiv1.SubmitJobsRequest{RequestId: s.RequestID(), Jobs: []*apiv1.JobSubmission{job}})
}

// WouldTake asks whether the cluster would take a job, and when and where it would begin, for --test-only, and returns the exit code.
func WouldTake(ctx context.Context, s *session.Session, cluster session.Cluster, job *apiv1.JobSubmission) int {
	if _, _, ok := Test.ask(ctx, s, cluster, &apiv1.SubmitJobsRequest{Jobs: []*apiv1.JobSubmission{job}, ValidateOnly: true}); !ok {
		return submit.CodeRefused
	}
	answer, err := submission.Try(ctx, cluster.Plan(), job)
	switch at := answer.GetExpected(); {
	case err != nil:
		submit.Explain(s, string(Test), err)
		return submit.CodeRefused
	case answer.GetRefusal() != nil:
		Test.explain(s, answer.GetRefusal(), job.GetSpec())
		return submit.CodeRefused
	case at.GetStartTime() == nil:
		s.Line("the request is valid; nobody can say when the job would begin: %s", cmp.Or(answer.GetSentence(), "jobs without a time limit are in the way"))
	default:
		s.Line("Job %d to start at %s using %d processors on nodes %s in partition %s", at.GetJobId(),
			value.Stamp(at.GetStartTime().AsTime().Local(), ""), answer.GetNumCpus(), at.GetNodeList(), at.GetPartition())
	}
	return 0
}

// ask sends a request with one job, and says warnings and what was refused.
func (f Failure) ask(ctx context.Context, s *session.Session, cluster session.Cluster, in *apiv1.SubmitJobsRequest) (uint32, *apiv1.Revision, bool) {
	answer, err := cluster.Jobs().SubmitJobs(ctx, in)
	if err != nil {
		submit.Explain(s, string(f), err)
		return 0, nil, false
	}
	result := answer.GetResults()[0]
	if refusal := result.GetRefusal(); refusal != nil {
		f.explain(s, refusal, in.GetJobs()[0].GetSpec())
		return 0, nil, false
	}
	for _, warning := range result.GetWarnings() {
		s.Line("warning: %s", warning)
	}
	return result.GetJobId(), answer.GetRevision(), true
}

// explain prints a refusal. That of --test-only has one error line, because wrappers count them.
func (f Failure) explain(s *session.Session, refusal *apiv1.ErrorDetail, spec *apiv1.JobSpec) {
	if _, isInside := s.Lookup(outer.Variable); isInside { // The site's partitions are out of reach.
		refusal.Sentence = strings.Replace(refusal.Sentence, "choose another partition",
			"submit it from the login host, because under muster start a job must fit the present allocation", 1)
	}
	if f != Test || submit.Wording(refusal.GetReason()) == "" || refusal.GetSentence() == "" {
		submit.ExplainDetail(s, string(f), refusal, spec)
		return
	}
	submit.ExplainDetail(s, string(f), &apiv1.ErrorDetail{Reason: refusal.GetReason(), Subject: refusal.GetSubject()}, spec)
	s.Line("%s", refusal.GetSentence())
}
