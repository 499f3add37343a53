package hostctl

import (
	"net"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/daemon/daemonconfig"
	"github.com/muster-hpc/muster/cmd/internal/daemon/hostaddress"
)

// Config has the options of a configuration file that other commands need. An option that is not set is empty.
type Config struct {
	Dir, Name         string
	Listen, Advertise string
	MetricsListen     string
	// Raft and RaftAdvertise are a controller's.
	Raft, RaftAdvertise string
	// Controllers is an agent's `controllers` or a controller's `join`.
	Controllers []string
	// Login, Socket, KeeperPort and ImageCache are an agent's.
	Login      bool
	ImageCache string
	Socket     string
	KeeperPort uint16
}

// TLSDir returns the directory with the daemon's certificates.
func (c Config) TLSDir() string { return filepath.Join(c.Dir, "tls") }

// SocketFile returns the path of an agent's socket, to which Socket is a link.
func (c Config) SocketFile() string { return filepath.Join(c.Dir, "agent.sock") }

// LocalAddress returns the HOST:PORT at which this host itself reaches the daemon, whatever the host's address is.
func (c Config) LocalAddress() string {
	if host, port, err := net.SplitHostPort(c.Listen); err == nil && hostaddress.IsWildcard(host) {
		return net.JoinHostPort("127.0.0.1", port)
	}
	return c.Listen
}

// ReadConfig reads a daemon's configuration file. The error matches fs.ErrNotExist if there is none.
func (h *Host) ReadConfig(d Daemon) (Config, error) {
	entries, err := daemonconfig.ReadFile(h.ConfigPath(d))
	return configOf(entries), err
}

// configOf ignores invalid values, which the daemon reports.
func configOf(entries []daemonconfig.Entry) Config {
	values := map[string]string{}
	for _, entry := range entries {
		values[entry.Name] = strings.Join(entry.Values, ",")
	}
	var controllers daemonconfig.CommaList
	_ = controllers.Set(values["controllers"] + "," + values["join"])
	keeperPort, _ := strconv.ParseUint(values["keeper-port"], 10, 16)
	return Config{
		Dir:           values["dir"],
		Name:          values["name"],
		Listen:        values["listen"],
		Advertise:     values["advertise"],
		MetricsListen: values["metrics-listen"],
		ImageCache:    values["image-cache"],
		Raft:          values["raft"],
		RaftAdvertise: values["raft-advertise"],
		Controllers:   slices.Clip(controllers),
		Login:         daemonconfig.IsTrue(values["login"]),
		Socket:        values["socket"],
		KeeperPort:    uint16(keeperPort),
	}
}
