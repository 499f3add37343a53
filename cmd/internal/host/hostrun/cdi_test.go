package hostrun

import (
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/cmd/internal/host/hostctl"
	"github.com/muster-hpc/muster/ops/host/hostlayout"
)

const fakeToolkit = `#!/bin/sh
umask 077
[ "$1 $2" = "cdi generate" ] && echo "kind: nvidia.com/gpu" > "${3#--output=}"
`

func TestAPodWithGPUContainersHasASpecificationOrDoesNotStart(t *testing.T) {
	if slices.ContainsFunc(usualCDIDirs, hasNVIDIASpec) {
		t.Skip("this machine has a specification of its own")
	}
	bin := t.TempDir()
	t.Setenv("PATH", bin)
	r := &runner{host: &hostctl.Host{Layout: hostlayout.Layout{Root: t.TempDir()}}}
	if err := r.describeDriver(t.Context()); err != nil || r.hasAgentOption("cdi-dirs") {
		t.Errorf("a pod without GPU containers: %v, %q", err, r.settings.AgentOptions)
	}
	t.Setenv(generateCDIVariable, "1")
	if err := r.describeDriver(t.Context()); err == nil || !strings.Contains(err.Error(), "nvidia-container-toolkit-base") {
		t.Errorf("without the toolkit: %v", err)
	}
	own := &runner{settings: hostctl.Settings{AgentOptions: []string{"cdi-dirs=/site"}}}
	if err := own.describeDriver(t.Context()); err != nil {
		t.Errorf("with the site's specification: %v", err)
	}

	if err := os.WriteFile(bin+"/nvidia-ctk", []byte(fakeToolkit), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := r.describeDriver(t.Context()); err != nil {
		t.Fatal(err)
	}
	dir := r.host.Layout.RunDir() + "/cdi"
	if info, err := os.Stat(dir + "/nvidia.yaml"); err != nil || info.Mode().Perm() != 0o644 {
		t.Errorf("users cannot read the specification: %v, %v", info, err)
	}
	if want := "cdi-dirs=/etc/cdi,/var/run/cdi," + dir; !slices.Contains(r.settings.AgentOptions, want) {
		t.Errorf("the agent's options are %q, want %s", r.settings.AgentOptions, want)
	}
}
