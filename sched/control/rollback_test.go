package control

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	peerv1 "github.com/muster-hpc/muster/proto/muster/peer/v1"
	"github.com/muster-hpc/muster/sched/control/internal/liveness"
)

func (r *rig) checkPosition(seen *logv1.Position) error {
	return r.control.CheckHistory(r.t.Context(), &peerv1.CheckHistoryRequest{Node: "n1", Seen: seen})
}

func (r *rig) hasAlarm(text string) bool {
	return slices.ContainsFunc(r.control.Status().Alarms, func(alarm string) bool { return strings.Contains(alarm, text) })
}

func TestOnlyAPositionOutsideTheHistoryBeginsAnIncarnation(t *testing.T) {
	for name, c := range map[string]struct {
		change func(seen, now *logv1.Position)
		lost   bool
	}{
		"an earlier term":                {func(_, _ *logv1.Position) {}, false},
		"an agent without terms":         {func(seen, _ *logv1.Position) { seen.Term = nil }, false},
		"a later index":                  {func(seen, now *logv1.Position) { seen.Term, seen.Revision.Index = nil, now.Revision.Index+100 }, true},
		"a later job id":                 {func(seen, _ *logv1.Position) { seen.Term, seen.LastJobId = nil, 50 }, true},
		"a term that went on for longer": {func(seen, now *logv1.Position) { seen.Revision.Index = now.Term.Index }, true},
		"the same term at another time":  {func(seen, _ *logv1.Position) { seen.Term.Time.Seconds++ }, true},
		"a later incarnation":            {func(seen, _ *logv1.Position) { seen.Revision.Incarnation = 2 }, true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, nil, Faults{})
				defer r.end()
				r.cluster(1)
				seen := proto.CloneOf(fsm.PositionOf(r.log.View()))
				r.depose()
				r.lead()
				r.submit(spec(1))
				c.change(seen, fsm.PositionOf(r.log.View()))
				if err := errors.Join(r.checkPosition(seen), r.checkPosition(seen)); err != nil {
					t.Fatal(err)
				}
				want := uint64(1)
				if c.lost {
					want = seen.Revision.Incarnation + 1
				}
				if got := r.log.View().Incarnation(); got != want || r.hasAlarm("state rollback detected") != c.lost {
					t.Fatalf("incarnation %d, want %d; alarms %q", got, want, r.control.Status().Alarms)
				}
				if id := r.submit(spec(1)); c.lost && id <= seen.LastJobId+rollbackJobIDGap {
					t.Errorf("the next job is %d", id)
				}
			})
		})
	}
}

func TestAColdLeaderGivesOutNoJobIDBeforeNodesAreHeardOrALeaseIsOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil, Faults{})
		defer r.end()
		agents := r.cluster(3)
		waited := func(mute bool) time.Duration {
			r.depose()
			agents[0].mute.Store(true)
			agents[1].mute.Store(mute)
			r.control.cfg.Leaderless = func() time.Duration { return time.Hour }
			began := time.Now()
			r.lead()
			if err := r.control.AwaitHistory(t.Context()); err != nil {
				t.Fatal(err)
			}
			return time.Since(began)
		}
		lease := liveness.TimingOf(r.log.View()).Lease
		if took := waited(false); took >= lease {
			t.Errorf("with two nodes of three it waited %v", took)
		}
		if took := waited(true); took < lease {
			t.Errorf("with one node of three it waited only %v", took)
		}
	})
}

func TestAFollowerThatInstallsSnapshotsAgainAndAgainIsAnAlarm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil, Faults{})
		defer r.end()
		for _, count := range []int{maxSnapshotsInARow, maxSnapshotsInARow + 1, 0} {
			r.log.mu.Lock()
			r.log.servers[0].SnapshotsInARow = count
			r.log.mu.Unlock()
			time.Sleep(2 * alarmPoll)
			if r.hasAlarm("one snapshot after another") != (count > maxSnapshotsInARow) {
				t.Errorf("after %d snapshots the alarms are %q", count, r.control.Status().Alarms)
			}
		}
	})
}
