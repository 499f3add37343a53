package node

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"

	"github.com/muster-hpc/muster/node/environ"
	"github.com/muster-hpc/muster/proto/publication"
)

// outputsFile is the name, in a step's directory, of what the jobs published that this one depends on.
const outputsFile = "outputs.json"

// published fetches what the jobs published that a job depends on.
func (a *Agent) published(ctx context.Context, order *nodev1.DesiredAttempt) ([]environ.Published, error) {
	var all []environ.Published
	for _, in := range order.GetJob().GetStatus().GetInputs() {
		data, err := a.blobs.Fetch(ctx, order.GetJob().GetId(), in.GetBlob())
		if err != nil {
			return nil, fmt.Errorf("fetch the outputs of job %d: %w", in.GetJobId(), err)
		}
		name := strconv.FormatUint(uint64(in.GetJobId()), 10)
		if in.ArrayIndex != nil {
			name += "_" + strconv.FormatUint(uint64(*in.ArrayIndex), 10)
		}
		all = append(all, environ.Published{Job: name, JSON: data})
	}
	return all, nil
}

// writeOutputs writes them where the step finds them, for its user alone. It returns the file's path.
func writeOutputs(dir string, all []environ.Published, who account) (string, error) {
	path := filepath.Join(dir, outputsFile)
	err := os.WriteFile(path, environ.OutputsFile(all), 0o400)
	if err == nil && os.Geteuid() == 0 {
		err = os.Chown(path, int(who.uid), int(who.gid))
	}
	if err != nil {
		return "", fmt.Errorf("write the outputs of the jobs before: %w", err)
	}
	return path, nil
}

// rememberPublications records when attempts have published outputs. Restored controllers may not know. a.mu is held.
func (a *Agent) rememberPublications(orders []*nodev1.DesiredAttempt) {
	for _, order := range orders {
		at := a.attempts[keyOf(order.GetJob().GetId(), order.GetFence())]
		if at != nil && publication.Lacks(at.record.GetPublications(), order.GetPublications()) {
			at.record.Publications = publication.Merge(at.record.GetPublications(), order.GetPublications())
			a.records.saveAttempt(at)
		}
	}
}

// publicationsToReport returns the publications for the report of a step's end. a.mu is held.
func (a *Agent) publicationsToReport(s *step) []*apiv1.Revision {
	at := a.attempts[s.key]
	if at == nil || !s.isFirstStep() {
		return nil
	}
	return at.record.GetPublications()
}
