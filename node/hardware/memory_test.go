package hardware

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/muster-hpc/muster/node/internal/agentdir"
)

type numaNode struct {
	cpus string
	gib  uint64
}

// memoryTrees writes a /proc and a /sys with the given memory.
func memoryTrees(t *testing.T, totalGiB uint64, nodes []numaNode) (proc, sys string) {
	t.Helper()
	proc, sys = t.TempDir(), t.TempDir()
	files := map[string]string{filepath.Join(proc, "meminfo"): fmt.Sprintf("MemTotal:  %d kB\nMemFree:  1 kB\n", totalGiB<<20)}
	for i, n := range nodes {
		dir := filepath.Join(sys, fmt.Sprintf("devices/system/node/node%d", i))
		files[filepath.Join(dir, "cpulist")] = n.cpus + "\n"
		files[filepath.Join(dir, "meminfo")] = fmt.Sprintf("Node %d MemTotal:  %d kB\nNode %d MemFree:  1 kB\n", i, n.gib<<20, i)
	}
	for path, text := range files {
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return proc, sys
}

func TestGPUMemoryIsNotHostMemory(t *testing.T) {
	gb200 := []numaNode{{"0-71", 480}, {"72-143", 480}}
	for range 4 { // Each GPU has a node with its memory, and seven empty ones for MIG.
		gb200 = append(append(gb200, numaNode{"", 184}), make([]numaNode, 7)...)
	}
	for _, c := range []struct {
		machine     string
		total, want uint64
		nodes       []numaNode
	}{
		{"GB200", 1696, 960, gb200},
		{"container on a GB200", 100, 100, gb200},
		{"two sockets", 512, 512, []numaNode{{"0-31", 255}, {"32-63", 256}}},
		{"no NUMA", 64, 64, nil},
		{"all memory apart from the CPUs", 64, 64, []numaNode{{"0-7", 0}, {"", 64}}},
	} {
		if got, err := hostMemoryMB(memoryTrees(t, c.total, c.nodes)); err != nil || got != c.want<<10 {
			t.Errorf("%s: %d MiB, %v; want %d", c.machine, got, err, c.want<<10)
		}
	}
}

func TestTheMemoryReserveBeginsWithABoot(t *testing.T) {
	start := func(dir, boot string, hostMB uint64) uint64 {
		reserve := MemoryReserveMB(dir, boot, hostMB)
		if _, _, err := agentdir.LoadInstance(filepath.Join(dir, "instance"), boot); err != nil {
			t.Fatal(err)
		}
		return reserve
	}
	fresh := t.TempDir()
	if first, again := start(fresh, "a", 10_000), start(fresh, "a", 10_000); first != 200 || again != 200 {
		t.Errorf("a new node keeps %d MiB, and after a restart %d", first, again)
	}
	upgraded := t.TempDir()
	if _, _, err := agentdir.LoadInstance(filepath.Join(upgraded, "instance"), "a"); err != nil {
		t.Fatal(err)
	}
	if first, again := start(upgraded, "a", 1<<20), start(upgraded, "a", 1<<20); first != 0 || again != 0 {
		t.Errorf("a node whose jobs may hold all its memory keeps %d MiB, and after a restart %d", first, again)
	}
	if got := start(upgraded, "b", 1<<20); got != maxReserveMB {
		t.Errorf("after a boot it keeps %d MiB", got)
	}
}
