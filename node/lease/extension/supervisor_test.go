package extension

import (
	"context"
	"io/fs"
	"testing"
	"time"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

func TestOnlyANodeThatIsKnownToHaveNoWitnessesExtendsItself(t *testing.T) {
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	ask := func(record *nodev1.WitnessRecord, readErr error) (time.Duration, error) {
		load := func() (*nodev1.WitnessRecord, error) { return record, readErr }
		return AskAfterDeadline(ended, t.TempDir(), load, nil, func() time.Duration { return time.Hour })
	}
	if deadline, err := ask(&nodev1.WitnessRecord{}, nil); deadline != time.Hour || err != nil {
		t.Errorf("without witnesses the deadline is %v, %v", deadline, err)
	}
	if deadline, err := ask(&nodev1.WitnessRecord{}, fs.ErrPermission); err == nil {
		t.Errorf("with an unreadable record the deadline is %v", deadline)
	}
	list := &nodev1.WitnessList{Witnesses: []*nodev1.WitnessAddress{{Name: "n2"}}, Quorum: 1, ExtensionMs: 1000}
	if deadline, err := ask(&nodev1.WitnessRecord{Witnesses: list}, nil); err == nil {
		t.Errorf("with a silent witness the deadline is %v", deadline)
	}
}
