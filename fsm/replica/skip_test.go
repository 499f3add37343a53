package replica

import (
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"testing"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/encoding/protowire"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// fatalCancel has a field that no program knows, so it stops every member.
func fatalCancel(job uint32) *logv1.Command {
	command := cancelCommand(job)
	command.GetCancelJobs().ProtoReflect().SetUnknown(protowire.AppendVarint(protowire.AppendTag(nil, 9999, protowire.VarintType), 1))
	return command
}

func cancelCommand(jobs ...uint32) *logv1.Command {
	return &logv1.Command{Principal: someController, Op: &logv1.Command_CancelJobs{CancelJobs: &logv1.CancelJobs{JobIds: jobs}}}
}

// appendToAll closes the members and gives each the same further entries, as a leader would have. It returns the first index.
func appendToAll(t *testing.T, members []*Replica, entries ...[]*logv1.Command) uint64 {
	t.Helper()
	eventually(t, "the logs are equal", func() bool { return members[0].LastEntry() == members[1].LastEntry() })
	last := members[0].LastEntry()
	var logs []*raft.Log
	for i, commands := range entries {
		for _, command := range commands {
			command.Level, command.ProposedAt = 1, members[0].View().Now()
		}
		logs = append(logs, &raft.Log{Index: last.Index + 1 + uint64(i), Term: last.Term, Data: encodeBatch(t, commands...)})
	}
	for _, m := range members {
		if err := m.Close(); err != nil {
			t.Fatal(err)
		}
		store, err := openBolt(dbPath(m.cfg.Dir), m.space, func() bool { return false }, func(error) {})
		if err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(store.StoreLogs(logs), store.Close()); err != nil {
			t.Fatal(err)
		}
	}
	return logs[0].Index
}

func TestSkippingAnEntryLosesOnlyThatEntryOnEveryMember(t *testing.T) {
	first, second := twoVoters(t)
	members := []*Replica{first, second}
	reopen := func() {
		for _, m := range members {
			_ = m.Close()
		}
		for i, m := range members {
			members[i] = openReplica(t, m.cfg.Dir, m.Address())
		}
	}
	leader := func() (leader *Replica) {
		eventually(t, "one leads", func() bool {
			for _, leader = range members {
				if _, err := leader.ReadIndex(t.Context()); err == nil {
					return true
				}
			}
			return false
		})
		return leader
	}
	requireEqual := func(when string) {
		t.Helper()
		mustPropose(t, leader(), &logv1.Command{Principal: someController, Op: &logv1.Command_Tick{Tick: &logv1.Tick{}}})
		want := leader().View()
		for _, m := range members {
			eventually(t, "equal "+when, func() bool { return m.View().Digest() == want.Digest() })
		}
		if want.NodeCount() != 4 || want.NodeByName("lost") != nil || want.NodeByName("behind") == nil {
			t.Fatalf("%s there are %d nodes", when, want.NodeCount())
		}
	}
	index := 1 + appendToAll(t, members,
		[]*logv1.Command{joinNodeCommand("before")}, []*logv1.Command{joinNodeCommand("lost"), fatalCancel(7)},
		[]*logv1.Command{fatalCancel(8)}, []*logv1.Command{joinNodeCommand("behind")})

	reopen()
	eventually(t, "one stops and names the command", func() bool {
		return strings.Contains(members[0].Quarantined(), fmt.Sprintf("`muster-controller skip --dir %s --index %d`", first.cfg.Dir, index)) ||
			strings.Contains(members[1].Quarantined(), fmt.Sprintf("`muster-controller skip --dir %s --index %d`", second.cfg.Dir, index))
	})
	for _, m := range members {
		dir := m.cfg.Dir
		mustContain(t, SkipEntry(dir, index, io.Discard), "in use")
		_ = m.Close()
		mustContain(t, SkipEntry(dir, index-1, io.Discard), "another entry", fmt.Sprint("--index ", index))
		var report strings.Builder
		mustContain(t, SkipEntry(dir, index, &report), "later entry", fmt.Sprint("--index ", index+1))
		mustContain(t, errors.New(report.String()), "cancel_jobs from c1 about the jobs [7]")
		if err := errors.Join(SkipEntry(dir, index+1, io.Discard), SkipEntry(dir, index+1, io.Discard), VerifyDir(dir)); err != nil {
			t.Fatal(err)
		}
		mustContain(t, SkipEntry(dir, index+2, io.Discard), "can apply it")
	}
	reopen()
	requireEqual("after the skip")

	for _, c := range []struct {
		command   *logv1.Command
		isRefused bool
	}{{fatalCancel(7), true}, {cancelCommand(3, 8), true}, {cancelCommand(3), false}} {
		result, err := leader().Propose(t.Context(), c.command)
		if err != nil || (result.Refusal.GetReason() == "COMMAND_SKIPPED") != c.isRefused {
			t.Errorf("%v: %v, %v", c.command, result, err)
		}
	}

	members = append(members, openReplica(t, t.TempDir(), "127.0.0.1:0"))
	if err := leader().AddLearner(t.Context(), members[2].ID(), members[2].Address()); err != nil {
		t.Fatal(err)
	}
	requireEqual("with a new member, which has no snapshot")
	if err := errors.Join(members[0].raft.Snapshot().Error(), os.Remove(skippedPath(first.cfg.Dir, index)), os.Remove(skippedPath(second.cfg.Dir, index))); err != nil {
		t.Fatal(err)
	}
	reopen()
	requireEqual("after a snapshot and a restart")
	if result, err := leader().Propose(t.Context(), cancelCommand(7)); err != nil || result.Refusal != nil {
		t.Errorf("after the file is deleted: %v, %v", result, err)
	}
}

func TestARepeatedRequestIsRefusedButNeverATick(t *testing.T) {
	submission := func(id, name string) *logv1.Command {
		return &logv1.Command{RequestId: id, Op: &logv1.Command_SubmitJobs{SubmitJobs: &logv1.SubmitJobs{Specs: []*apiv1.JobSpec{{Name: name}}}}}
	}
	skipped := submission("a", "bad")
	if !isRepetition(submission("a", "retried"), skipped) || !isRepetition(submission("b", "bad"), skipped) || isRepetition(submission("b", "good"), skipped) {
		t.Error("a submission is judged wrongly")
	}
	if isRepetition(tick("a"), tick("a")) || isRepetition(skipped, &logv1.Command{}) {
		t.Error("too much is refused")
	}
}

// panickyMachine panics in the middle of the command "apply", and when it publishes after the command "publish".
type panickyMachine struct{ listMachine }

func (m *panickyMachine) Apply(index, term uint64, entry []byte) ([]*logv1.Result, error) {
	results, err := m.listMachine.Apply(index, term, entry)
	if m.listMachine.Publish().has("apply") > 0 {
		panic("planted")
	}
	return results, err
}

func (m *panickyMachine) Publish() *listView {
	if m.listMachine.Publish().has("publish") > 0 {
		panic("planted")
	}
	return m.listMachine.Publish()
}

func TestAPanicStopsTheMachineAndNothingOfItsEntryIsPublished(t *testing.T) {
	for _, id := range []string{"apply", "publish"} {
		var halted error
		m := newMachine[*listView](&panickyMachine{}, func(err error) { halted = err }, nil)
		m.ApplyBatch([]*raft.Log{{Index: 1, Data: encodeBatch(t, tick("fine"))}, {Index: 2, Data: encodeBatch(t, tick(id))}})
		mustContain(t, halted, "log entry 2 ", "panic: planted")
		if m.current.Load().view.has(id) > 0 {
			t.Errorf("%s: the entry is visible", id)
		}
	}
}
