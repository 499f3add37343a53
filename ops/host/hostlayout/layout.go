package hostlayout

import (
	"os"
	"path/filepath"
)

// RootVariable names the environment variable that puts all of a host's files under a directory. That allows an
// installation without root, and several hosts on one machine.
const RootVariable = "MUSTER_ROOT"

// ConsoleListenVariable is the default of a controller's --console-listen. Unlike the flag, older controllers ignore it.
const ConsoleListenVariable = "MUSTER_CONSOLE_LISTEN"

// Default TCP ports.
const (
	// APIPort is where a controller serves users, agents and other controllers.
	APIPort = 7800
	// RaftPort is where controllers replicate the state.
	RaftPort = 7801
	// AgentPort is where an agent serves users and other agents.
	AgentPort = 7802
	// KeeperPort is where a node's lease keeper answers while its agent is down.
	KeeperPort = 7803
	// ConsolePort is where a controller serves the web console.
	ConsolePort = 7843
)

// The systemd units of the daemons.
const (
	ControllerUnit = "muster-controller.service"
	AgentUnit      = "muster-agent.service"
)

// Layout gives the paths of one host. The zero value is a system-wide installation.
type Layout struct {
	// Root is the absolute directory that stands for "/"; empty for "/" itself.
	Root string
}

// FromEnvironment returns the layout that RootVariable selects.
func FromEnvironment() Layout {
	root := os.Getenv(RootVariable)
	if root == "" {
		return Layout{}
	}
	if absolute, err := filepath.Abs(root); err == nil {
		root = absolute
	}
	return Layout{Root: root}
}

// SystemWide reports whether the files are in the system's own directories. Only then do the systemd units apply.
func (l Layout) SystemWide() bool { return l.Root == "" || l.Root == "/" }

// ConfigDir holds the daemons' configuration files.
func (l Layout) ConfigDir() string { return l.path("etc/muster") }

// ControllerConfig is the controller's configuration file. It exists only on controllers.
func (l Layout) ControllerConfig() string { return l.path("etc/muster/controller.yaml") }

// AgentConfig is the agent's configuration file.
func (l Layout) AgentConfig() string { return l.path("etc/muster/agent.yaml") }

// ControllerDir is the controller's data directory, with its certificates in tls/.
func (l Layout) ControllerDir() string { return l.path("var/lib/muster/controller") }

// AgentDir is the agent's data directory, with its certificates in tls/.
func (l Layout) AgentDir() string { return l.path("var/lib/muster/agent") }

// BackupDir is where a controller keeps scheduled backups unless another destination is set.
func (l Layout) BackupDir() string { return l.path("var/lib/muster/backups") }

// RunDir holds the agent's socket and, without systemd, the daemons' pid files.
func (l Layout) RunDir() string { return l.path("run/muster") }

// AgentSocket is the Unix socket at which commands find the agent.
func (l Layout) AgentSocket() string { return l.path("run/muster/agent.sock") }

// LogDir holds the logs of daemons that run without systemd.
func (l Layout) LogDir() string { return l.path("var/log/muster") }

func (l Layout) path(relative string) string { return filepath.Join("/", l.Root, relative) }
