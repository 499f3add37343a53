package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"

	"github.com/muster-hpc/muster/node/internal/protofile"
	"github.com/muster-hpc/muster/node/run"
)

var errIncompleteRecord = errors.New("the record is incomplete")

// load reads what earlier lives of the agent left.
func (a *Agent) load() error {
	var err error
	if a.highest, err = a.records.readHighestJob(); err != nil {
		return err
	}
	entries, err := os.ReadDir(attemptsDir(a.cfg.Dir))
	if err != nil {
		return fmt.Errorf("read the agent's records: %w", err)
	}
	for _, e := range entries {
		path := filepath.Join(attemptsDir(a.cfg.Dir), e.Name())
		record := new(nodev1.AttemptRecord)
		if err := protofile.Read(path, record); err != nil || record.GetJobId() == 0 || attemptFile(record) != e.Name() {
			a.log.Warn("an attempt's record cannot be read and is removed", "path", path, "err", err)
			if err := os.Remove(path); err != nil {
				return fmt.Errorf("remove a damaged record: %w", err)
			}
			continue
		}
		a.addAttempt(keyOf(record.GetJobId(), record.GetFence()), &attempt{record: record, steps: make(map[uint32]*step)})
	}
	dirs, err := os.ReadDir(stepsDir(a.cfg.Dir))
	if err != nil {
		return fmt.Errorf("read the steps' directories: %w", err)
	}
	for _, e := range dirs {
		if err := a.loadStep(filepath.Join(stepsDir(a.cfg.Dir), e.Name())); err != nil {
			return err
		}
	}
	waiting := a.journal.Waiting(a.journal.Count())
	for _, report := range waiting {
		at := a.attempts[keyOf(report.GetJobId(), report.GetFence())]
		switch {
		case at == nil:
		case report.GetStepEnded() != nil:
			at.reportedAs(report.GetStepEnded().GetStepId(), report.GetJournalId())
		case report.GetPrepareFailed() != nil:
			at.reportedAs(report.GetPrepareFailed().GetStepId(), report.GetJournalId())
		case report.GetAttemptReaped() != nil:
			at.record.Reaped, at.report = true, report.GetJournalId()
		}
	}
	return nil
}

func (at *attempt) reportedAs(id uint32, report uint64) {
	if s := at.steps[id]; s != nil {
		s.reported, s.report = true, report
	}
}

// loadStep reads one step's directory. One without a record was being made when the agent was killed, or lost the record
// when the host lost power. If it was started since the host booted, it may still run, and is left for people to look at.
func (a *Agent) loadStep(dir string) error {
	record := new(nodev1.StepRecord)
	err := protofile.Read(filepath.Join(dir, recordFile), record)
	if err != nil || len(record.GetOrder().GetSteps()) != 1 {
		if _, started := run.ReadStarted(dir); !errors.Is(started, fs.ErrNotExist) && !a.rebooted {
			a.log.Error("a step was started here but its record cannot be read; remove its directory once its output is not needed",
				"dir", dir, "err", cmp.Or(err, errIncompleteRecord))
			return nil
		}
		if err := os.RemoveAll(dir); err != nil {
			return fmt.Errorf("remove the directory of a step without a record: %w", err)
		}
		return nil
	}
	order := record.GetOrder()
	key := keyOf(order.GetJob().GetId(), order.GetFence())
	at := a.attempts[key]
	if at == nil { // the attempt's record was lost
		at = &attempt{steps: make(map[uint32]*step), record: &nodev1.AttemptRecord{
			JobId: key.job, Fence: order.GetFence(), BootId: record.GetBootId(), Owner: order.GetJob().GetOwner(),
		}}
		a.addAttempt(key, at)
	}
	if !at.record.GetReaped() {
		restoreAccount(record, filepath.Join(dir, recordFile))
	}
	a.traces.add(order)
	s := newStep(key, record, dir)
	s.adopted = true
	at.steps[s.id] = s
	switch state, err := run.ReadResult(dir); {
	case err == nil:
		s.final, s.phase, s.startNS = state, PhaseEnded, state.GetStartBootNs()
		if state.GetPhase() == supervisorv1.Phase_PHASE_FAILED {
			s.phase = PhaseFailed
		}
		_, marked := os.Lstat(filepath.Join(dir, reportedFile))
		s.reported = marked == nil
	case errors.Is(err, fs.ErrNotExist):
	default:
		return fmt.Errorf("read the result of a step: %w", err)
	}
	return nil
}

// adopt follows every step that earlier lives of the agent left, and reports those that ended meanwhile.
func (a *Agent) adopt(ctx context.Context) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, at := range a.attempts {
		for _, s := range at.steps {
			switch {
			case !s.phase.over():
				a.wg.Go(func() { a.follow(ctx, s, nil) })
			case !s.reported:
				a.wg.Go(func() { a.reportEnd(ctx, s) })
			}
		}
	}
	if n := len(a.attempts); n > 0 {
		a.log.Info("adopted the existing steps", "attempts", n, "unacknowledged", a.journal.Count())
	}
}
