package hostctl

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"strconv"

	"golang.org/x/sys/unix"
)

// checkRestart finds what would keep a daemon from starting again: its options, its certificates, its directories and its ports.
func (h *Host) checkRestart(ctx context.Context, d Daemon) error {
	if _, err := h.askDaemon(ctx, d, "check", "--config", h.ConfigPath(d)); err != nil {
		return err
	}
	config, err := h.ReadConfig(d)
	if err != nil {
		return err
	}
	for _, dir := range []string{config.Dir, cmp.Or(config.ImageCache, config.Dir)} {
		if err := checkWritable(dir); err != nil {
			return err
		}
	}
	status, err := h.Status(ctx, d)
	if err != nil || !status.Running {
		return err
	}
	if err := checkNewPorts(listOptionPorts(config), status.PID); err != nil {
		return fmt.Errorf("%s: %w", h.ConfigPath(d), err)
	}
	return nil
}

// listOptionPorts returns the ports of a daemon with the options that set them.
func listOptionPorts(config Config) []port {
	ports := []port{{config.MetricsListen, "metrics-listen"}, {config.Raft, "raft"}}
	if config.Login {
		return ports
	}
	host, _, _ := net.SplitHostPort(config.Listen) // the daemon has checked it
	return append(ports, port{config.Listen, "listen"}, port{joinPort(host, config.KeeperPort), "keeper-port"})
}

// checkNewPorts refuses an address that this host does not have, and a port that another process than the daemon uses.
func checkNewPorts(ports []port, daemonPID int) error {
	for _, p := range ports {
		if p.address == "" {
			continue
		}
		listener, err := net.Listen("tcp", p.address)
		if err == nil {
			defer listener.Close()
		} else if !errors.Is(err, unix.EADDRINUSE) || !mayHoldPort(daemonPID, p.address) {
			return fmt.Errorf("%w; correct the option %s", err, p.flag)
		}
	}
	return nil
}

// mayHoldPort reports whether a process has a socket with the port of an address, or whether that cannot be told. /proc/net/tcp would
// not show the lease keeper's port, which the agent binds without listening.
func mayHoldPort(pid int, address string) bool {
	_, service, _ := net.SplitHostPort(address) // Listen has accepted both
	number, _ := net.LookupPort("tcp", service)
	files, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", pid))
	if err != nil {
		return true
	}
	process, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		return true
	}
	defer unix.Close(process)
	for _, file := range files {
		theirs, _ := strconv.Atoi(file.Name())
		fd, err := unix.PidfdGetfd(process, theirs, 0)
		if errors.Is(err, unix.EBADF) {
			continue // closed meanwhile
		}
		if err != nil {
			return true
		}
		bound, _ := unix.Getsockname(fd) // nil for other files than sockets
		_ = unix.Close(fd)
		if v4, ok := bound.(*unix.SockaddrInet4); ok && v4.Port == number {
			return true
		}
		if v6, ok := bound.(*unix.SockaddrInet6); ok && v6.Port == number {
			return true
		}
	}
	return false
}
