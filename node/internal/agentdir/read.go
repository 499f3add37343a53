package agentdir

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/muster-hpc/muster/node/internal/protofile"
	"github.com/muster-hpc/muster/node/run"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"
)

var errIncompleteRecord = errors.New("the record is incomplete")

// ReadAttempts returns the records of attempts that earlier agents left, and removes the damaged ones.
func (store Store) ReadAttempts() ([]*nodev1.AttemptRecord, error) {
	entries, err := os.ReadDir(AttemptsDir(store.dir))
	if err != nil {
		return nil, fmt.Errorf("read the agent's records: %w", err)
	}
	var records []*nodev1.AttemptRecord
	for _, e := range entries {
		path := filepath.Join(AttemptsDir(store.dir), e.Name())
		record := new(nodev1.AttemptRecord)
		if err := protofile.Read(path, record); err != nil || record.GetJobId() == 0 || AttemptFile(record) != e.Name() {
			store.log.Warn("an attempt's record cannot be read and is removed", "path", path, "err", err)
			if err := os.Remove(path); err != nil {
				return nil, fmt.Errorf("remove a damaged record: %w", err)
			}
			continue
		}
		records = append(records, record)
	}
	return records, nil
}

// Step is what a step's directory holds.
type Step struct {
	Dir    string
	Record *nodev1.StepRecord
	// Final is nil unless the step is over.
	Final      *supervisorv1.StepState
	IsReported bool
}

// ReadSteps returns the steps that earlier agents left.
func (store Store) ReadSteps(hasRebooted bool) ([]Step, error) {
	entries, err := os.ReadDir(StepsDir(store.dir))
	if err != nil {
		return nil, fmt.Errorf("read the steps' directories: %w", err)
	}
	var steps []Step
	for _, e := range entries {
		s := Step{Dir: filepath.Join(StepsDir(store.dir), e.Name()), Record: new(nodev1.StepRecord)}
		err := protofile.Read(filepath.Join(s.Dir, RecordFile), s.Record)
		if err != nil || len(s.Record.GetOrder().GetSteps()) != 1 {
			if err := store.dropUnrecorded(s.Dir, cmp.Or(err, errIncompleteRecord), hasRebooted); err != nil {
				return nil, err
			}
			continue
		}
		switch final, err := run.ReadResult(s.Dir); {
		case err == nil:
			_, err := os.Lstat(filepath.Join(s.Dir, reportedFile))
			s.Final, s.IsReported = final, err == nil
		case !errors.Is(err, fs.ErrNotExist):
			return nil, fmt.Errorf("read the result of a step: %w", err)
		}
		steps = append(steps, s)
	}
	return steps, nil
}

// dropUnrecorded removes a step's directory that has no record. It was being made when the agent was killed, or lost the record when
// the host lost power. If the step was started since the host booted, it may still run, and is left for people to look at.
func (store Store) dropUnrecorded(dir string, why error, hasRebooted bool) error {
	if _, err := run.ReadStarted(dir); !errors.Is(err, fs.ErrNotExist) && !hasRebooted {
		store.log.Error("a step was started here but its record cannot be read; remove its directory once its output is not needed",
			"dir", dir, "err", why)
		return nil
	}
	if err := os.RemoveAll(dir); err != nil {
		return fmt.Errorf("remove the directory of a step without a record: %w", err)
	}
	return nil
}
