package jobreport

import (
	"fmt"
	"strings"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

var questionNames = map[apiv1.ProtectionCheck_Question]string{
	apiv1.ProtectionCheck_QUESTION_SAVES:  "saves found",
	apiv1.ProtectionCheck_QUESTION_RESUME: "resume confirmed",
	apiv1.ProtectionCheck_QUESTION_HANGS:  "hangs watched",
	apiv1.ProtectionCheck_QUESTION_NANS:   "NaNs watched",
	apiv1.ProtectionCheck_QUESTION_CRASH:  "crash restarts",
	apiv1.ProtectionCheck_QUESTION_NOTICE: "notice saves",
}

// CheckWords returns a check's question and answer, such as "saves found" and "not yet seen".
func CheckWords(c *apiv1.ProtectionCheck) (question, answer string) {
	answer = notation.EnumWord(c.Answer)
	return questionNames[c.Question], strings.ReplaceAll(answer, "_", " ")
}

// FindCheck returns the answer to a question; nil if p, which may be nil, has none.
func FindCheck(p *apiv1.Protection, question apiv1.ProtectionCheck_Question) *apiv1.ProtectionCheck {
	for _, c := range p.GetChecks() {
		if c.Question == question {
			return c
		}
	}
	return nil
}

// ProtectionLines returns an aligned line for each answer, and one for each remedy. p may be nil.
func ProtectionLines(p *apiv1.Protection) (lines []string) {
	const layout = "%-16s  %s"
	for _, c := range p.GetChecks() {
		question, answer := CheckWords(c)
		if c.Message != "" {
			answer += ": " + c.Message
		}
		lines = append(lines, fmt.Sprintf(layout, question, answer))
		if c.Remedy != "" {
			lines = append(lines, fmt.Sprintf(layout, "", "remedy: "+c.Remedy))
		}
	}
	return lines
}

// StepRate describes how fast a job trains; empty if p, which may be nil, does not say.
func StepRate(p *apiv1.Protection) string {
	switch stepS := float64(p.GetStepUs()) / 1e6; {
	case stepS == 0:
		return ""
	case stepS > 1:
		return fmt.Sprintf("%.2f s/step", stepS)
	default:
		return fmt.Sprintf("%.2f steps/s", 1/stepS)
	}
}
