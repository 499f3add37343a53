package teststate

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// Epoch is the time of every command.
var Epoch = time.Date(2026, time.March, 2, 12, 0, 0, 0, time.UTC)

// State is a state machine with a log of one member. It is safe for concurrent use.
type State struct {
	t       testing.TB
	mu      sync.Mutex
	machine *fsm.Machine
	index   uint64
}

// New bootstraps a cluster named "lab" with the controllers c1 and c2.
func New(t testing.TB, clusterID string, level uint32) *State {
	s := &State{t: t, machine: fsm.New()}
	configuration := &apiv1.Configuration{ClusterName: "lab", Partitions: []*apiv1.Partition{{Name: "all", Nodes: "ALL", IsDefault: true}}}
	bootstrap := &logv1.Bootstrap{Incarnation: 1, ClusterId: clusterID, Configuration: configuration}
	s.MustApply(&logv1.Command{Level: level, Op: &logv1.Command_Bootstrap{Bootstrap: bootstrap}})
	for _, name := range []string{"c1", "c2"} {
		member := &apiv1.Member{Id: "id-" + name, Name: name, ApiAddress: name + ":7800", RaftAddress: name + ":7801", SupportedLevel: level}
		s.MustApply(&logv1.Command{Op: &logv1.Command_AnnounceMember{AnnounceMember: &logv1.AnnounceMember{Member: member}}})
	}
	node := &apiv1.NodeSpec{Name: "n1", AgentAddress: "n1:7802", TaskAddress: "n1", Cpus: 4, MemoryMb: 4096}
	s.MustApply(&logv1.Command{Op: &logv1.Command_JoinNode{JoinNode: &logv1.JoinNode{Spec: node, Instance: &apiv1.Instance{BootId: "b", Nonce: "n"}}}})
	return s
}

// View returns the present state.
func (s *State) View() *fsm.View {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.machine.Publish()
}

// Apply applies a command, by default as controller c1, and returns its refusal as an error.
func (s *State) Apply(command *logv1.Command) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	command.Principal = cmp.Or(command.Principal, &apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_MEMBER, Name: "c1"})
	command.Level = cmp.Or(command.Level, fsm.LevelOf(command))
	command.ProposedAt = timestamppb.New(Epoch)
	entry, err := proto.Marshal(&logv1.Batch{Commands: []*logv1.Command{command}})
	if err != nil {
		return err
	}
	s.index++
	results, err := s.machine.Apply(s.index, 1, entry)
	if err != nil {
		return err
	}
	refusal := results[0].Refusal
	for _, job := range results[0].Submitted {
		refusal = cmp.Or(refusal, job.Refusal)
	}
	if refusal != nil {
		return fmt.Errorf("%s: %s", refusal.Reason, refusal.Sentence)
	}
	return nil
}

// MustApply is Apply for a command that has to succeed.
func (s *State) MustApply(command *logv1.Command) {
	s.t.Helper()
	if err := s.Apply(command); err != nil {
		s.t.Fatal(err)
	}
}

// Submit adds a batch job with a script of at most 192 KiB.
func (s *State) Submit(script string) {
	s.t.Helper()
	blob := &logv1.BlobContent{Sha256: fmt.Sprintf("%x", sha256.Sum256([]byte(script))), Data: []byte(script)}
	spec := &apiv1.JobSpec{
		Name: "train", Kind: apiv1.JobKind_JOB_KIND_BATCH, WorkDir: "/", ScriptBlob: blob.Sha256,
		Resources: &apiv1.ResourceRequest{NodesMin: 1, Ntasks: 1, CpusPerTask: 1},
	}
	s.MustApply(&logv1.Command{
		Principal: &apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_USER, Uid: 1000, Gid: 1000, Name: "ann"},
		Op:        &logv1.Command_SubmitJobs{SubmitJobs: &logv1.SubmitJobs{Specs: []*apiv1.JobSpec{spec}, Blobs: []*logv1.BlobContent{blob}}},
	})
}
