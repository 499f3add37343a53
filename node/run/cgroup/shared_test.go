package cgroup

import (
	"os"
	"path/filepath"
	"testing"
)

func TestTheSharedCgroupIsFoundInEachKindOfInstallation(t *testing.T) {
	for name, c := range map[string]struct {
		own, file string
		kills     uint64
		diesWhole bool
	}{
		"Slurm, version 1": {"4:memory:/slurm/job_1\n0::/", "memory/slurm/job_1/memory.oom_control", 3, false},
		"a pod, version 1": {"4:memory:/kubepods/pod1\n0::/", "memory/memory.oom_control", 3, false},
		"Slurm, version 2": {"0::/slurm/job_1", "slurm/job_1/memory.events.local", 3, false},
		"a pod, version 2": {"0::/", "memory.events.local", 3, true},
		"another's":        {"0::/hidden", "memory.events.local", 0, false},
	} {
		root := t.TempDir()
		for path, text := range map[string]string{"self/cgroup": c.own, c.file: "oom 7\noom_kill 3\n", "memory.oom.group": "1\n"} {
			path = filepath.Join(root, path)
			if os.MkdirAll(filepath.Dir(path), 0o755) != nil || os.WriteFile(path, []byte(text), 0o644) != nil {
				t.Fatal("cannot write ", path)
			}
		}
		if s := findShared(root, root); s.Kills() != c.kills || s.DiesWhole() != c.diesWhole {
			t.Errorf("%s: %+v has %d kills", name, s, s.Kills())
		}
	}
}
