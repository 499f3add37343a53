package progress

import (
	"slices"
	"testing"
	"time"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

func (s *scene) send(beat *nodev1.HeartbeatRequest) {
	s.w.HearDetails("a", beat)
	s.w.HearTraining("a", beat.Step)
	s.w.Hear("a", beat.Rank, beat.Step)
}

func (s *scene) expectExcuse(want bool) {
	s.t.Helper()
	if excuse := s.w.DescribeRanks("a").Work.GetExcuseMessage(); (excuse != "") != want {
		s.t.Errorf("the excuse is %q", excuse)
	}
}

func TestAnAnnouncedSilenceIsNoHangEvenAfterAnAgentsRestart(t *testing.T) {
	play(t, func(s *scene) {
		s.w.Tend(Attempt{Name: "a", Rules: Rules{Hang: within5m}})
		s.send(&nodev1.HeartbeatRequest{Step: 7})
		s.expect("step 7")
		s.expectExcuse(false)
		s.send(&nodev1.HeartbeatRequest{SilenceS: 3600})
		time.Sleep(10 * time.Second)
		s.send(&nodev1.HeartbeatRequest{Step: 7, Rank: new(uint32(1))})
		s.expect("step 7")
		s.w.Forget("a")
		s.w.Tend(Attempt{Name: "a", Rules: Rules{Hang: within5m}, Memory: s.memory})
		time.Sleep(59 * time.Minute)
		s.expect("step 7")
		s.expectExcuse(true)
		time.Sleep(7 * time.Minute)
		s.expect("step 7, hung after 300")
		s.expectExcuse(false)
	})
}

func TestTheNextHeartbeatEndsAnAnnouncedSilence(t *testing.T) {
	play(t, func(s *scene) {
		s.w.Tend(Attempt{Name: "a", Rules: Rules{Hang: within5m}})
		s.send(&nodev1.HeartbeatRequest{Step: 7, SilenceS: 3600})
		time.Sleep(2 * time.Minute)
		s.send(&nodev1.HeartbeatRequest{Step: 8})
		s.expectExcuse(false)
		time.Sleep(6 * time.Minute)
		s.expect("step 7, step 8, hung after 300")
	})
}

func TestTheNodeThatMeasuresATimeoutHearsOfAnotherNodesAnnouncement(t *testing.T) {
	for isTimed, want := range map[bool]string{true: "step 7, step 7, step 7, step 7", false: "step 7"} {
		play(t, func(s *scene) {
			s.w.Tend(Attempt{Name: "a", Rules: Rules{IsTimedElsewhere: isTimed}})
			s.send(&nodev1.HeartbeatRequest{Step: 7, SilenceS: 150})
			time.Sleep(time.Hour)
			s.expect(want)
		})
	}
}

func TestALoadedStepTakesThePlaceOfTheFirstSteps(t *testing.T) {
	play(t, func(s *scene) {
		s.w.Tend(Attempt{Name: "a"})
		s.send(&nodev1.HeartbeatRequest{LoadedStep: new(uint64(0))})
		s.send(&nodev1.HeartbeatRequest{Step: 100, LoadedStep: new(uint64(70))})
		if got := s.w.attempts["a"].training.firstSteps; !slices.Equal(got, []uint64{1, 2}) {
			t.Errorf("the first steps are %v", got)
		}
	})
}
