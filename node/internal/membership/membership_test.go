package membership

import (
	"errors"
	"log/slog"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

func load(t *testing.T, dir string, addresses ...string) *Membership {
	t.Helper()
	m, err := Load(Config{Dir: dir, Node: "n1", Addresses: addresses, Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	return m
}

func positionAt(cluster string, index uint64) *logv1.Position {
	return &logv1.Position{ClusterId: cluster, Revision: &apiv1.Revision{Incarnation: 1, Index: index}}
}

func TestTheClusterAndItsNewestPositionSurviveARestart(t *testing.T) {
	dir := t.TempDir()
	m := load(t, dir, "seed")
	members := []*apiv1.Member{{Id: "a", ApiAddress: "c1"}, {Id: "b", ApiAddress: "c2", Quarantine: "diverged"}}
	m.Apply(Response{Address: "seed", ClusterName: "test", Position: positionAt("own", 9), Members: members})
	m.Apply(Response{Address: "c1", ClusterName: "test", Position: positionAt("own", 8)})
	m.Save()

	m = load(t, dir)
	if !slices.Equal(m.Controllers(), []string{"c1"}) || !proto.Equal(m.Position(), positionAt("own", 9)) {
		t.Errorf("controllers %v, position %v", m.Controllers(), m.Position())
	}
	for name, c := range map[string]struct {
		res      *nodev1.JoinResponse
		accepted bool
	}{
		"the same id": {&nodev1.JoinResponse{Position: positionAt("own", 1)}, true},
		"another id":  {&nodev1.JoinResponse{Position: positionAt("other", 1), Members: members}, false},
		"no id":       {&nodev1.JoinResponse{Members: members}, false},
	} {
		if err := m.CheckCluster(c.res); (err == nil) != c.accepted {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestRotationVisitsEveryController(t *testing.T) {
	m := load(t, t.TempDir(), "c1", "c2", "c3")
	visited := map[string]bool{}
	for range 3 {
		standby := m.Standby()
		if next, count := m.Rotate(); next != standby || count != 3 || m.Select() != next || m.Controllers()[0] != next {
			t.Fatalf("rotated to %s of %d, the standby was %s", next, count, standby)
		}
		visited[m.Select()] = true
	}
	if len(visited) != 3 {
		t.Errorf("visited %v", visited)
	}
}

func TestForeignControllersAreMarkedUntilTheyAnswerOtherwise(t *testing.T) {
	m, cause := load(t, t.TempDir(), "c1", "c2"), errors.New("another cluster")
	if err := m.MarkForeign("c1", cause); err != nil || !slices.Equal(m.Controllers(), []string{"c2"}) {
		t.Errorf("with one foreign controller: %v, %v", m.Controllers(), err)
	}
	if m.MarkForeign("c2", cause) == nil {
		t.Error("no error though every controller is foreign")
	}
	m.Apply(Response{Address: "c1", Position: positionAt("own", 1)})
	if !slices.Equal(m.Controllers(), []string{"c1"}) {
		t.Errorf("controllers %v", m.Controllers())
	}
}
