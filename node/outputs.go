package node

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"

	"github.com/muster-hpc/muster/node/environ"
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
