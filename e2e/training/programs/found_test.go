//go:build integration

package programs

import (
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// trainUndeclared starts a program with --auto-resume alone, and waits at a step until its last save is listed.
func trainUndeclared(t *testing.T, p *program, step int) *job {
	t.Parallel()
	j := newJob(t, startCluster(t, p), p, "undeclared")
	j.planStop(step)
	j.submit(p.command, "--auto-resume")
	j.awaitStop(step)
	j.awaitScan(lastSaveBefore(step))
	return j
}

// followAdvice runs the restart command of a message.
func (j *job) followAdvice(message string) {
	j.t.Helper()
	command := regexp.MustCompile(`muster (restart \d+ [^;\n]*--checkpoint-dir=\S+)`).FindStringSubmatch(message)
	if command == nil {
		j.t.Fatalf("no command declares the directory: %s", message)
	}
	j.t.Log(message)
	j.must("muster", strings.Fields(command[1])...)
}

func TestHeavyAutoResumeAloneFindsTheSavesOfEveryProgram(t *testing.T) {
	t.Parallel()
	for _, p := range knownPrograms {
		t.Run(p.name, func(t *testing.T) {
			j := trainUndeclared(t, p, 25)
			crash(j, 25)
			j.awaitWeights()
			list := j.must("muster", "checkpoint", "list", j.id)
			t.Log(list)
			if !regexp.MustCompile(`(?m)^ *80 +complete, resume.*` + filepath.Join(j.dir, "out")).MatchString(list) {
				t.Error("the last save is not listed")
			}
			if shown := j.must("muster", "show", "job", j.id); !strings.Contains(shown, "step 20") || strings.Contains(shown, "did not resume") {
				t.Errorf("the resume from step 20 is not recorded:\n%s", shown)
			}
		})
	}
}

func TestHeavyATornSaveInAFoundDirectoryIsCuredByTheToldCommand(t *testing.T) {
	j := trainUndeclared(t, trainer, 29)
	j.order(29, "die in the next save")
	j.starts++ // This start fails to load the save.
	j.await("the job is held", func() bool { return strings.Contains(j.state(), heldReason) })
	if entries, _ := filepath.Glob(filepath.Join(j.dir, "out", "*")); len(entries) != 3 || filepath.Base(entries[2]) != "checkpoint-30" {
		t.Errorf("the found directory was changed: %v", entries)
	}
	if report := j.must("muster", "postmortem", j.id); strings.Contains(report, "Blamed nodes") {
		t.Errorf("a node is blamed for the torn save:\n%s", report)
	}
	j.followAdvice(j.must("muster", "why", j.id))
	j.expectResumeFrom(20)
	j.awaitWeights()
}

func TestHeavyARollbackInAFoundDirectoryWorksByTheToldCommand(t *testing.T) {
	j := trainUndeclared(t, lightning, 25)
	j.followAdvice(j.cluster.Run(j.dir, "muster", "restart", j.id, "--from-step", "10").Stderr)
	j.order(25, "slow down")
	j.expectResumeFrom(10)
	j.awaitWeights()
}
