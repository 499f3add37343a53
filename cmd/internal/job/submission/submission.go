package submission

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"path/filepath"
	"slices"
	"time"

	"github.com/muster-hpc/muster/proto/advisory"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"

	"github.com/muster-hpc/muster/cmd/internal/job/recovery"
	"github.com/muster-hpc/muster/ops/host/mounts"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

const (
	// lookTimeout is how long a submission waits for the submit host's file systems. sbatch must not hang on one.
	lookTimeout = time.Second
	// maxMounts is the protocol's bound on JobSpec.submit_mounts.
	maxMounts = 32
)

// Mounts returns the mount points on the way to a job's directories; none if a file system does not answer.
func Mounts(spec *apiv1.JobSpec) []string {
	dirs := append([]string{spec.GetWorkDir()}, spec.GetCheckpoint().GetDirectories()...)
	for _, file := range []string{spec.GetStdinPath(), spec.GetStdoutPath(), spec.GetStderrPath()} {
		dirs = append(dirs, filepath.Dir(file))
	}
	slices.Sort(dirs)
	found := make(chan []string, 1)
	go func() { found <- mountsOf(slices.Compact(dirs)) }() // left behind only with a file system that does not answer
	select {
	case points := <-found:
		return points
	case <-time.After(lookTimeout):
		return nil
	}
}

func mountsOf(dirs []string) []string {
	isBelowWorkDir := func(dir string) bool { return !filepath.IsAbs(dir) }
	locations, err := mounts.LocateAll(slices.DeleteFunc(dirs, isBelowWorkDir)...)
	if err != nil {
		return nil
	}
	var points []string
	for _, location := range locations {
		points = append(points, location.Mounts()...)
	}
	slices.Sort(points)
	points = slices.Compact(points)
	return points[:min(len(points), maxMounts)]
}

// Try asks when and where a job would start, without submitting it.
func Try(ctx context.Context, plan apiv1connect.PlanServiceClient, job *apiv1.JobSubmission) (*apiv1.TryJobResponse, error) {
	spec := job.GetSpec()
	if len(job.GetScript()) > 0 {
		sum := sha256.Sum256(job.GetScript())
		spec.ScriptBlob = hex.EncodeToString(sum[:])
	}
	return plan.TryJob(ctx, &apiv1.TryJobRequest{Spec: spec})
}

// Send submits jobs. If the controller is too old to know JobSpec.submit_mounts, zero_umask or the advisory fields, it submits
// them without. Such a controller takes a umask of 0 literally.
func Send(ctx context.Context, jobs apiv1connect.JobServiceClient, in *apiv1.SubmitJobsRequest) (*apiv1.SubmitJobsResponse, error) {
	answer, err := jobs.SubmitJobs(ctx, in)
	if errdetail.NeedsUpgrade(err) && recovery.NeedsPolicies(in.Jobs[0].Spec) { // The jobs of a request are copies.
		refusal := &apiv1.ErrorDetail{Reason: "LEVEL_NOT_RAISED", Subject: "cluster", Sentence: recovery.PoliciesNeedUpgrade}
		return &apiv1.SubmitJobsResponse{Results: slices.Repeat([]*apiv1.SubmitResult{{Refusal: refusal}}, len(in.Jobs))}, nil
	}
	if errdetail.Reason(err) != "UNKNOWN_FIELD" {
		return answer, err
	}
	var warnings []string
	for _, job := range in.GetJobs() {
		warnings = append(warnings, advisory.DropForLevel8(job.Spec)...)
	}
	if len(warnings) > 0 {
		answer, err = Send(ctx, jobs, in)
		return withWarnings(answer, warnings), err
	}
	hasNewFields := false
	for _, job := range in.GetJobs() {
		hasNewFields = hasNewFields || job.ZeroUmask || len(job.Spec.SubmitMounts) > 0
		job.ZeroUmask, job.Spec.SubmitMounts = false, nil
		warnings = append(warnings, advisory.Drop(job.Spec)...)
	}
	if !hasNewFields && len(warnings) == 0 {
		return answer, err
	}
	answer, err = jobs.SubmitJobs(ctx, in)
	return withWarnings(answer, warnings), err
}

// withWarnings adds to the first result of an answer, which may be nil.
func withWarnings(answer *apiv1.SubmitJobsResponse, warnings []string) *apiv1.SubmitJobsResponse {
	if results := answer.GetResults(); len(results) > 0 {
		results[0].Warnings = append(results[0].Warnings, slices.Compact(warnings)...)
	}
	return answer
}
