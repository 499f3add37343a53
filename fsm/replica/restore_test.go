package replica

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

var someController = &apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_MEMBER, Name: "c1"}

func openReplica(t *testing.T, dir, address string) *Replica {
	t.Helper()
	cfg := testConfig(t, dir)
	cfg.RaftListen = address
	r, err := Open(cfg, fsm.New())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = r.Close() })
	return r
}

func joinNodeCommand(name string) *logv1.Command {
	return &logv1.Command{Principal: someController, Op: &logv1.Command_JoinNode{JoinNode: &logv1.JoinNode{
		Spec: &apiv1.NodeSpec{Name: name, Cpus: 1}, Instance: &apiv1.Instance{BootId: "b", Nonce: "n"},
	}}}
}

func mustPropose(t *testing.T, r *Replica, command *logv1.Command) {
	t.Helper()
	eventually(t, "it leads", func() bool { return r.Leader().IsSelf })
	if result, err := r.Propose(t.Context(), command); err != nil || result.Refusal != nil {
		t.Fatal(err, result)
	}
}

// twoVoters returns a cluster whose node n1 is in the leader's snapshot, and n2 in its log.
func twoVoters(t *testing.T) (leader, follower *Replica) {
	t.Helper()
	leader, follower = openedLeader(t), openReplica(t, t.TempDir(), "127.0.0.1:0")
	if err := leader.AddLearner(t.Context(), follower.ID(), follower.Address()); err != nil {
		t.Fatal(err)
	}
	eventually(t, "it can be promoted", func() bool { return leader.Promote(t.Context(), follower.ID()) == nil })
	mustPropose(t, leader, joinNodeCommand("n1"))
	if err := leader.raft.Snapshot().Error(); err != nil {
		t.Fatal(err)
	}
	mustPropose(t, leader, joinNodeCommand("n2"))
	return leader, follower
}

func restorationIn(dir string) Restoration {
	return Restoration{Dir: dir, Member: &apiv1.Member{Name: "c1", RaftAddress: "127.0.0.1:1"}}
}

func mustReadSurvivor(t *testing.T, dir string) *Survivor {
	t.Helper()
	survivor, err := ReadSurvivor(dir)
	if err != nil {
		t.Fatal(err)
	}
	return survivor
}

func TestASurvivorContinuesAloneWithItsSnapshotAndLogAndTakesNewMembers(t *testing.T) {
	old, lost := twoVoters(t)
	dir := old.cfg.Dir
	if _, err := ReadSurvivor(dir); err == nil || !strings.Contains(err.Error(), "in use") {
		t.Fatalf("reading a running member: %v", err)
	}
	if _, err := Restore(machineAtLevel(t, fsm.MaxLevel), restorationIn(dir)); err == nil || MemberID(dir) != old.ID() {
		t.Fatalf("restoring over a running member: %v", err)
	}
	if err := errors.Join(lost.Close(), old.Close()); err != nil {
		t.Fatal(err)
	}
	survivor := mustReadSurvivor(t, dir)
	if len(survivor.Servers) != 2 || survivor.Last.Index <= survivor.SnapshotIndex {
		t.Fatalf("the survivor is %+v", survivor)
	}
	restored, err := Restore(survivor.Machine, restorationIn(dir))
	if err != nil {
		t.Fatal(err)
	}
	if kept := mustReadSurvivor(t, restored.Aside); kept.ID != old.ID() || kept.Last != survivor.Last {
		t.Errorf("the old files hold %+v", kept)
	}

	// The lost member comes back, and finds a stranger at the old address.
	lost, r := openReplica(t, lost.cfg.Dir, lost.Address()), openReplica(t, dir, old.Address())
	mustPropose(t, r, joinNodeCommand("n3"))
	learner := openReplica(t, t.TempDir(), "127.0.0.1:0")
	if err := r.AddLearner(t.Context(), learner.ID(), learner.Address()); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the new member has every node", func() bool { return learner.View().NodeCount() == 3 })
	eventually(t, "the lost member has called", func() bool { return r.Predecessor() == old.ID() })
	if v := learner.View(); v.ClusterID() != old.View().ClusterID() || v.Incarnation() <= restoreIncarnationGap || v.NextJobID() <= RestoreJobIDGap {
		t.Errorf("cluster %s, incarnation %d, next job %d", v.ClusterID(), v.Incarnation(), v.NextJobID())
	}
	if lost.Leader().ID != "" || lost.View().Incarnation() > 1 {
		t.Error("the lost member takes part")
	}
}

func machineAtLevel(t *testing.T, featureLevel uint32) *fsm.Machine {
	t.Helper()
	machine := fsm.New()
	bootstrap := &logv1.Command{Principal: someController, Level: featureLevel, ProposedAt: timestamppb.Now(),
		Op: &logv1.Command_Bootstrap{Bootstrap: &logv1.Bootstrap{Incarnation: 1, ClusterId: "x", Configuration: realConfiguration()}}}
	announce := &logv1.Command{Principal: someController, Level: 1, ProposedAt: timestamppb.Now(),
		Op: &logv1.Command_AnnounceMember{AnnounceMember: &logv1.AnnounceMember{Member: &apiv1.Member{Id: "old", Name: "c2", SupportedLevel: featureLevel}}}}
	if err := applyAll(machine, 1, 1, []*logv1.Command{bootstrap, announce}); err != nil {
		t.Fatal(err)
	}
	return machine
}

func TestRestoringALevel7StateRaisesTheLevel(t *testing.T) {
	restored, err := Restore(machineAtLevel(t, 7), restorationIn(t.TempDir()))
	if err != nil {
		t.Fatal(err)
	}
	if v := restored.View; v.Level() != level.Min || v.Member("old") != nil || len(records.OpenRestore(v).GetFormerMembers()) != 1 {
		t.Fatalf("level %d, restore %v", v.Level(), records.OpenRestore(v))
	}
}

func TestALaterRestoreOfTheSameStateHasAHigherIncarnation(t *testing.T) {
	incarnationAt := func(now time.Time) (uint64, error) {
		r := restorationIn(t.TempDir())
		r.Time = now
		restored, err := Restore(machineAtLevel(t, fsm.MaxLevel), r)
		if err != nil {
			return 0, err
		}
		return restored.View.Incarnation(), nil
	}
	first, err1 := incarnationAt(time.Now())
	second, err2 := incarnationAt(time.Now().Add(time.Second))
	if err := errors.Join(err1, err2); err != nil || second <= first {
		t.Errorf("incarnations %d and %d: %v", first, second, err)
	}
	if _, err := incarnationAt(time.Now().Add(-time.Hour)); err == nil || !strings.Contains(err.Error(), "clock") {
		t.Errorf("a restore with a clock that is behind: %v", err)
	}
}

func TestARestoreThatIsInterruptedAtAnyStepIsCompletedByTheNextStart(t *testing.T) {
	errKilled := errors.New("killed")
	for steps := 1; ; steps++ {
		old := openedLeader(t)
		dir := old.cfg.Dir
		mustPropose(t, old, joinNodeCommand("n1"))
		if err := old.Close(); err != nil {
			t.Fatal(err)
		}
		r, done := restorationIn(dir), 0
		r.afterStep = func() error {
			if done++; done == steps {
				return errKilled
			}
			return nil
		}
		_, err := Restore(mustReadSurvivor(t, dir).Machine, r)
		if err != nil && !errors.Is(err, errKilled) {
			t.Fatal(err)
		}
		id, started := MemberID(dir), openReplica(t, dir, "127.0.0.1:0")
		if v := started.View(); started.ID() != id || id == old.ID() || v.NodeCount() != 1 || records.OpenRestore(v) == nil {
			t.Fatalf("after step %d the member is %s with %d nodes", steps, started.ID(), v.NodeCount())
		}
		aside, _ := filepath.Glob(filepath.Join(dir, "replaced-*"))
		if len(aside) != 1 || mustReadSurvivor(t, aside[0]).ID != old.ID() {
			t.Fatalf("after step %d the old files are in %v", steps, aside)
		}
		if err == nil {
			return
		}
	}
}

func TestAnUncommittedSeedIsIgnored(t *testing.T) {
	old := openedLeader(t)
	if err := old.Close(); err != nil {
		t.Fatal(err)
	}
	s, err := beginSeed(old.cfg.Dir)
	if err != nil {
		t.Fatal(err)
	}
	s.unlock() // as a kill does
	if survivor := mustReadSurvivor(t, old.cfg.Dir); survivor.ID != old.ID() {
		t.Fatalf("the member is %s", survivor.ID)
	} else if _, err := Restore(survivor.Machine, restorationIn(old.cfg.Dir)); err != nil {
		t.Fatal(err)
	}
}

func TestNoClusterIsRecoveredFromADamagedQuarantinedOrEmptyDirectory(t *testing.T) {
	if _, err := ReadSurvivor(t.TempDir()); !errors.Is(err, ErrNoState) {
		t.Errorf("an empty directory: %v", err)
	}
	r := openedLeader(t)
	if err := errors.Join(r.Close(), os.Truncate(dbPath(r.cfg.Dir), 5000)); err != nil {
		t.Fatal(err)
	}
	if _, err := ReadSurvivor(r.cfg.Dir); !errors.Is(err, ErrDamaged) {
		t.Errorf("a truncated log: %v", err)
	}
	r = openedLeader(t)
	r.Quarantine("replaced")
	_ = r.Close()
	if _, err := ReadSurvivor(r.cfg.Dir); !errors.Is(err, ErrQuarantined) {
		t.Errorf("a quarantined member: %v", err)
	}
}

func TestMembersThatHaveAllMovedElectALeaderOnceTheyKnowEachOthersAddresses(t *testing.T) {
	a, b := twoVoters(t)
	if err := errors.Join(a.Close(), b.Close()); err != nil {
		t.Fatal(err)
	}
	a, b = openReplica(t, a.cfg.Dir, "127.0.0.1:0"), openReplica(t, b.cfg.Dir, "127.0.0.1:0")
	a.SetPeerAddress(b.ID(), b.Address())
	b.SetPeerAddress(a.ID(), a.Address())
	eventually(t, "the configuration has both addresses", func() bool {
		for _, leader := range []*Replica{a, b} {
			if leader.Readdress(t.Context(), a.ID(), a.Address()) == nil && leader.Readdress(t.Context(), b.ID(), b.Address()) == nil {
				return leader.voters() == 2 && leader.View().NodeCount() == 2 && leader.View().Incarnation() == 1
			}
		}
		return false
	})
}
