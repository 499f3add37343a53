package architecture

import (
	"os"
	"path/filepath"
	"regexp"
	"testing"
)

// Package policy decides what an option allows. Code that asked for the option itself would act on a job that only
// observes, or whose owner has turned that action off.
func TestOnlyThePolicyAsksForAutoResume(t *testing.T) {
	mayAsk := []string{"proto/policy", "proto/muster", "cmd/internal/job/recovery", "e2e"}
	question := regexp.MustCompile(`(\w+)(?:\(\))?\.(?:GetAutoResume\(|AutoResume [=!]= |GetIgnoreStepFailures\(|IgnoreStepFailures\b)`)
	isPartition := regexp.MustCompile(`^(?:p|partition)$`)
	for path, p := range packages(t) {
		if within(path, mayAsk) {
			continue
		}
		for _, file := range p.GoFiles {
			text, err := os.ReadFile(filepath.Join(p.Dir, file))
			if err != nil {
				t.Fatal(err)
			}
			for _, match := range question.FindAllSubmatch(text, -1) {
				if !isPartition.Match(match[1]) {
					t.Errorf("%s/%s has %s; ask policy.Acts or policy.Applies instead", path, file, match[0])
				}
			}
		}
	}
}
