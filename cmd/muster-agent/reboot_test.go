package main

import (
	"strings"
	"testing"

	"github.com/muster-hpc/muster/ops/host/hostlayout"
)

// This test only asks which program would run. It runs none.
func TestOnlyTheInstalledServiceRebootsItsMachineByDefault(t *testing.T) {
	systemDir := hostlayout.Layout{}.AgentDir()
	service := machine{cgroups: "0::/system.slice/muster-agent.service\n"}
	rooted := service
	rooted.layout.Root = "/srv/test"
	user := service
	user.uid = 1000
	for name, test := range map[string]struct {
		node    declared
		dir     string
		machine machine
		want    string
	}{
		"the installed service": {declared{}, systemDir, service, "systemctl reboot"},
		"turned off":            {declared{RebootProgram: []string{"none"}}, systemDir, service, ""},
		"the site's program":    {declared{CPUs: 4, RebootProgram: []string{"/opt/cycle", "-f"}}, "/tmp/n1", machine{}, "/opt/cycle -f"},
		"declared CPUs":         {declared{CPUs: 4}, systemDir, service, ""},
		"declared memory":       {declared{Memory: "1G"}, systemDir, service, ""},
		"declared GPUs":         {declared{GPUs: 1}, systemDir, service, ""},
		"a declared boot id":    {declared{BootID: "x"}, systemDir, service, ""},
		"under MUSTER_ROOT":     {declared{}, rooted.layout.AgentDir(), rooted, ""},
		"another directory":     {declared{}, "/tmp/n1", service, ""},
		"not root":              {declared{}, systemDir, user, ""},
		"started from a shell":  {declared{}, systemDir, machine{cgroups: "0::/user.slice/session-1.scope\n"}, ""},
	} {
		if got := strings.Join(test.node.rebootProgram(test.dir, test.machine), " "); got != test.want {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
}
