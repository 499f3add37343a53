package links

import (
	"errors"
	"maps"
	"os"
	"path/filepath"
	"testing"
)

func TestTrafficIsInBytesForEachKindOfPort(t *testing.T) {
	traffic := Traffic{Root: t.TempDir()}
	want := map[string]uint64{
		filepath.Join(traffic.Root, "mlx5_0/ports/1/counters/port_xmit_data"): 400,
		filepath.Join(traffic.Root, "efa_0/ports/1/hw_counters/rx_bytes"):     100,
	}
	for path := range want {
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte("100\n"), 0o644)); err != nil {
			t.Fatal(err)
		}
	}
	if got := traffic.Read(); !maps.Equal(got, want) {
		t.Errorf("%v, want %v", got, want)
	}
}
