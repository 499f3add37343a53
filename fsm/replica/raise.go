package replica

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"github.com/klauspost/compress/zstd"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/snapshot"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// CheckLevel refuses the data directory of a stopped member if its state is below level.Min. It changes no file. A directory that
// cannot be read passes, because Open describes such faults.
func CheckLevel(dir string) error {
	if stored, err := readSnapshotLevel(dir); err == nil && stored >= level.Min {
		return nil
	}
	isRunnable := func(s *Survivor, _ uint64) bool { return s.Level() >= level.Min }
	survivor, err := readSurvivorUntil(dir, isRunnable)
	if err != nil {
		return nil
	}
	if err := level.CheckRunnable(survivor.Level()); err != nil {
		return fmt.Errorf("%w. The log in %s ends at %v. If the other controllers are at level %d already, run `muster-controller rejoin` here instead",
			err, dir, survivor.Last, level.Min)
	}
	return nil
}

// readSnapshotLevel decodes only the first record of the newest snapshot, so that an ordinary start restores the state once.
func readSnapshotLevel(dir string) (uint32, error) {
	store := &snapStore{dir: filepath.Join(dir, snapshotDir), onFail: func(error) {}}
	all, err := store.List()
	if err != nil || len(all) == 0 {
		return 0, err
	}
	_, file, err := store.Open(all[0].ID)
	if err != nil {
		return 0, err
	}
	defer file.Close()
	if _, err := readStateHeader(file); err != nil {
		return 0, err
	}
	records, err := zstd.NewReader(file, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(zstdWindow))
	if err != nil {
		return 0, err
	}
	defer records.Close()
	first, err := snapshot.NewReader(records).Read()
	return first.GetHeader().GetLevel(), err
}

// Raise raises a survivor's state to level.Min, and writes it to the survivor's directory as a cluster of one new member. The other
// members then rejoin and copy that state, so no two replicas replay an old level. It returns the directory with the old files.
//
// others has the ends of the other voters' logs by member id, read after all had stopped. The survivor must be able to win an
// election among them. Its log then has every committed entry, so unlike Restore this loses nothing and keeps the incarnation.
// If Raise is interrupted, the directory holds the old member or the new one.
func (s *Survivor) Raise(dir string, others map[string]LogPosition) (aside string, err error) {
	if err := s.checkElectable(others); err != nil {
		return "", err
	}
	seed, err := beginSeed(dir)
	if err != nil {
		return "", fmt.Errorf("prepare %s: %w", dir, err)
	}
	defer seed.abandon()
	old, member := s.Machine.Publish(), s.Member()
	commands := takeOverCommands(old, member, seed.id)
	// The state's own time, so that no limit expires before a leader has heard from the nodes.
	stampCommands(commands, member.Name, timestamppb.New(old.StateTime()))
	index, term := s.Last.Index+1, s.Last.Term+1
	if err := applyAll(s.Machine, index, term, commands); err != nil {
		return "", fmt.Errorf("raise the feature level: %w", err)
	}
	if err := seed.write(s.Machine.Publish(), index, term, member.RaftAddress); err != nil {
		return "", fmt.Errorf("write the state to %s: %w", dir, err)
	}
	if aside, err = seed.commit(time.Now()); err != nil {
		return "", fmt.Errorf("install the state in %s: %w", dir, err)
	}
	return aside, nil
}

// ErrTooFewLogs means that Raise was not given the ends of a majority's logs.
var ErrTooFewLogs = errors.New("nothing was changed yet")

func (s *Survivor) checkElectable(others map[string]LogPosition) error {
	for _, other := range others {
		if other.IsAheadOf(s.Last) {
			return fmt.Errorf("this log ends at %v, so it may lack committed entries: raise the controller whose log ends at %v", s.Last, other)
		}
	}
	voters, votes := 0, 0
	for _, server := range s.Servers {
		if !server.Voter {
			continue
		}
		voters++
		if server.ID == s.ID || others[server.ID].Index > 0 {
			votes++
		}
	}
	if quorum := voters/2 + 1; votes < quorum {
		return fmt.Errorf("%w: the logs of at least %d of the %d voters must be compared", ErrTooFewLogs, quorum, voters)
	}
	return nil
}

// Member returns the survivor's own record. If the controller starts at other addresses, it records those itself.
func (s *Survivor) Member() *apiv1.Member {
	if announced := s.Machine.Publish().Member(s.ID); announced != nil {
		return proto.CloneOf(announced)
	}
	member := &apiv1.Member{}
	if i := slices.IndexFunc(s.Servers, func(server Server) bool { return server.ID == s.ID }); i >= 0 {
		member.RaftAddress = s.Servers[i].Address
	}
	return member
}
