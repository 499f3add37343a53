package hostsetup

import (
	"context"
	"fmt"
	"io"
	"net"
	"slices"
	"syscall"

	"github.com/muster-hpc/muster/cmd/internal/daemon/hostaddress"
	"github.com/muster-hpc/muster/cmd/internal/host/hostctl"
)

// setup is one run of Init or Join.
type setup struct {
	host     *hostctl.Host
	settings hostctl.Settings
	progress io.Writer
	// controller and agent are the configurations that the daemons have or will get.
	controller, agent hostctl.Config
	// advertisedHost is the controller's address without the port; empty if unknown.
	advertisedHost string
}

// begin locks the host and completes the settings. The caller calls end.
func begin(host *hostctl.Host, settings hostctl.Settings, progress io.Writer) (_ *setup, end func(), _ error) {
	if err := adoptName(host, &settings); err != nil {
		return nil, nil, err
	}
	if err := settings.Complete(); err != nil {
		return nil, nil, err
	}
	unlock, err := host.Lock()
	if err != nil {
		return nil, nil, err
	}
	umask := syscall.Umask(0o022) // users must reach the socket; secrets get modes of their own
	end = func() {
		syscall.Umask(umask)
		unlock()
	}
	return &setup{host: host, settings: settings, progress: progress}, end, nil
}

// adoptName takes the name from the configuration files, where there is one.
func adoptName(host *hostctl.Host, settings *hostctl.Settings) error {
	for _, d := range host.Configured() {
		config, err := host.ReadConfig(d)
		switch {
		case err != nil:
			return err
		case config.Name == "":
		case settings.Name == "":
			settings.Name = config.Name
		case settings.Name != config.Name:
			return fmt.Errorf("this host is named %s in %s, not %s: omit --name", config.Name, host.ConfigPath(d), settings.Name)
		}
	}
	return nil
}

// plan works out the daemons' configurations. It changes nothing.
func (s *setup) plan(ctx context.Context, daemons ...hostctl.Daemon) error {
	for _, d := range daemons {
		config, err := s.host.PlanConfig(ctx, d, s.settings)
		if err != nil {
			return err
		}
		if d == hostctl.Controller {
			s.controller, s.advertisedHost = config, findAdvertisedHost(ctx, config)
		} else {
			s.agent = config
		}
	}
	return nil
}

func (s *setup) writeConfigs(ctx context.Context, daemons ...hostctl.Daemon) error {
	for _, d := range daemons {
		if s.host.HasCompleteConfig(ctx, d) {
			s.say("Keeping %s; edit it to change the %s's options.", s.host.ConfigPath(d), d)
			continue
		}
		if err := s.host.WriteConfig(ctx, d, s.settings); err != nil {
			return err
		}
		s.say("Wrote %s.", s.host.ConfigPath(d))
	}
	return nil
}

// certificateHosts are the addresses that programs other than Muster may check in a controller's certificate.
func (s *setup) certificateHosts() []string {
	hosts := slices.Compact([]string{s.settings.Address, s.advertisedHost})
	return slices.DeleteFunc(hosts, func(host string) bool { return host == "" })
}

// findAdvertisedHost returns the address that a controller will give to API clients. It is empty if that cannot be told yet, in which
// case the controller reports the cause when it starts.
func findAdvertisedHost(ctx context.Context, controller hostctl.Config) string {
	address := controller.Advertise
	if address == "" {
		address, _ = hostaddress.Advertised(ctx, controller.Listen, controller.Controllers)
	}
	host, _, _ := net.SplitHostPort(address)
	return host
}

// warnOfHostLimits names what the operator must still see to.
func (s *setup) warnOfHostLimits() {
	if !s.host.UsesSystemd() {
		s.say("The daemons run without systemd: after a reboot, run `muster host start`.")
	}
	if dir := hostctl.FindClosedDir(s.agent); dir != "" && syscall.Geteuid() == 0 {
		s.say("Warning: other users cannot use Muster here, because they cannot enter %s; run `chmod o+x %s`.", dir, dir)
	}
}

func (s *setup) say(format string, args ...any) { fmt.Fprintf(s.progress, format+"\n", args...) }
