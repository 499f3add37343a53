package testbed

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/muster-hpc/muster/e2e/controllers/chaos/sandbox"
	"github.com/muster-hpc/muster/e2e/deployment/hosts"
)

// commandTimeout ends a command that hangs. `muster certs renew` waits for two minutes.
const commandTimeout = 3 * time.Minute

// ErrOff is returned for a host that has no power. The power fence may switch a node off at any time.
var ErrOff = errors.New("the host is off")

// Host is one machine. Its methods are safe for concurrent use.
type Host struct {
	Name    string
	Address string

	bed    *Testbed
	host   *hosts.Host
	cgroup sandbox.Cgroup
	// disk is nil on the login host.
	disk    *disk
	daemons []Unit

	mu   sync.Mutex
	isOn bool
	// byHand is nil on a host that `muster init` or `muster join` sets up.
	byHand *manualInstallation
	// holds counts the faults that keep a unit down.
	holds map[Unit]int
	// dropRules are the iptables matches of the packets that the host drops. They outlast a reboot.
	dropRules []string
}

func (h *Host) stateDir() string { return filepath.Dir(h.host.Layout.AgentDir()) }

// Run runs a line of bash as root, and returns its standard output.
func (h *Host) Run(ctx context.Context, line string) (string, error) {
	h.mu.Lock()
	wait := h.startCommand(ctx, line)
	h.mu.Unlock()
	return wait()
}

// startCommand needs h.mu. The function that it returns does not.
func (h *Host) startCommand(ctx context.Context, line string) (wait func() (string, error)) {
	if !h.isOn {
		return func() (string, error) { return "", ErrOff }
	}
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	command := h.host.Command(ctx, "", line)
	command.Args = h.cgroup.Wrap(command.Args)
	command.Path = command.Args[0]
	var stdout, stderr bytes.Buffer
	command.Stdout, command.Stderr = &stdout, &stderr
	err := command.Start()
	return func() (string, error) {
		defer cancel()
		if err == nil {
			err = command.Wait()
		}
		if err != nil && !errors.Is(err, exec.ErrWaitDelay) {
			return stdout.String(), fmt.Errorf("%s# %s: %w: %s", h.Name, line, err, strings.TrimSpace(stderr.String()))
		}
		return strings.TrimSpace(stdout.String()), nil
	}
}

// configure runs a line in the host's namespaces but outside its cgroup, so also while the host is frozen. It needs h.mu.
func (h *Host) configure(line string) error {
	ctx, cancel := context.WithTimeout(context.Background(), commandTimeout)
	defer cancel()
	if output, err := h.host.Command(ctx, "", line).CombinedOutput(); err != nil {
		return fmt.Errorf("%s# %s: %w: %s", h.Name, line, err, output)
	}
	return nil
}

// newBootID gives the host a boot id of its own, as a reboot does.
const newBootID = `cat /proc/sys/kernel/random/uuid > /run/boot_id && mount --bind /run/boot_id /proc/sys/kernel/random/boot_id`

// boot needs h.mu. It starts no daemon.
func (h *Host) boot() error {
	h.bed.bootNamespaces(h.host)
	h.isOn = true
	line := newBootID
	if h.disk != nil {
		line += fmt.Sprintf(" && mkdir -p '%s' && mount -t ext4 %s '%[1]s'", h.stateDir(), h.disk.device.Name())
	}
	return errors.Join(h.configure(line), h.loadDropRules())
}

// PowerOff kills all of the host's processes at once. What they have written reaches the disk.
func (h *Host) PowerOff() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.powerOff()
}

func (h *Host) powerOff() error {
	if !h.isOn {
		return nil
	}
	h.isOn = false
	err := h.cgroup.Kill()
	h.host.Kill()
	err = errors.Join(err, h.cgroup.Thaw())
	if h.disk == nil {
		return err
	}
	return errors.Join(err, h.disk.awaitUnmounted())
}

// Freeze stops all of the host's processes, until Thaw or PowerOff.
func (h *Host) Freeze() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !h.isOn {
		return ErrOff
	}
	return h.cgroup.Freeze()
}

// Thaw undoes Freeze.
func (h *Host) Thaw() error { return h.cgroup.Thaw() }
