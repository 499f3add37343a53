//go:build integration

package programs

import (
	"bytes"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	"github.com/muster-hpc/muster/e2e/harness/fatal"
)

// failure is a column of the table.
type failure struct {
	name string
	// step is where the program stops for the failure.
	step int
	// strike causes the failure while the program waits at that step, and checks how the program goes on.
	strike func(j *job, step int)
	// scriptSuffix follows the program's command in the batch script.
	scriptSuffix string
	// canStrike is set if the failure is not for every program.
	canStrike func(*program) bool
}

var (
	deadNode       = failure{name: "dead-node", step: 25, strike: killNode}
	crashBehindTee = failure{name: "crash-behind-tee", step: 25, strike: crash, scriptSuffix: " 2>&1 | tee -a train.log"}
	killDuringSave = failure{name: "kill-during-save", step: 29, strike: tearNextSave}
	rollback       = failure{name: "rollback", step: 25, strike: rollBack}
	nan            = failure{name: "nan", step: 27, strike: diverge}
	preemption     = failure{name: "preemption", step: 21, strike: preempt}
	nanInLog       = failure{name: "nan-in-log", step: 27, strike: divergeInLog, canStrike: func(p *program) bool { return p.printsLosses }}
	unloadableSave = failure{name: "unloadable-save", step: 25, strike: spoilSave, canStrike: func(p *program) bool { return !p.keepsOneSave }}

	failures = []failure{deadNode, crashBehindTee, killDuringSave, rollback, nan, preemption, nanInLog, unloadableSave}
)

func (f failure) at(step int) failure {
	f.step = step
	return f
}

func killNode(j *job, step int) {
	j.cluster.AwaitWitnesses()
	j.cluster.Dev("kill", j.lastNode())
	j.order(step, "slow down") // A surviving rank runs into the dead one.
	j.expectResumeFrom(lastSaveBefore(step))
}

func crash(j *job, step int) {
	j.order(step, "crash")
	j.expectResumeFrom(lastSaveBefore(step))
}

func tearNextSave(j *job, step int) {
	j.order(step, "die in the next save")
	expectNextSaveLost(j, step)
}

func diverge(j *job, step int) {
	j.order(step, "diverge")
	expectNextSaveLost(j, step)
}

func divergeInLog(j *job, step int) {
	j.order(step, "diverge in the log")
	expectNextSaveLost(j, step)
}

// spoilSave makes the second save unloadable, as a change of version may. Its files keep their sizes and times, so it stays complete.
func spoilSave(j *job, step int) {
	// The pauses between the failing starts would take two minutes.
	j.must("muster", "apply", "-f", j.cluster.Script("quick.yaml", "settings: {progress_after_s: 100}\n"))
	vital := []byte(j.program.vitalText)
	for _, pattern := range j.program.secondSave {
		for _, path := range cluster.Files(j.t, filepath.Join(j.dir, pattern)) {
			info, err := os.Stat(path)
			fatal.On(j.t, err)
			data, err := os.ReadFile(path)
			fatal.On(j.t, err)
			fatal.On(j.t, os.WriteFile(path, bytes.ReplaceAll(data, vital, bytes.Repeat([]byte("x"), len(vital))), 0))
			fatal.On(j.t, os.Chtimes(path, time.Time{}, info.ModTime()))
		}
	}
	j.planStop(saveInterval + 1) // The run from the first save must not end before Muster has heard of it.
	j.order(saveInterval+1, "slow down")
	j.order(step, "die")
	// Up to four starts fail. Muster then tries the first save, the second once more, and stays with the first.
	j.starts += 7
	j.quietTime = patience
	var resumed run
	j.await("the program trains again", func() bool {
		runs := readRecord(j.dir)
		resumed = runs[len(runs)-1]
		return len(runs) > 1 && resumed.first > 0
	})
	if resumed.first != saveInterval+1 {
		j.t.Fatalf("the program resumed from step %d instead of %d", resumed.first-1, saveInterval)
	}
}

// expectNextSaveLost expects a resume from the save before a step. If the program has overwritten that save, it expects a hold
// with the reason, and a start from the beginning after a release.
func expectNextSaveLost(j *job, step int) {
	if !j.program.keepsOneSave {
		j.expectResumeFrom(lastSaveBefore(step))
		return
	}
	j.await("the job is held", func() bool { return strings.Contains(j.state(), heldReason) })
	why := j.must("muster", "why", j.id)
	j.t.Logf("the program has overwritten its only sound checkpoint, so it cannot recover:\n%s", why)
	if !strings.Contains(why, "none is left") || !strings.Contains(why, "muster release") {
		j.t.Error("the hold lacks its reason or its remedy")
	}
	j.must("muster", "release", j.id)
	j.expectResumeFrom(0)
}

// rollBack goes back to the save before the last. If the program has overwritten that save, the job must be left running.
func rollBack(j *job, step int) {
	target := lastSaveBefore(step) - saveInterval
	args := []string{"restart", j.id, "--from-step", strconv.Itoa(target)}
	if !j.program.keepsOneSave {
		j.awaitScan(target)
		j.must("muster", args...)
		j.order(step, "slow down")
		j.expectResumeFrom(target)
		return
	}
	outcome := j.cluster.Run(j.dir, "muster", args...)
	if outcome.Code == 0 || !strings.Contains(outcome.Stderr, "step "+strconv.Itoa(target)) {
		j.t.Fatalf("the rollback to an overwritten checkpoint was not refused with the reason: %+v", outcome)
	}
	j.t.Logf("the program has overwritten the target, so it cannot go back: %s", outcome.Stderr)
	j.order(step, "continue")
}

// preempt expects that the program saves on the notice, and resumes from that save.
func preempt(j *job, step int) {
	j.must("sbatch", "--partition=urgent", "--exclusive", "--nodelist", j.lastNode(), "--wrap", "true")
	// Lightning saves inside its signal handler, so its notice may be over between two looks.
	j.await("the job gets notice", func() bool {
		shown := j.must("scontrol", "show", "job", j.id)
		return strings.Contains(shown, "PreemptTime=2") || !strings.Contains(shown, "Restarts="+strconv.Itoa(j.starts-1))
	})
	j.order(step, "slow down")
	before, after := j.awaitRestart()
	// Trainer may save at the beginning of a step, and still finishes that step.
	if resumed := after.first - 1; resumed < max(step, before.last-1) {
		j.t.Fatalf("the program was preempted at step %d, but resumed from step %d", before.last, resumed)
	}
	if j.program.inexactSave != "" {
		var err error
		j.inexactSave, err = os.ReadFile(filepath.Join(j.dir, j.program.inexactSave))
		fatal.On(j.t, err)
	}
}
