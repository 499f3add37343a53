package submission

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"path/filepath"
	"slices"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"

	"github.com/muster-hpc/muster/ops/host/mounts"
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
