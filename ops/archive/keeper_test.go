package archive

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"log/slog"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/replica"
	"github.com/muster-hpc/muster/ops/archive/store"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// group is three keepers with real stores around one real state machine. The test decides who takes a step when.
type group struct {
	t         *testing.T
	machine   *fsm.Machine
	view      *fsm.View
	servers   []replica.Server
	followers map[string]*follower
}

type groupMember struct {
	*group
	id string
}

func (m groupMember) ID() string                { return m.id }
func (g *group) View() *fsm.View                { return g.view }
func (g *group) Changed() <-chan struct{}       { return nil }
func (g *group) Leader() replica.Leader         { return replica.Leader{IsSelf: true} }
func (g *group) Servers() []replica.Server      { return g.servers }
func (g *group) keeper(id string) *Keeper       { return g.followers[id].Keeper }
func (g *group) openBatch() *logv1.ArchiveBatch { return g.view.Archive().GetOpen() }

func (g *group) ProposeAsLeader(_ context.Context, command *logv1.Command) (*logv1.Result, error) {
	return g.apply(command), nil
}

func (g *group) ArchiveStatus(ctx context.Context, member string, _ int64) (int64, error) {
	return g.keeper(member).Status(ctx, g.view, 0), nil
}

func (g *group) FetchArchive(ctx context.Context, member string, after int64) (io.ReadCloser, error) {
	var exported bytes.Buffer
	err := g.keeper(member).Export(ctx, g.view, after, &exported)
	return io.NopCloser(&exported), err
}

func newGroup(t *testing.T) *group { return newGroupAt(t, fsm.MaxLevel) }

func newGroupAt(t *testing.T, level uint32) *group {
	g := &group{t: t, machine: fsm.New(), followers: map[string]*follower{}}
	g.view = g.machine.Publish()
	for _, id := range []string{"a", "b", "c"} {
		g.servers = append(g.servers, replica.Server{ID: id, Voter: true})
		keeper := New(t.TempDir(), groupMember{g, id}, slog.New(slog.DiscardHandler))
		keeper.cluster = g
		g.followers[id] = &follower{Keeper: keeper}
		t.Cleanup(keeper.closeStore)
	}
	configuration := &apiv1.Configuration{ClusterName: "test", Partitions: []*apiv1.Partition{{Name: "main", Nodes: "ALL", IsDefault: true}}}
	bootstrap := &logv1.Bootstrap{Configuration: configuration, Incarnation: 1, ClusterId: "one"}
	g.apply(&logv1.Command{Level: level, Op: &logv1.Command_Bootstrap{Bootstrap: bootstrap}})
	return g
}

func (g *group) check(err error) {
	g.t.Helper()
	if err != nil {
		g.t.Fatal(err)
	}
}

// apply lets a second pass.
func (g *group) apply(command *logv1.Command) *logv1.Result {
	g.t.Helper()
	return g.applyAfter(time.Second, command)
}

func (g *group) applyAfter(wait time.Duration, command *logv1.Command) *logv1.Result {
	g.t.Helper()
	if command.Principal == nil {
		command.Principal = &apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_MEMBER, Name: "a"}
	}
	command.ProposedAt, command.Level = timestamppb.New(time.Unix(1_800_000_000, 0)), cmp.Or(command.Level, fsm.LevelOf(command))
	if g.view.Bootstrapped() {
		command.ProposedAt = timestamppb.New(g.view.StateTime().Add(wait))
	}
	entry, err := proto.Marshal(&logv1.Batch{Commands: []*logv1.Command{command}})
	g.check(err)
	results, err := g.machine.Apply(g.view.Revision().GetIndex()+1, 1, entry)
	g.check(err)
	if results[0].Refusal != nil {
		g.t.Fatal(results[0].Refusal)
	}
	g.view = g.machine.Publish()
	return results[0]
}

// openWithNewJob opens a batch with a job that was cancelled.
func (g *group) openWithNewJob() uint32 {
	user := &apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_USER, Uid: 1000, Name: "alice"}
	spec := &apiv1.JobSpec{Kind: apiv1.JobKind_JOB_KIND_RUN, WorkDir: "/", Args: []string{"true"}}
	submitted := g.apply(&logv1.Command{Principal: user, Op: &logv1.Command_SubmitJobs{SubmitJobs: &logv1.SubmitJobs{Specs: []*apiv1.JobSpec{spec}}}})
	ids := []uint32{submitted.Submitted[0].JobId}
	g.apply(&logv1.Command{Principal: user, Op: &logv1.Command_CancelJobs{CancelJobs: &logv1.CancelJobs{JobIds: ids}}})
	g.apply(&logv1.Command{Op: &logv1.Command_OpenBatch{OpenBatch: &logv1.OpenBatch{JobIds: ids}}})
	return ids[0]
}

func (g *group) step(members ...string) {
	g.t.Helper()
	for _, id := range members {
		g.check(g.followers[id].step(g.t.Context()))
	}
}

func (g *group) archiveNewJob(holders ...string) uint32 {
	id := g.openWithNewJob()
	g.step(holders...)
	g.apply(&logv1.Command{Op: &logv1.Command_ReleaseBatch{ReleaseBatch: &logv1.ReleaseBatch{Batch: g.openBatch().Batch}}})
	return id
}

// ended returns a context with which nothing waits for a store.
func ended() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return ctx
}

func (g *group) expectJobs(member string, want ...uint32) {
	g.t.Helper()
	st, err := g.keeper(member).Store(ended(), g.view)
	g.check(err)
	var got []uint32
	g.check(st.ScanJobs(g.t.Context(), store.Query{}, func(record *logv1.ArchivedJob) bool {
		got = append(got, record.Job.Id)
		return true
	}))
	if !slices.Equal(got, want) {
		g.t.Errorf("%s has the jobs %v, want %v", member, got, want)
	}
}

func TestOnlyAMajorityOfVotersIsAQuorum(t *testing.T) {
	g := newGroup(t)
	g.openWithNewJob()
	g.servers[1].Voter = false
	for _, c := range []struct {
		copies string
		want   bool
	}{{"a", false}, {"b", false}, {"c", true}} {
		g.step(c.copies)
		if got := g.keeper("a").isOnQuorum(ended(), g.view, g.openBatch().Batch); got != c.want {
			t.Errorf("after %s has copied the batch, isOnQuorum is %t", c.copies, got)
		}
	}
}

func TestStoreWithAGapNeitherAnswersNorConfirmsLaterBatches(t *testing.T) {
	g := newGroup(t)
	first := g.archiveNewJob("a", "b", "c")
	missed := g.archiveNewJob("a", "b")
	last := g.openWithNewJob()
	g.check(g.followers["c"].copyOpenBatch(t.Context(), g.view))
	if _, err := g.keeper("c").Store(ended(), g.view); err == nil {
		t.Fatal("a store that has missed a batch answers")
	}
	g.step("c")
	g.expectJobs("c", first, missed, last)
}

func TestMembershipChangesWaitForTheCopies(t *testing.T) {
	g := newGroup(t)
	g.archiveNewJob("a", "b")
	leader := g.keeper("a")
	if err := leader.CheckRemoval(ended(), "c"); err != nil {
		t.Errorf("removing the voter without history: %v", err)
	}
	for _, err := range []error{leader.CheckRemoval(ended(), "b"), leader.CheckPromotion(ended(), "c")} {
		if !errors.Is(err, replica.ErrNotCaughtUp) {
			t.Errorf("a change that relies on the empty store gives %v", err)
		}
	}
	g.step("c")
	g.check(errors.Join(leader.CheckRemoval(ended(), "b"), leader.CheckPromotion(ended(), "c")))
}

func TestStoreOfAReplacedClusterFetchesWhatFollowedTheRestore(t *testing.T) {
	g := newGroup(t)
	shared := g.archiveNewJob("a", "b", "c")
	backup := g.view
	// The old cluster goes on for longer than the restored one has run when c rejoins.
	for range 20 {
		g.apply(&logv1.Command{Op: &logv1.Command_Tick{Tick: &logv1.Tick{}}})
	}
	lost := g.archiveNewJob("c")

	var snapshot bytes.Buffer
	g.check(backup.WriteSnapshot(&snapshot))
	g.check(g.machine.Restore(&snapshot))
	g.view = g.machine.Publish()
	restore := &logv1.Restore{Incarnation: 2, Time: backup.Now(), StateTime: backup.Now()}
	g.apply(&logv1.Command{Op: &logv1.Command_Bootstrap{Bootstrap: &logv1.Bootstrap{
		Incarnation: 2, JobIdsAbove: 1000, Rollback: &logv1.Rollback{Time: backup.Now(), Restore: restore},
	}}})
	later := g.archiveNewJob("a", "b")
	if _, err := g.keeper("c").Store(ended(), g.view); err == nil {
		t.Fatal("the store of the replaced cluster answers for the restored one")
	}
	g.step("c")
	g.expectJobs("c", shared, lost, later)
}
