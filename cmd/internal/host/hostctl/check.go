package hostctl

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/muster-hpc/muster/ops/host/hostlayout"
)

// maxSocketPath is the longest path that the address of a Unix socket holds.
const maxSocketPath = 107

// Check finds what would keep the daemons from starting: permissions, programs, options and ports. It changes nothing.
func (h *Host) Check(ctx context.Context, s Settings, daemons ...Daemon) error {
	if err := h.checkPermissions(); err != nil {
		return err
	}
	var ports []port
	for _, d := range daemons {
		config, err := h.PlanConfig(ctx, d, s)
		if err != nil {
			return err
		}
		if err := checkDataDir(d, config.Dir); err != nil {
			return err
		}
		if cause, remedy := FindNoExec(config); d == Agent && cause != "" {
			return fmt.Errorf("%s: %s", cause, remedy)
		}
		status, err := h.Status(ctx, d)
		if err != nil {
			return err
		}
		if !status.Running {
			ports = append(ports, listPorts(d, config)...)
		}
	}
	return checkPorts(ports)
}

func (h *Host) checkPermissions() error {
	dirs := h.sharedDirs()
	if !h.UsesSystemd() {
		dirs = append(dirs, h.Layout.LogDir())
	}
	for _, dir := range dirs {
		if err := checkWritable(dir); err != nil {
			return err
		}
	}
	return nil
}

// checkWritable checks dir, or the parent in which it would be created.
func checkWritable(dir string) error {
	err := unix.Access(dir, unix.W_OK|unix.X_OK)
	if errors.Is(err, fs.ErrNotExist) {
		return checkWritable(filepath.Dir(dir))
	}
	if errors.Is(err, unix.EROFS) {
		return fmt.Errorf("cannot write to %s: %w; see `dmesg` for disk errors, and mount it writable", dir, err)
	}
	if err != nil {
		return fmt.Errorf("cannot write to %s: %w; run this command as root, or set %s to a directory of your own", dir, err, hostlayout.RootVariable)
	}
	return nil
}

func checkDataDir(d Daemon, dir string) error {
	if !filepath.IsAbs(dir) {
		return fmt.Errorf("the %s's dir %q is relative: give an absolute path", d, dir)
	}
	if socket := filepath.Join(dir, "agent.sock"); d == Agent && len(socket) > maxSocketPath {
		return fmt.Errorf("the path of the agent's socket, %s, has %d bytes and the limit is %d: choose a shorter %s",
			socket, len(socket), maxSocketPath, hostlayout.RootVariable)
	}
	return checkWritable(dir)
}

// StatNearest describes the file system of dir, or of the parent in which it would be created.
func StatNearest(dir string) (stat unix.Statfs_t, err error) {
	err = unix.Statfs(dir, &stat)
	if hidden := errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission); hidden && dir != filepath.Dir(dir) {
		return StatNearest(filepath.Dir(dir))
	}
	return stat, err
}

// FindNoExec says why a node could execute nothing from its agent's directory, and what to do; both are empty if it can.
func FindNoExec(agent Config) (cause, remedy string) {
	if stat, err := StatNearest(agent.Dir); err != nil || agent.Login || stat.Flags&unix.ST_NOEXEC == 0 {
		return "", ""
	}
	return agent.Dir + " is mounted noexec, but batch scripts and the lease keeper run from there",
		fmt.Sprintf("run `mkdir -p -m 755 %s %s && mount --bind %[2]s %[2]s && mount -o remount,bind,exec %[2]s`, and add that mount to /etc/fstab",
			filepath.Dir(agent.Dir), agent.Dir)
}

// FindClosedDir returns a directory above the agent's socket that other users cannot enter; empty if there is none.
func FindClosedDir(agent Config) string {
	for _, path := range []string{agent.SocketFile(), agent.Socket} {
		for dir := filepath.Dir(path); dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
			if info, err := os.Stat(dir); err == nil && info.Mode()&0o001 == 0 {
				return dir
			}
		}
	}
	return ""
}

// port is an address that a daemon listens on, and the flag of `muster init` that changes it.
type port struct{ address, flag string }

func listPorts(d Daemon, config Config) []port {
	if d == Controller {
		return []port{{config.Listen, "--api-port"}, {config.Raft, "--raft-port"}}
	}
	if config.Login {
		return nil
	}
	ports := []port{{config.Listen, "--agent-port"}}
	// The lease keeper of a node that has run may be listening, and shares its port with the next agent.
	if _, err := os.Stat(filepath.Join(config.Dir, "keeper")); err != nil {
		host, _, _ := net.SplitHostPort(config.Listen) // the daemon has checked it
		ports = append(ports, port{joinPort(host, config.KeeperPort), "--keeper-port"})
	}
	return ports
}

// checkPorts holds all ports at once, which also finds one that is given twice.
func checkPorts(ports []port) error {
	for _, p := range ports {
		listener, err := net.Listen("tcp", p.address)
		switch {
		case errors.Is(err, syscall.EADDRINUSE):
			return fmt.Errorf("%s is in use: stop the program that listens there (`ss -ltnp` names it), or choose another %s", p.address, p.flag)
		case errors.Is(err, syscall.EADDRNOTAVAIL):
			return fmt.Errorf("cannot listen on %s: this host does not have that address; correct --bind-address", p.address)
		case err != nil:
			return fmt.Errorf("%w; choose another %s", err, p.flag)
		}
		defer listener.Close()
	}
	return nil
}
