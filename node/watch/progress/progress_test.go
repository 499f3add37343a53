package progress

import (
	"context"
	"fmt"
	"io/fs"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// scene is a Watch in virtual time, with what it reported.
type scene struct {
	t      *testing.T
	w      *Watch
	mu     sync.Mutex
	said   []string
	memory *nodev1.ProgressRecord
	losses []*apiv1.LossRange
}

func play(t *testing.T, f func(s *scene)) {
	synctest.Test(t, func(t *testing.T) {
		s := &scene{t: t}
		s.w = New(Config{Log: slog.New(slog.DiscardHandler), Remember: func(_ string, m *nodev1.ProgressRecord) { s.memory = m },
			Report: func(_ context.Context, r *logv1.TaskReport) (uint64, bool) {
				s.mu.Lock()
				defer s.mu.Unlock()
				if h := r.GetHung(); h != nil {
					s.said = append(s.said, fmt.Sprintf("hung after %d", h.GetSilentS()))
				} else {
					s.said = append(s.said, fmt.Sprintf("step %d", r.GetProgressed().GetStep()))
					s.losses = append(s.losses, r.GetProgressed().GetLossRange())
				}
				return 1, true
			}})
		ctx, cancel := context.WithCancel(t.Context())
		go s.w.Run(ctx)
		f(s)
		cancel()
		synctest.Wait()
	})
}

func (s *scene) expect(what string) {
	s.t.Helper()
	synctest.Wait()
	s.mu.Lock()
	defer s.mu.Unlock()
	if got := strings.Join(s.said, ", "); got != what {
		s.t.Errorf("said %q, expected %q", got, what)
	}
}

// beat tells n signs, one each pause.
func (s *scene) beat(n int, pause time.Duration) {
	for range n {
		time.Sleep(pause)
		s.w.Hear("a", nil, 0)
	}
}

var byRhythm, within5m = &apiv1.HangDetection{}, &apiv1.HangDetection{TimeoutS: 300}

func TestProgressIsToldAtOnceAndThenOnceAMinute(t *testing.T) {
	play(t, func(s *scene) {
		s.w.Tend(Attempt{Name: "a"})
		time.Sleep(time.Hour)
		s.expect("")
		for step := range uint64(180) {
			s.w.Hear("a", nil, step+1)
			time.Sleep(700 * time.Millisecond)
		}
		s.expect("step 1, step 86, step 172")
	})
}

func TestAHangIsJudgedByTheJobsOwnRhythm(t *testing.T) {
	play(t, func(s *scene) {
		s.w.Tend(Attempt{Name: "a", Rules: Rules{Hang: byRhythm}})
		time.Sleep(time.Hour) // it loads: there is no rhythm yet
		s.beat(5, 31*time.Second)
		time.Sleep(154 * time.Second)
		s.expect("step 0, step 0, step 0, step 0")
		time.Sleep(2 * time.Second)
		s.expect("step 0, step 0, step 0, step 0, hung after 155")
		time.Sleep(time.Hour)
		s.expect("step 0, step 0, step 0, step 0, hung after 155") // once
	})
}

func TestALimitCountsFromTheBeginning(t *testing.T) {
	play(t, func(s *scene) {
		s.w.Tend(Attempt{Name: "a", Rules: Rules{Hang: within5m}})
		time.Sleep(301 * time.Second)
		s.expect("hung after 300")
	})
}

func TestWhenAStepEndsTheRhythmIsAnotherOne(t *testing.T) {
	play(t, func(s *scene) {
		s.w.Tend(Attempt{Name: "a", Rules: Rules{Hang: byRhythm}, Steps: map[uint32]time.Time{0: time.Now()}})
		s.beat(3, 10*time.Second)
		s.w.EndStep("a", 0)
		time.Sleep(time.Hour) // the script packs its results
		s.expect("step 0, step 0")
	})
}

func TestARestartedAgentRaisesNoFalseAlarmAndStillFindsTheHang(t *testing.T) {
	var memory *nodev1.ProgressRecord
	play(t, func(s *scene) {
		s.w.Tend(Attempt{Name: "a", Rules: Rules{Hang: byRhythm}})
		s.beat(10, 40*time.Second)
		synctest.Wait()
		memory = s.memory
	})
	play(t, func(s *scene) {
		s.w.Tend(Attempt{Name: "a", Rules: Rules{Hang: byRhythm}, Memory: memory})
		time.Sleep(199 * time.Second)
		s.expect("")
		time.Sleep(2 * time.Second)
		s.expect("hung after 200")
	})
}

func TestAMachineThatStoodStillIsNoHang(t *testing.T) {
	b := newBeats(0, nil)
	rules := Rules{Hang: &apiv1.HangDetection{TimeoutS: 60}}
	b.hear(time.Second, nil, 1)
	now := time.Hour // nobody looked meanwhile
	if _, hung := b.due(now, rules); hung != nil {
		t.Errorf("%v", hung)
	}
	for range 60 {
		now += time.Second
		if _, hung := b.due(now, rules); hung != nil {
			return
		}
	}
	t.Error("the hang after it was not found")
}

func TestAnAttemptGoesOnWhileAnyOfItsNodesDoes(t *testing.T) {
	play(t, func(s *scene) {
		a := Attempt{Name: "a", Rules: Rules{Hang: &apiv1.HangDetection{TimeoutS: 60}, Several: true}}
		s.w.Tend(a)
		s.beat(3, 10*time.Second)
		for range 30 { // only another node hears something
			time.Sleep(2 * time.Minute) // as rarely as it can come
			a.Told = &apiv1.Progress{LastTime: timestamppb.Now()}
			s.w.Tend(a)
		}
		s.expect("step 0, step 0")
		time.Sleep(leastOfSeveral + time.Second)
		s.expect("step 0, step 0, hung after 150")
	})
}

func TestAChangeOfTheProgressFileIsASign(t *testing.T) {
	play(t, func(s *scene) {
		var mu sync.Mutex
		var changed time.Time
		s.w.Tend(Attempt{Name: "a", Rules: Rules{Hang: within5m}, Modified: func() (time.Time, error) {
			mu.Lock()
			defer mu.Unlock()
			if changed.IsZero() {
				return changed, fs.ErrNotExist
			}
			return changed, nil
		}})
		for range 10 {
			time.Sleep(4 * time.Minute)
			mu.Lock()
			changed = time.Now()
			mu.Unlock()
		}
		time.Sleep(2 * fileEvery)
		s.mu.Lock()
		n := len(s.said)
		s.mu.Unlock()
		if n != 10 {
			t.Errorf("said %v", s.said)
		}
		time.Sleep(6 * time.Minute)
		synctest.Wait()
		if last := s.said[len(s.said)-1]; !strings.HasPrefix(last, "hung") {
			t.Errorf("said %v", s.said)
		}
	})
}

func TestTheIntervalOfOtherNodesReportsIsNotCalledAPause(t *testing.T) {
	b := newBeats(0, nil)
	for second := range int64(180) {
		b.elsewhere(time.Duration(second)*time.Second, &apiv1.Progress{LastTime: &timestamppb.Timestamp{Seconds: second / 60}})
		b.pass(time.Duration(second) * time.Second)
	}
	if sentence := b.describe(Rules{Hang: byRhythm, Several: true}).Sentence; sentence != "no sign of progress for 59s" {
		t.Error(sentence)
	}
}

func TestTheRankThatIsBehindIsNamed(t *testing.T) {
	b := newBeats(0, nil)
	for rank := range uint32(4) {
		b.hear(time.Second, &rank, 7)
	}
	late := uint32(2)
	b.ranks[late].step = 6
	h := b.describe(Rules{Hang: within5m})
	if h.Rank == nil || h.GetRank() != late || !strings.Contains(h.GetSentence(), "rank 2 was behind, at step 6") {
		t.Errorf("%v", h)
	}
}

func TestARankIsCalledLateOnlyWhenItSteadilyIs(t *testing.T) {
	for name, c := range map[string]struct {
		late  func(step uint64) uint32
		delay time.Duration
		want  int
	}{
		"always the same":    {func(uint64) uint32 { return 3 }, 200 * time.Millisecond, 1},
		"taking turns":       {func(step uint64) uint32 { return uint32(step % 4) }, 200 * time.Millisecond, 0},
		"by next to nothing": {func(uint64) uint32 { return 3 }, 10 * time.Millisecond, 0},
	} {
		b, said := newBeats(0, nil), 0
		for step := uint64(1); step < 100; step++ {
			now := time.Duration(step) * time.Second
			late := c.late(step)
			for rank := range uint32(4) {
				if rank != late {
					b.hear(now, &rank, step)
				}
			}
			if s := b.hear(now+c.delay, &late, step); s != nil {
				said++
				if s.Rank != late || s.Behind != c.delay {
					t.Errorf("%s: %+v", name, s)
				}
			}
		}
		if said != c.want {
			t.Errorf("%s: said %d times", name, said)
		}
	}
}

func TestASuspendedAttemptDoesNotHang(t *testing.T) {
	b, rules := newBeats(0, nil), Rules{Hang: &apiv1.HangDetection{TimeoutS: 10}}
	for second := range time.Duration(111) {
		rules.Suspended = second >= 5 && second <= 100
		if _, hung := b.due(second*time.Second, rules); (hung != nil) != (second == 110) {
			t.Errorf("at second %d: %v", second, hung)
		}
	}
}

func TestASilentSaveInAGracePeriodIsNoHang(t *testing.T) {
	play(t, func(s *scene) {
		graceEnd := time.Now().Add(20 * time.Minute)
		s.w.Tend(Attempt{Name: "a", Rules: Rules{Hang: within5m}, IsSaving: func() bool { return time.Now().Before(graceEnd) }})
		reports := func() int {
			synctest.Wait()
			s.mu.Lock()
			defer s.mu.Unlock()
			return len(s.said)
		}
		time.Sleep(24 * time.Minute)
		if reports() != 0 {
			t.Errorf("said %v", s.said)
		}
		time.Sleep(2 * time.Minute)
		if reports() != 1 || !strings.HasPrefix(s.said[0], "hung") {
			t.Errorf("after the grace period, said %v", s.said)
		}
	})
}
