package testbed

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"testing"

	"github.com/muster-hpc/muster/e2e/controllers/chaos/history"
	"github.com/muster-hpc/muster/e2e/controllers/chaos/sandbox"
	"github.com/muster-hpc/muster/e2e/deployment/hosts"
	"github.com/muster-hpc/muster/e2e/harness/fatal"
)

// Admin is the trusted login host of the workload and the operator. Only network faults reach it.
const Admin = "admin"

// The names of the other hosts, unless Config has a Site.
var (
	Controllers = []string{"c1", "c2", "c3"}
	Nodes       = []string{"n1", "n2", "n3"}
)

// Config says which programs a testbed runs.
type Config struct {
	// Bin has the programs under test; empty for those of `make build`.
	Bin string
	// ReleaseBin has the programs of the previous release. If it is set, they found the cluster, at their feature level.
	ReleaseBin string
	// Site replaces the small cluster of the chaos runs. It cannot be combined with ReleaseBin.
	Site *Site
}

// Site is a cluster of another size and configuration.
type Site struct {
	Controllers, Nodes []string
	// ClusterFile is the JSON for `muster init`, and NodeOptions are the nodes' flags of `muster join`.
	ClusterFile, NodeOptions string
}

// Testbed is a running cluster. Its methods are safe for concurrent use.
type Testbed struct {
	// Dir has the logs and the disk images, and is kept if the test fails.
	Dir string
	// Shared is a directory that all hosts see. No fault reaches it.
	Shared string
	// Bin has the programs under test, at a path that all hosts see. Commands always come from there.
	Bin string
	// RecoveryKey opens the cluster's backups.
	RecoveryKey string

	t     testing.TB
	log   io.Writer
	site  Site
	hosts map[string]*Host
	// previous and current are set only if the previous release founded the cluster.
	previous, current release
	// bootMu serializes boots, which share the site's bridge.
	bootMu sync.Mutex

	journalMu sync.Mutex
	journal   []history.Fault
}

// Start installs a cluster, which runs until the test ends. The cgroup is that of the sandbox.
func Start(t testing.TB, cgroup sandbox.Cgroup, config Config) *Testbed {
	t.Helper()
	for _, program := range []string{"ip", "nsenter", "setpriv", "unshare", "iptables-restore", "mkfs.ext4"} {
		if _, err := exec.LookPath(program); err != nil {
			t.Fatalf("%v: install the packages iproute2, util-linux, iptables and e2fsprogs", err)
		}
	}
	site := hosts.InNamespaces(t)
	site.AttachTest()
	logFile, err := os.Create(filepath.Join(site.Dir, "faults.log"))
	fatal.On(t, err)
	t.Cleanup(func() { logFile.Close() })
	if config.Bin != "" {
		site.Bin = filepath.Join(site.Dir, "bin-under-test")
		fatal.On(t, copyPrograms(config.Bin, site.Bin))
	}
	b := &Testbed{Dir: site.Dir, Shared: site.Shared, Bin: site.Bin, t: t, log: io.MultiWriter(os.Stdout, logFile), hosts: map[string]*Host{}}
	b.site = *cmp.Or(config.Site, b.smallSite())
	b.Logf("the hosts' files and logs are in %s", b.Dir)
	for _, name := range slices.Concat(b.site.Controllers, b.site.Nodes, []string{Admin}) {
		fatal.On(t, b.addHost(site.Host(name), cgroup))
	}
	fatal.On(t, b.install(t.Context(), config))
	b.Logf("installed the controllers %v and the nodes %v", b.site.Controllers, b.site.Nodes)

	ctx := t.Context() // ends before the cleanups run
	var services sync.WaitGroup
	t.Cleanup(services.Wait)
	services.Go(func() { b.serveRequests(ctx, b.fenceProgram(), b.fenceNode) })
	if config.ReleaseBin != "" {
		services.Go(func() { b.serveRequests(ctx, b.upgradeProgram(), b.switchRelease) })
	}
	for _, h := range b.hosts {
		for _, unit := range append([]Unit{Power}, h.daemons...) {
			services.Go(func() { h.keepRunning(ctx, unit) })
		}
	}
	return b
}

func (b *Testbed) addHost(host *hosts.Host, parent sandbox.Cgroup) error {
	cgroup, err := parent.CreateChild(host.Name)
	if err != nil {
		return err
	}
	h := &Host{Name: host.Name, Address: host.Address, bed: b, host: host, cgroup: cgroup, daemons: []Unit{Agent}, holds: map[Unit]int{}}
	b.hosts[h.Name] = h
	if slices.Contains(b.site.Controllers, h.Name) {
		h.daemons = append(h.daemons, Controller)
	}
	if h.Name != Admin {
		h.disk, err = attachDisk(filepath.Join(b.Dir, h.Name+".img"))
		if err != nil {
			return err
		}
		if err := h.disk.format(); err != nil {
			return err
		}
	}
	b.t.Cleanup(func() { fatal.On(b.t, h.PowerOff()) })
	return h.boot()
}

func (b *Testbed) bootNamespaces(host *hosts.Host) {
	b.bootMu.Lock()
	defer b.bootMu.Unlock()
	host.Boot()
}

// Host returns a controller, a node or Admin.
func (b *Testbed) Host(name string) *Host { return b.hosts[name] }

// Socket returns the socket of the agent on Admin.
func (b *Testbed) Socket() string {
	return filepath.Join(b.hosts[Admin].host.Layout.AgentDir(), "agent.sock")
}

// CanThrottle reports whether Host.ThrottleDisk works on this machine.
func (b *Testbed) CanThrottle() bool { return b.hosts[Admin].cgroup.CanThrottle() }

func copyPrograms(from, to string) error {
	const script = `mkdir "$1" && cd "$0" && cp -L muster* "$1" && cp -R slurm/. "$1/slurm" && chmod -R a+rX "$1"`
	if output, err := exec.Command("sh", "-c", script, from, to).CombinedOutput(); err != nil {
		return fmt.Errorf("copy the programs of %s: %w: %s", from, err, output)
	}
	return nil
}
