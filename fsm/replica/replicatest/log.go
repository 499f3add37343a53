package replicatest

import (
	"errors"
	"sync"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// Log commits each command at once. It is safe for concurrent use.
type Log struct {
	mu      sync.Mutex
	machine *fsm.Machine
	index   uint64
	view    *fsm.View
	changed chan struct{}
}

// NewLog returns the log of a cluster that is not bootstrapped.
func NewLog() *Log { return &Log{machine: fsm.New(), changed: make(chan struct{})} }

// Apply returns a refusal as an error. A command without a principal comes from a controller.
func (l *Log) Apply(command *logv1.Command) (*logv1.Result, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	command.Level, command.ProposedAt = fsm.LevelOf(command), timestamppb.Now()
	if command.Principal == nil {
		command.Principal = &apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_MEMBER, Name: "c1"}
	}
	entry, err := proto.Marshal(&logv1.Batch{Commands: []*logv1.Command{command}})
	if err != nil {
		return nil, err
	}
	l.index++
	results, err := l.machine.Apply(l.index, 1, entry)
	if err != nil {
		return nil, err
	}
	l.view = l.machine.Publish()
	close(l.changed)
	l.changed = make(chan struct{})
	if refusal := results[0].Refusal; refusal != nil {
		return nil, errors.New(refusal.Sentence)
	}
	return results[0], nil
}

// View returns the state after the latest command.
func (l *Log) View() *fsm.View {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.view
}

// Changed returns a channel that the next command closes.
func (l *Log) Changed() <-chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.changed
}
