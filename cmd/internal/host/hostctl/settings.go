package hostctl

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"os"
	"strconv"
	"strings"

	"github.com/spf13/pflag"

	"github.com/muster-hpc/muster/cmd/internal/daemon/hostaddress"
	"github.com/muster-hpc/muster/ops/host/hostlayout"
	"github.com/muster-hpc/muster/proto/lazyregexp"
)

// Settings are what goes into a host's configuration files when they are first written.
type Settings struct {
	// Name of the host in the cluster.
	Name string
	// Address at which other hosts reach this one; empty makes the daemons detect it at each start.
	Address string
	// BindAddress is the only address that the daemons listen on; empty for all interfaces.
	BindAddress string

	APIPort, RaftPort, AgentPort, KeeperPort uint16

	// Controllers are the API addresses of the controllers on other hosts.
	Controllers []string
	// Login makes the agent that of a login host.
	Login bool
	// ControllerOptions and AgentOptions are further options of the daemons, each NAME=VALUE.
	ControllerOptions, AgentOptions []string
}

// AddFlags defines the flags that every command that sets up a host has.
func (s *Settings) AddFlags(flags *pflag.FlagSet) {
	flags.StringVar(&s.Name, "name", "", "`name` of this host in the cluster (default: the short host name)")
	flags.StringVar(&s.Address, "address", "", "IP `address` or DNS name at which other hosts reach this one (default: detected at each start)")
	flags.StringVar(&s.BindAddress, "bind-address", "", "listen only on this IP `address` (default: all interfaces, or a loopback --address)")
	flags.Uint16Var(&s.APIPort, "api-port", hostlayout.APIPort, "TCP `port` of the controller's API")
	flags.Uint16Var(&s.RaftPort, "raft-port", hostlayout.RaftPort, "TCP `port` for Raft traffic between controllers")
	flags.Uint16Var(&s.AgentPort, "agent-port", hostlayout.AgentPort, "TCP `port` of the agent")
	flags.Uint16Var(&s.KeeperPort, "keeper-port", hostlayout.KeeperPort, "TCP `port` of the lease keeper")
	flags.StringArrayVar(&s.ControllerOptions, "controller-option", nil, "`NAME=VALUE` to write to controller.yaml; may be repeated")
	flags.StringArrayVar(&s.AgentOptions, "agent-option", nil, "`NAME=VALUE` to write to agent.yaml, such as features=ib; may be repeated")
}

var (
	hostName = lazyregexp.New(`^[A-Za-z0-9][A-Za-z0-9_.-]{0,62}$`)
	dnsName  = lazyregexp.New(`^[A-Za-z0-9_.-]{1,253}$`)
)

// Complete fills in the defaults and checks the values.
func (s *Settings) Complete() error {
	if s.Name == "" {
		name, err := os.Hostname()
		if err != nil {
			return fmt.Errorf("read the host name: %w; give --name", err)
		}
		s.Name, _, _ = strings.Cut(name, ".")
	}
	if !hostName.MatchString(s.Name) {
		return fmt.Errorf("invalid host name %q: give --name with up to 63 letters, digits, '_', '-' and '.'", s.Name)
	}
	s.APIPort = cmp.Or(s.APIPort, hostlayout.APIPort)
	s.RaftPort = cmp.Or(s.RaftPort, hostlayout.RaftPort)
	s.AgentPort = cmp.Or(s.AgentPort, hostlayout.AgentPort)
	s.KeeperPort = cmp.Or(s.KeeperPort, hostlayout.KeeperPort)
	return s.completeAddresses()
}

func (s *Settings) completeAddresses() error {
	s.Address, s.BindAddress = strings.Trim(s.Address, "[]"), strings.Trim(s.BindAddress, "[]")
	if s.BindAddress != "" && net.ParseIP(s.BindAddress) == nil {
		return fmt.Errorf("--bind-address %q is not an IP address", s.BindAddress)
	}
	switch {
	case s.Address == "":
	case hostaddress.IsWildcard(s.Address):
		return errors.New("--address must be one that other hosts can reach; omit it to have it detected")
	case net.ParseIP(s.Address) == nil && !dnsName.MatchString(s.Address):
		return fmt.Errorf("--address %q is neither an IP address nor a DNS name; ports have flags of their own, such as --api-port", s.Address)
	case hostaddress.IsLoopback(s.Address):
		s.BindAddress = cmp.Or(s.BindAddress, s.Address)
	}
	if s.BindAddress == "localhost" {
		s.BindAddress = "127.0.0.1"
	}
	return nil
}

func (s *Settings) listenAt(port uint16) string {
	return joinPort(cmp.Or(s.BindAddress, "0.0.0.0"), port)
}

// advertiseAt is empty if the daemon finds the address itself.
func (s *Settings) advertiseAt(port uint16) string {
	if s.Address == "" || s.Address == s.BindAddress {
		return ""
	}
	return joinPort(s.Address, port)
}

func joinPort(host string, port uint16) string {
	return net.JoinHostPort(host, strconv.Itoa(int(port)))
}
