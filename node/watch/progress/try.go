package progress

import (
	"bufio"
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/muster-hpc/muster/node/watch/firsterror"
	"github.com/muster-hpc/muster/node/watch/trainlog"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// maxTriedLine holds thousands of drawings of a progress bar. A longer line is read in pieces.
const maxTriedLine = 1 << 20

// LogSummary is what a node would find in a log.
type LogSummary struct {
	// Lines counts all lines, and Steps how often the training has advanced.
	Lines, Steps int
	// FirstStep and LastStep are 0 if the log shows no counter of steps. TotalSteps is 0 if it states no total.
	FirstStep, LastStep, TotalSteps uint64
	// IsUnfinished is set if the training has surely not reached TotalSteps.
	IsUnfinished bool
	// LastLoss is the last finite one; it may be nil.
	LastLoss *float64
	// Failure is the first divergence or match of the failure pattern, in line FailureLine, from 1; it may be nil.
	Failure     *apiv1.BadOutput
	FailureLine int
	// Warnings describe likely divergences.
	Warnings []string
	// FirstError is what would explain a failure of the task that wrote the log; it may be nil.
	FirstError *apiv1.ProgramError
}

// TryLog applies a job's patterns, limit nan_lines and error rules to a log. recovery may be nil, and an empty progress
// pattern means "auto". It fails if a pattern is invalid, or the log cannot be read.
func TryLog(r io.Reader, recovery *apiv1.RecoveryPolicy) (LogSummary, error) {
	hang := recovery.GetHang()
	patterns, err := trainlog.Compile(cmp.Or(hang.GetProgressPattern(), "auto"), hang.GetFailurePattern())
	if err != nil {
		return LogSummary{}, fmt.Errorf("compile the patterns: %w", err)
	}
	t := trial{scanner: trainlog.NewScanner(patterns)}
	t.scanner.NaNLines = int(recovery.GetPolicy().GetLimits().GetNanLines())
	var tail []byte
	for lines, beginsLine := bufio.NewReaderSize(r, maxTriedLine), true; err != io.EOF; {
		var line []byte
		line, err = lines.ReadSlice('\n')
		if err != nil && err != io.EOF && !errors.Is(err, bufio.ErrBufferFull) {
			return LogSummary{}, fmt.Errorf("read the log: %w", err)
		}
		if beginsLine && len(line) > 0 {
			t.Lines++
		}
		beginsLine = err == nil
		tail = append(tail, line...)
		tail = tail[max(0, len(tail)-firsterror.TailBytes):]
		for part := range bytes.FieldsFuncSeq(line, func(r rune) bool { return r == '\n' || r == '\r' || r == 0 }) {
			t.scan(trainlog.StripColours(part))
		}
	}
	t.noteFailure(t.scanner.UnhealedNaN(), t.lastStepLine, false)
	extent, _ := t.scanner.TakeExtent()
	t.TotalSteps, t.IsUnfinished = extent.Total, extent.Step < extent.Total
	t.FirstError = firsterror.FindInTail(string(tail), recovery)
	return t.LogSummary, nil
}

// trial is the state of TryLog.
type trial struct {
	LogSummary
	scanner      *trainlog.Scanner
	lastStepLine int
}

func (t *trial) scan(line []byte) {
	if trainlog.IsShellTrace(line) {
		return
	}
	t.scanner.MatchFailure(line)
	t.scanner.Scan(line, time.Now())
	s := t.scanner.Summarize()
	if t.scanner.EndsInStep() {
		t.lastStepLine = t.Lines
	}
	if s.HasStepped {
		t.Steps++
		t.FirstStep, t.LastStep = cmp.Or(t.FirstStep, s.Step), cmp.Or(s.Step, t.LastStep)
	}
	if first := t.scanner.FirstSteps(); len(first) > 0 { // In an unknown format, the second line shows that the first was a step.
		t.FirstStep = first[0]
	}
	t.LastLoss = s.Loss
	if s.Warning != "" && !slices.Contains(t.Warnings, s.Warning) {
		t.Warnings = append(t.Warnings, s.Warning)
	}
	t.noteFailure(s.Match, t.Lines, true)
	t.noteFailure(s.Failure, t.Lines, false)
}

// noteFailure keeps the first failure. f may be nil.
func (t *trial) noteFailure(f *trainlog.Failure, line int, isFailureLine bool) {
	if f != nil && t.Failure == nil {
		t.Failure = &apiv1.BadOutput{GoodStep: f.Good.Step, Message: f.Message, IsFailureLine: isFailureLine}
		t.FailureLine = line
	}
}
