package main

import (
	"strings"
	"testing"

	"github.com/muster-hpc/muster/node/hardware"
)

func TestRealMemoryLeavesANodeUndeclared(t *testing.T) {
	host, err := hardware.Detect()
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		d        declared
		wantMB   uint64
		declared bool
	}{
		{declared{RealMemory: "100M"}, 100, false},
		{declared{Memory: "100M"}, 100, true},
		{declared{}, host.MemoryMb - min(host.MemoryMb/50, 2048), false},
	} {
		c.d.Dir = t.TempDir()
		spec, _, err := c.d.spec("127.0.0.1:1")
		if err != nil || spec.MemoryMb != c.wantMB || spec.Declared != c.declared {
			t.Errorf("%+v: %v, %v", c.d, spec, err)
		}
	}
}

func TestRealMemoryIsChecked(t *testing.T) {
	d := declared{Dir: t.TempDir(), Name: "n1", Listen: "127.0.0.1:0", Controllers: []string{"127.0.0.1:1"}, RealMemory: "4000T"}
	if _, _, err := d.spec("127.0.0.1:1"); err == nil || !strings.Contains(err.Error(), "the machine has") {
		t.Errorf("more than the machine has: %v", err)
	}
	d.Memory = "1G"
	if err := d.check("--"); err == nil || !strings.Contains(err.Error(), "one of them") {
		t.Errorf("with --memory: %v", err)
	}
	d.Memory, d.RealMemory = "", "lots"
	if err := d.check("--"); err == nil || !strings.Contains(err.Error(), "--real-memory") {
		t.Errorf("no size: %v", err)
	}
}
