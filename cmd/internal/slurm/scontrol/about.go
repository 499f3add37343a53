package scontrol

import (
	"context"
	"fmt"
	"os"
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/slurm/fetch"
	"github.com/muster-hpc/muster/cmd/internal/slurm/submit"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// write stores a job's script: "write batch_script JOB [FILE|-]".
func write(ctx context.Context, c *call) error {
	if len(c.words) == 0 || !strings.HasPrefix("batch_script", strings.ToLower(c.words[0])) || len(c.words) < 2 {
		return fmt.Errorf("`write batch_script JOB [FILE|-]` is supported; the configuration is shown by `show config`")
	}
	word, err := fetch.OwnID(ctx, c.s, c.words[1])
	if err != nil {
		return err
	}
	id, known, err := fetch.JobID(word)
	if err != nil || !known {
		return fmt.Errorf("Invalid job id: %s", c.words[1])
	}
	cluster, err := c.cluster(ctx)
	if err != nil {
		return err
	}
	job, err := cluster.Jobs().GetJob(ctx, &apiv1.GetJobRequest{JobId: id})
	if err != nil {
		return c.explainAs("job script retrieval failed", err)
	}
	sha := job.GetJob().GetSpec().GetScriptBlob()
	if sha == "" {
		return fmt.Errorf("job script retrieval failed: job %d has no batch script", id)
	}
	blob, err := cluster.Cluster().GetBlob(ctx, &apiv1.GetBlobRequest{Sha256: sha, JobId: id})
	if err != nil {
		return c.explainAs("job script retrieval failed", err)
	}
	path := fmt.Sprintf("slurm-%d.sh", id)
	if len(c.words) > 2 {
		path = c.words[2]
	}
	if path == "-" {
		_, err := c.s.Stdout.Write(blob.GetData())
		return err
	}
	if err := os.WriteFile(submit.Absolute(c.s.Dir, path), blob.GetData(), 0o700); err != nil {
		return fmt.Errorf("failed to write the script of job %d: %w", id, err)
	}
	fmt.Fprintf(c.s.Stdout, "batch script for job %d written to %s\n", id, path)
	return nil
}
