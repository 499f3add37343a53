package progress

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

func TestOnlyTheEndOfTheStepThatTrainedEndsARhythm(t *testing.T) {
	const trainer, monitor, look = 0, 1, 2
	for name, c := range map[string]struct {
		running, ended []uint32
		want           string
	}{
		"a look into the job":    {[]uint32{trainer}, []uint32{look}, "step 0, step 0, hung after 60"},
		"the script trains":      {nil, []uint32{look}, "step 0, step 0, hung after 60"},
		"a monitor ends":         {[]uint32{trainer, monitor}, []uint32{monitor}, "step 0, step 0, hung after 60"},
		"the training ends well": {[]uint32{trainer}, []uint32{trainer}, "step 0, step 0"},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, func(s *scene) {
				steps := map[uint32]time.Time{look: time.Now().Add(29 * time.Second)}
				for _, id := range c.running {
					steps[id] = time.Now()
				}
				s.w.Tend(Attempt{Name: "a", Rules: Rules{Hang: byRhythm}, Steps: steps})
				s.beat(3, 10*time.Second)
				for _, id := range c.ended {
					s.w.EndStep("a", id)
				}
				time.Sleep(time.Hour)
				s.expect(c.want)
			})
		})
	}
}

func TestASaveRestartsATimeoutWhichIsThenReportedUntilItActs(t *testing.T) {
	play(t, func(s *scene) {
		for range 5 {
			order := &nodev1.DesiredWatch{LastSignTime: timestamppb.Now()}
			s.w.Tend(Attempt{Name: "a", Rules: Rules{Hang: within5m, Order: order}})
			time.Sleep(4 * time.Minute)
		}
		s.expect("")
		time.Sleep(150 * time.Second)
		s.expect("hung after 300, hung after 360")
	})
}

func TestTheDefaultTimeoutRunsOnlyIfTheControllersDoNotWatch(t *testing.T) {
	for order, want := range map[*nodev1.DesiredWatch]string{{}: "step 0, step 0", nil: "step 0, step 0, hung after 600"} {
		play(t, func(s *scene) {
			hang := &apiv1.HangDetection{LeastTimeoutS: 600, NeedsTwoSignals: true}
			s.w.Tend(Attempt{Name: "a", Rules: Rules{Hang: hang, Order: order}})
			s.beat(3, 10*time.Second)
			time.Sleep(time.Hour)
			s.expect(want)
		})
	}
}

func TestANodeReportsOnlyWhatNoOtherNodeDoes(t *testing.T) {
	play(t, func(s *scene) {
		hear := func(order *nodev1.DesiredWatch, step uint64, loss *float64) {
			s.w.Tend(Attempt{Name: "a", Rules: Rules{Order: order}})
			s.w.HearTraining("a", step)
			s.w.HearOutput("a", step, loss)
			time.Sleep(2 * time.Minute)
		}
		hear(&nodev1.DesiredWatch{OtherReportsSteps: true}, 1, nil)
		hear(&nodev1.DesiredWatch{OtherReportsSteps: true}, 2, new(5.0))
		hear(&nodev1.DesiredWatch{OtherReportsSteps: true, OtherReportsLoss: true}, 3, new(5.0))
		s.expect("step 2")
		s.w.Flush(t.Context(), "a") // The other node may have had no part in the step that ends.
		s.expect("step 2, step 3")
	})
}

func TestAnInspectionGetsTheLastStepOnlyFromTheNodeThatReports(t *testing.T) {
	for isReporter, want := range map[bool]string{true: "step 1, step 9", false: "step 1"} {
		play(t, func(s *scene) {
			s.w.Tend(Attempt{Name: "a", Rules: Rules{Order: &nodev1.DesiredWatch{}}})
			s.w.HearOutput("a", 1, nil)
			time.Sleep(5 * time.Second)
			s.w.Tend(Attempt{Name: "a", Rules: Rules{Order: &nodev1.DesiredWatch{OtherReportsSteps: !isReporter}}})
			s.w.HearOutput("a", 9, nil)
			s.expect("step 1")
			for range 2 {
				s.w.DescribeRanks("a")
				time.Sleep(time.Millisecond)
			}
			s.expect(want)
		})
	}
}

func TestThePaceIgnoresAPauseAndFollowsASlowdown(t *testing.T) {
	p, now := pace{}, time.Duration(0)
	for _, c := range []struct{ gapS, wantS uint32 }{{9, 0}, {0, 0}, {2, 2}, {2, 2}, {3600, 2}, {2, 2}, {20, 2}, {20, 20}} {
		now += time.Duration(c.gapS) * time.Second
		if p.hear(now); p.usualS() != c.wantS {
			t.Errorf("after %v: %d s, want %d", p.gaps, p.usualS(), c.wantS)
		}
	}
}

func TestOnlyAGlobalStepOutlastsProgressWithoutAStep(t *testing.T) {
	for _, globalStep := range []uint64{0, 16} {
		play(t, func(s *scene) {
			rules := Rules{Order: &nodev1.DesiredWatch{}}
			s.w.Tend(Attempt{Name: "a", Rules: rules})
			s.w.HearTraining("a", globalStep)
			s.w.HearOutput("a", 16, nil)
			s.w.HearOutput("a", 0, nil)
			s.w.mu.Lock()
			defer s.w.mu.Unlock()
			a := s.w.attempts["a"]
			message := a.describe(rules).Sentence
			if a.lastStep != globalStep || strings.Contains(message, "was 16") != (globalStep > 0) {
				s.t.Errorf("the last step is %d, want %d: %s", a.lastStep, globalStep, message)
			}
		})
	}
}
