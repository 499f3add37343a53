package policies

import (
	"fmt"
	"io"

	"github.com/muster-hpc/muster/cmd/internal/job/recovery"
	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	"github.com/muster-hpc/muster/node/watch/progress"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/policy"
)

// logTrial is what a node would read in a log; see progress.LogSummary.
type logTrial struct {
	Lines      int      `json:"lines"`
	Steps      int      `json:"steps"`
	FirstStep  uint64   `json:"firstStep"`
	LastStep   uint64   `json:"lastStep"`
	TotalSteps uint64   `json:"totalSteps"`
	LastLoss   *float64 `json:"lastLoss,omitempty"`
	// Findings each have a kind, the policy's response, and the evidence.
	Findings   []string `json:"findings,omitempty"`
	Warnings   []string `json:"warnings,omitempty"`
	FirstError string   `json:"firstError,omitempty"`
}

func tryLog(text io.Reader, options *apiv1.RecoveryPolicy) (*logTrial, error) {
	s, err := progress.TryLog(text, options)
	if err != nil {
		return nil, err
	}
	t := &logTrial{Lines: s.Lines, Steps: s.Steps, FirstStep: s.FirstStep, LastStep: s.LastStep, TotalSteps: s.TotalSteps,
		LastLoss: s.LastLoss, Warnings: s.Warnings}
	addFinding := func(kind apiv1.FindingKind, evidence string) {
		response := recovery.Response(policy.ResponseTo(&apiv1.JobSpec{Recovery: options}, kind))
		t.Findings = append(t.Findings, fmt.Sprintf("%s (%s): %s", policy.RowOf(kind).Name, response, evidence))
	}
	if s.Failure != nil {
		kind := policy.NaNLoss
		if s.Failure.IsFailureLine {
			kind = policy.FailureLine
		}
		addFinding(kind, fmt.Sprintf("line %d: %s", s.FailureLine, s.Failure.Message))
	}
	if s.IsUnfinished && s.Failure == nil {
		addFinding(policy.UnfinishedRun, "if the script has exited with 0 here")
	}
	if e := s.FirstError; e != nil {
		t.FirstError = fmt.Sprintf("%s (%s): %s", e.Name, recovery.ErrorKind(e.Kind), e.Text)
	}
	return t, nil
}

func (t *logTrial) addFields(f *cli.Fields) {
	steps := fmt.Sprintf("%d in %d lines", t.Steps, t.Lines)
	if t.LastStep > 0 {
		steps += fmt.Sprintf(", from %d to %d", t.FirstStep, t.LastStep)
	}
	if t.TotalSteps > 0 {
		steps += fmt.Sprint(" of ", t.TotalSteps)
	}
	f.Add("Steps", "%s", steps)
	if t.LastLoss != nil {
		f.Add("Last loss", "%.6g", *t.LastLoss)
	} else {
		f.Add("Last loss", "none found")
	}
	for _, finding := range t.Findings {
		f.Add("Finding", "%s", finding)
	}
	for _, warning := range t.Warnings {
		f.Add("Warning", "%s", warning)
	}
	f.Add("First error", "%s", t.FirstError)
}
