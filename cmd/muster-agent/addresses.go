package main

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/muster-hpc/muster/cmd/internal/daemon/hostaddress"
	"github.com/muster-hpc/muster/node"
	"github.com/muster-hpc/muster/ops/host/fspath"
)

// checkAddresses is part of check.
func (d *declared) checkAddresses(prefix string) error {
	if d.Listen == "" && !d.Login {
		return fmt.Errorf("%slisten is required", prefix)
	}
	for _, option := range []struct {
		name      string
		addresses []string
	}{{"listen", []string{d.Listen}}, {"advertise", []string{d.Advertise}}, {"controllers", d.Controllers}} {
		for _, address := range option.addresses {
			if address != "" && !hostaddress.IsHostPort(address) {
				return fmt.Errorf("%s%s %q is not HOST:PORT", prefix, option.name, address)
			}
		}
	}
	return nil
}

// findReachableAddress returns the address at which other hosts reach the agent's listener.
func (d *declared) findReachableAddress(ctx context.Context, dir string) (string, error) {
	if d.Advertise != "" {
		return d.Advertise, nil
	}
	cluster, err := node.ReadCluster(dir)
	if err != nil {
		return "", err
	}
	return hostaddress.Advertised(ctx, d.Listen, slices.Concat(cluster.GetControllers(), d.Controllers))
}

// linkSocket makes --socket a link to the socket in dir. The socket itself never moves, because running jobs and the lease
// keeper know it by that path.
func (d *declared) linkSocket(dir string) error {
	if d.Socket == "" {
		return nil
	}
	link, err := filepath.Abs(d.Socket)
	if err != nil {
		return err
	}
	target := node.SocketIn(dir)
	if current, _ := os.Readlink(link); current == target || link == target {
		return nil
	}
	if err := checkSocketPath(link); err != nil {
		return err
	}
	err = fspath.MakeDirs(filepath.Dir(link), 0o755)
	if err == nil {
		_ = os.Remove(link) // Symlink reports a link that stayed
		err = os.Symlink(target, link)
	}
	if err != nil {
		return fmt.Errorf("--socket: %w", err)
	}
	return nil
}

// checkSocketPath refuses a --socket that would replace a file.
func checkSocketPath(path string) error {
	if info, err := os.Lstat(path); err == nil && info.Mode()&(fs.ModeSymlink|fs.ModeSocket) == 0 {
		return fmt.Errorf("--socket: %s exists and is neither a socket nor a link: remove it, or choose another path", path)
	}
	return nil
}
