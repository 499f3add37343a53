package sacct

import (
	"context"
	"fmt"
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/slurm/fetch"
	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	"github.com/muster-hpc/muster/cmd/internal/spool"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// writeScripts prints the batch script of each listed job under a heading, and NONE for a job without one.
func (q *query) writeScripts(ctx context.Context, s *session.Session, cluster session.Cluster) int {
	code := 0
	shown := map[uint32]bool{}
	appendScript := func(to []byte, l *line) ([]byte, error) {
		if shown[l.Job.GetId()] {
			return to, nil
		}
		shown[l.Job.GetId()] = true
		script := "NONE"
		if digest := l.Job.GetSpec().GetScriptBlob(); digest != "" {
			blob, err := cluster.Cluster().GetBlob(ctx, &apiv1.GetBlobRequest{Sha256: digest, JobId: l.Job.GetId()})
			if err != nil {
				s.Errorf("cannot read the script of job %s: %s", l.Name(), s.Sentence(err))
				code = 1
				return to, nil
			}
			script = strings.TrimSuffix(string(blob.GetData()), "\n")
		}
		return fmt.Appendf(to, "Batch Script for %s\n%s\n%s\n", l.Name(), strings.Repeat("-", 80), script), nil
	}
	var records spool.Records
	if err := q.eachPage(ctx, s, cluster, func(lines []*line) error { return spool.AddPage(&records, lines, sortKey, appendScript) }); err != nil {
		return s.Fail(fetch.Error("slurmdb_jobs_get", err))
	}
	if records.Print(s.Stdout, nil) != nil {
		return 1
	}
	return code
}
