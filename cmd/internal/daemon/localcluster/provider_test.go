package localcluster

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/ops/pool/provider"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// newTestProvider returns the provider of a cluster that has no processes.
func newTestProvider(t *testing.T) *localProvider {
	dir := t.TempDir()
	if err := (&State{Dir: dir}).Save(); err != nil {
		t.Fatal(err)
	}
	return &localProvider{dir: dir, pool: &apiv1.NodePool{Name: "pool"}}
}

func (l *localProvider) record(machine provider.Machine) error {
	return l.withState(context.Background(), func(s *State) error { return l.addMachine(s, machine) })
}

func TestStoppingAnOldMachineLeavesItsSuccessor(t *testing.T) {
	l := newTestProvider(t)
	old, successor := provider.Machine{Name: "p1", Request: 1}, provider.Machine{Name: "p1", Request: 2}
	if err := errors.Join(l.record(old), l.record(successor), l.Stop(t.Context(), []provider.Machine{old})); err != nil {
		t.Fatal(err)
	}
	if listed, err := l.List(t.Context()); err != nil || len(listed) != 1 || listed[0].Machine != successor {
		t.Errorf("got %v, %v", listed, err)
	}
}

func TestAMachineNeverTakesADirectoryOfTheCluster(t *testing.T) {
	l := newTestProvider(t)
	logs, machine := filepath.Join(l.dir, "logs"), provider.Machine{Name: "logs", Request: 1}
	if err := os.Mkdir(logs, 0o755); err != nil {
		t.Fatal(err)
	}
	if err := l.record(machine); err == nil || !strings.Contains(err.Error(), "other names") {
		t.Errorf("got %v", err)
	}
	if err := l.Stop(t.Context(), []provider.Machine{machine}); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(logs); err != nil {
		t.Error(err)
	}
}

func TestTheLocalProviderNeedsALocalCluster(t *testing.T) {
	t.Setenv(providerDirVariable, "")
	if _, err := NewProvider(&apiv1.NodePool{Name: "pool"}); err == nil || !strings.Contains(err.Error(), "only under `muster dev`") {
		t.Errorf("got %v", err)
	}
}
