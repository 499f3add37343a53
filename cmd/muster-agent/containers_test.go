package main

import (
	"cmp"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestAnAgentWithoutRootPrefersARuntimeThatProvidesGPUs(t *testing.T) {
	for _, c := range []struct {
		installed, named, want string
		isRoot, hasCDI         bool
	}{
		{installed: "crun enroot apptainer", isRoot: true, want: "crun"},
		{installed: "crun enroot apptainer", hasCDI: true, want: "enroot"},
		{installed: "crun enroot", named: "crun", want: "crun"},
		{installed: "crun apptainer", want: "apptainer"},
		{installed: "crun apptainer", hasCDI: true, want: "crun"},
		{installed: "singularity", hasCDI: true, want: "singularity"},
		{installed: "crun", want: "crun"},
		{installed: "crun", named: "enroot"},
		{},
	} {
		options := containerOptions{runtime: c.named}
		options.setup.CDIDirs = []string{t.TempDir()}
		if c.hasCDI {
			if err := os.WriteFile(filepath.Join(options.setup.CDIDirs[0], "gpu.yaml"), nil, 0o644); err != nil {
				t.Fatal(err)
			}
		}
		got, err := options.chooseRuntime(c.isRoot, func(name string) (string, error) {
			if name = cmp.Or(name, "crun"); strings.Contains(c.installed, name) {
				return name, nil
			}
			return "", errors.New("not installed")
		})
		if got != c.want || (err == nil) != (c.want != "") {
			t.Errorf("%+v: chose %q: %v", c, got, err)
		}
	}
}
