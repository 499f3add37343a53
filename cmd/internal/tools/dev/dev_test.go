package dev

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/daemon/localcluster"
)

func TestImpossibleOptionsAreRefusedByName(t *testing.T) {
	bin := t.TempDir()
	for _, program := range []string{"muster-controller", "muster-agent", "muster-supervisor"} {
		if err := os.WriteFile(filepath.Join(bin, program), nil, 0o755); err != nil {
			t.Fatal(err)
		}
	}
	for want, o := range map[string]Options{
		"--dir":         {},
		"--nodes":       {Dir: "/x", Bin: bin, Nodes: 100000},
		"--controllers": {Dir: "/x", Bin: bin, Controllers: -1},
		"--gpus":        {Dir: "/x", Bin: bin, GPUs: 1000},
		"--memory":      {Dir: "/x", Bin: bin, Memory: "lots"},
		"--timing":      {Dir: "/x", Bin: bin, Timing: "lucky"},
		"make build":    {Dir: "/x", Bin: t.TempDir()},
	} {
		if err := o.complete(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", want, err)
		}
	}
	if _, err := Open(t.TempDir()); !errors.Is(err, localcluster.ErrNoCluster) || !strings.Contains(err.Error(), "muster dev up") {
		t.Errorf("an empty directory: %v", err)
	}
}

func TestImpossiblePoolsAreRefused(t *testing.T) {
	for want, options := range map[string]Options{
		"--pool is -1":  {Pool: -1},
		"needs --pool":  {IdleTime: time.Minute},
		"whole seconds": {Pool: 1, IdleTime: time.Millisecond},
	} {
		if err := options.checkPool(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("want %q, got %v", want, err)
		}
	}
}
