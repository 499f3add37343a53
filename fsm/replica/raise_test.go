package replica

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/fsm/level"
)

// stoppedMemberAt returns the directory of a single voter whose snapshot has a feature level.
func stoppedMemberAt(t *testing.T, featureLevel uint32) string {
	t.Helper()
	dir := t.TempDir()
	s, err := beginSeed(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer s.abandon()
	if err := s.write(machineAtLevel(t, featureLevel).Publish(), 1, 1, "127.0.0.1:1"); err != nil {
		t.Fatal(err)
	}
	if _, err := s.commit(time.Now()); err != nil {
		t.Fatal(err)
	}
	return dir
}

func TestEveryOlderLevelIsRefusedUntilItIsRaised(t *testing.T) {
	for featureLevel := uint32(1); featureLevel < level.Min; featureLevel++ {
		dir := stoppedMemberAt(t, featureLevel)
		if err := CheckLevel(dir); err == nil || !strings.Contains(err.Error(), "ends at 1:1") {
			t.Errorf("level %d: %v", featureLevel, err)
		}
		survivor := mustReadSurvivor(t, dir)
		before := survivor.Machine.Publish()
		aside, err := survivor.Raise(dir, nil)
		if err := errors.Join(err, CheckLevel(dir)); err != nil {
			t.Fatalf("level %d: %v", featureLevel, err)
		}
		after := mustReadSurvivor(t, dir).Machine.Publish()
		if after.Level() != level.Min || after.Incarnation() != before.Incarnation() || after.NextJobID() != before.NextJobID() {
			t.Errorf("level %d became %d, in incarnation %d with the next job %d", featureLevel, after.Level(), after.Incarnation(), after.NextJobID())
		}
		if kept := mustReadSurvivor(t, aside).Level(); kept != featureLevel {
			t.Errorf("the copy of level %d has level %d", featureLevel, kept)
		}
	}
}

func TestOnlyTheNewestLogOfAMajorityIsRaised(t *testing.T) {
	servers := []Server{{ID: "a", Voter: true}, {ID: "b", Voter: true}, {ID: "c", Voter: true}, {ID: "learner"}}
	last, shorter, ofLaterTerm := LogPosition{Term: 2, Index: 9}, LogPosition{Term: 2, Index: 8}, LogPosition{Term: 3, Index: 5}
	type ends = map[string]LogPosition
	for _, c := range []struct {
		id     string
		others ends
		want   bool
	}{
		{"a", nil, false},
		{"a", ends{"b": shorter}, true},
		{"a", ends{"b": last, "c": last}, true},
		{"a", ends{"b": shorter, "c": ofLaterTerm}, false},
		{"a", ends{"a": last}, false},
		{"a", ends{"b": {}}, false},
		{"a", ends{"learner": last, "mistyped": last}, false},
		{"learner", ends{"a": last}, false},
		{"learner", ends{"a": last, "b": shorter}, true},
	} {
		s := &Survivor{ID: c.id, Servers: servers, Last: last}
		if err := s.checkElectable(c.others); (err == nil) != c.want {
			t.Errorf("%+v: %v", c, err)
		}
	}
}
