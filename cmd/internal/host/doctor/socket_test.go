package doctor

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/cmd/internal/host/hostctl"
)

func TestASocketThatNoUserCanReachIsAFailure(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}
	top, err := os.MkdirTemp("/tmp", "doctor") // The parent of t.TempDir() is closed.
	must(t, err)
	defer os.RemoveAll(top)
	shell := func(line string) {
		t.Helper()
		must(t, exec.Command("sh", "-c", "cd "+top+" && "+line).Run())
	}
	agent := hostctl.Config{Dir: top + "/agent", Socket: top + "/run/agent.sock"}
	examine := func(c *check) string {
		checkSocketAccess(c, agent)
		return "open"
	}
	shell("mkdir agent run && touch agent/agent.sock && chmod 755 . agent run && chmod 666 agent/agent.sock")
	for damage, want := range map[string]string{
		"chmod 750 run":                       "failure only root",
		"chmod 700 agent":                     "failure only root",
		"chmod 644 agent/agent.sock":          "failure only root",
		"chgrp 1000 run && chmod 750 run":     "warning other users",
		"chown 1000 agent && chmod 700 agent": "warning other users",
	} {
		shell("chown -R 0:0 . && " + damage)
		expect(t, examine, want)
		var r Report
		r.run("remedy", examine)
		shell(strings.Split(r[0].Remedy, "`")[1])
		expect(t, examine, "ok open")
	}
}
