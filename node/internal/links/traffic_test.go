package links

import (
	"errors"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/muster-hpc/muster/node/internal/conditions"
)

func TestTrafficIsInBytesAndOnlyThatOfTheFabric(t *testing.T) {
	root, log := t.TempDir(), slog.New(slog.DiscardHandler)
	want := map[string]uint64{
		filepath.Join(root, "mlx5_0/ports/1/counters/port_xmit_data"): 400,
		filepath.Join(root, "efa_0/ports/1/hw_counters/rx_bytes"):     100,
	}
	storage := filepath.Join(root, "mlx5_8/ports/1/counters/port_rcv_data")
	for _, path := range append(slices.Collect(maps.Keys(want)), storage) {
		err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte("100\n"), 0o644),
			os.WriteFile(filepath.Join(path, "../../state"), []byte("4: ACTIVE\n"), 0o644))
		if err != nil {
			t.Fatal(err)
		}
	}
	m := New(Config{
		Root: root, Memory: filepath.Join(t.TempDir(), "links"), Fabric: Fabric{Ports: []string{"^mlx5_8"}},
		Conditions: conditions.NewSet(func() {}, log), Log: log,
	})
	m.read(time.Now(), false)
	if got := m.WatchTraffic().Read(); !maps.Equal(got, want) {
		t.Errorf("%v, want %v", got, want)
	}
}
