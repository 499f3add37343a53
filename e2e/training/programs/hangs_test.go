//go:build integration

package programs

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/ops/host/wake/waketest"
)

const (
	// These are the bounds for a program whose steps take a second, from its last step on.
	shownWithin, endedWithin = 2 * time.Minute, 5 * time.Minute
	// declaredLimit is needed for that. By default, a standstill is ended only just before PyTorch's own timeout.
	declaredLimit                = "limits: {standstill: 210s}\n"
	defaultLimit, pytorchTimeout = 540 * time.Second, 600 * time.Second

	hangStep = 25
	// atStart stands for a step in an order that the program obeys at its next start.
	atStart = 0
	monitor = `while sleep 5; do echo "$(date) load $(cat /proc/loadavg)"; df . >> disk.log; done &` + "\n"
)

// trainUntilHang returns a job that waits for an order at hangStep.
func trainUntilHang(t *testing.T, p *program, script, limits string) *job {
	t.Parallel()
	j := newJob(t, startCluster(t, p), p, "disturbed")
	j.stepTime, j.quietTime = time.Second, 2*endedWithin
	j.policy += limits
	j.planStop(hangStep)
	j.submit(script, p.options()...)
	j.awaitStop(hangStep)
	return j
}

// expectTimelyRecovery returns how long the hang has lasted.
func expectTimelyRecovery(j *job, order string, endedWithin time.Duration) time.Duration {
	stopped := lastRecordTime(j.t, j.dir)
	j.order(hangStep, order)
	shows := func(text string) func() bool {
		return func() bool { return strings.Contains(j.must("muster", "show", "job", j.id), text) }
	}
	j.await("the hang is shown", shows("no sign of progress for"))
	shown := time.Since(stopped).Round(time.Second)
	j.starts++ // The restart may come before the next look.
	j.await("the attempt is ended", shows("hang: "))
	j.starts--
	ended := time.Since(stopped).Round(time.Second)
	j.t.Logf("the hang was shown after %v, and ended after %v", shown, ended)
	if shown > shownWithin || ended > endedWithin {
		waketest.MissedBound(j.t, "the bounds are %v and %v", shownWithin, endedWithin)
	}
	j.expectResumeFrom(lastSaveBefore(hangStep))
	j.expectRightWeights()
	return ended
}

func TestEveryProgramRecoversFromAHang(t *testing.T) {
	for _, p := range programs {
		t.Run(p.name+"/training", func(t *testing.T) {
			expectTimelyRecovery(trainUntilHang(t, p, p.command, declaredLimit), "hang", endedWithin)
		})
		t.Run(p.name+"/monitor", func(t *testing.T) {
			expectTimelyRecovery(trainUntilHang(t, p, monitor+p.command, declaredLimit), "hang", endedWithin)
		})
		t.Run(p.name+"/start-up", func(t *testing.T) {
			j := trainUntilHang(t, p, p.command, declaredLimit)
			j.order(atStart, "hang")
			j.starts++
			crash(j, hangStep)
			j.expectRightWeights()
		})
	}
	t.Run("ddp/spin", func(t *testing.T) {
		expectTimelyRecovery(trainUntilHang(t, ddp, ddp.command, declaredLimit), "spin", endedWithin)
	})
}

func TestByDefaultAStandstillEndsJustBeforePyTorchsTimeout(t *testing.T) {
	if os.Getenv("MUSTER_TEST_QUIET") == "" {
		t.Skip("takes ten minutes; run make test-quiet")
	}
	if ended := expectTimelyRecovery(trainUntilHang(t, lab, lab.command, ""), "hang", pytorchTimeout); ended < defaultLimit {
		t.Errorf("the attempt was ended after %v, although it may stand still for %v", ended, defaultLimit)
	}
}
