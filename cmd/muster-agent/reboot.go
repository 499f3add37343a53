package main

import (
	"os"
	"os/exec"
	"slices"
	"strings"

	"github.com/muster-hpc/muster/node"
	"github.com/muster-hpc/muster/ops/host/hostlayout"
)

// noRebootProgram as --reboot-program turns reboots off.
const noRebootProgram = "none"

// machine is what decides whether an agent may reboot the machine that it runs on.
type machine struct {
	layout hostlayout.Layout
	uid    int
	// cgroups is the content of /proc/self/cgroup.
	cgroups string
}

func thisMachine() machine {
	cgroups, _ := os.ReadFile("/proc/self/cgroup") // Unreadable means not in the unit.
	return machine{layout: hostlayout.FromEnvironment(), uid: os.Geteuid(), cgroups: string(cgroups)}
}

// rebootProgram returns the node's reboot program; nil if it has none. Only the installed systemd service of a node with detected
// hardware has a default: every other agent may be one of many on a machine, or a test.
func (d *declared) rebootProgram(dir string, m machine) []string {
	if slices.Equal(d.RebootProgram, []string{noRebootProgram}) {
		return nil
	}
	if len(d.RebootProgram) > 0 {
		return d.RebootProgram
	}
	isDeclared := d.CPUs > 0 || d.Memory != "" || d.GPUs > 0 || d.BootID != ""
	isInstalled := m.layout.SystemWide() && dir == m.layout.AgentDir() && m.uid == 0
	isService := strings.Contains(m.cgroups, "/"+hostlayout.AgentUnit+"\n") || strings.Contains(m.cgroups, "/"+hostlayout.AgentUnit+"/")
	if isDeclared || !isInstalled || !isService {
		return nil
	}
	return []string{"systemctl", "reboot"}
}

// prepareReboot gives the agent its reboot program, and says in the node's spec whether there is one.
func (d *declared) prepareReboot(cfg *node.Config) {
	cfg.RebootProgram = d.rebootProgram(cfg.Dir, thisMachine())
	cfg.Spec.CanReboot = new(len(cfg.RebootProgram) > 0)
	if len(cfg.RebootProgram) == 0 {
		return
	}
	// The program may be on a file system that is mounted later, so this does not stop the agent.
	if _, err := exec.LookPath(cfg.RebootProgram[0]); err != nil {
		cfg.Log.Warn("the reboot program cannot be run; correct reboot-program", "node", d.Name, "err", err)
	}
}
