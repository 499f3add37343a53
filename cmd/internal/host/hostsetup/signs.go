package hostsetup

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/host/hostctl"
)

const (
	startOverRemedy    = "To start over, see \"Remove Muster from a host\" in docs/operator/install.md"
	formerMemberRemedy = "If that cluster still runs, add this host again with `muster join`; if it is lost, run `muster backup restore`. " +
		startOverRemedy

	// listenTime is three election timeouts. A leader calls a missing member several times in one.
	listenTime = 1500 * time.Millisecond
	// tlsHandshake is the first byte that a TLS client sends.
	tlsHandshake = 0x16
)

// markerPath is the file in which a controller notes its cluster's id.
func markerPath(controller hostctl.Config) string {
	return filepath.Join(controller.TLSDir(), "cluster.json")
}

// HasJoinedCluster reports whether a controller is or was a member of a cluster, as far as its directory shows.
func HasJoinedCluster(controller hostctl.Config) bool { return exists(markerPath(controller)) }

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

// hasState reports whether a controller has ever written to its directory.
func hasState(controller hostctl.Config) bool {
	entries, _ := os.ReadDir(controller.Dir) // a missing directory has no state
	return slices.ContainsFunc(entries, func(entry os.DirEntry) bool {
		isTemporary := strings.HasPrefix(entry.Name(), ".")
		return !isTemporary && !slices.Contains([]string{"tls", "lost+found", recordFile, bootstrapFile}, entry.Name())
	})
}

// checkHostIsBare refuses a host that has, or had, a part in any cluster.
func (s *setup) checkHostIsBare(ctx context.Context) error {
	isController := hasState(s.controller)
	isOtherMember := exists(filepath.Join(s.agent.TLSDir(), "cert.pem")) && !s.host.IsConfigured(hostctl.Controller)
	if isController || isOtherMember {
		if err := s.host.CheckHasConfigFiles(hostctl.Controller, hostctl.Agent); err != nil {
			return fmt.Errorf("this host already belongs to a cluster; %w: %s. %s", err, hostctl.ConversionRemedy, startOverRemedy)
		}
		return fmt.Errorf("this host already belongs to a cluster; `muster host start` starts its daemons. %s", startOverRemedy)
	}
	signs := []string{
		markerPath(s.controller),
		filepath.Join(s.controller.TLSDir(), "cert.pem"),
		filepath.Join(s.agent.TLSDir(), "cert.pem"),
		filepath.Join(s.agent.Dir, "cluster"),
	}
	for _, d := range s.host.Configured() {
		if s.host.HasCompleteConfig(ctx, d) {
			signs = append(signs, s.host.ConfigPath(d))
		}
	}
	if found := slices.IndexFunc(signs, exists); found >= 0 {
		return fmt.Errorf("this host has belonged to a cluster (%s exists), and `muster init` would found a second one. %s",
			signs[found], formerMemberRemedy)
	}
	return nil
}

// checkNobodyCalls listens at a controller's addresses for a moment. Hosts that call there take this machine, whose disk has
// no trace of it, for a controller of theirs.
func checkNobodyCalls(ctx context.Context, addresses ...string) error {
	listening, stop := context.WithTimeout(ctx, listenTime)
	var group sync.WaitGroup
	defer group.Wait()
	defer stop()
	callers := make(chan string, len(addresses))
	for _, address := range addresses {
		listener, err := net.Listen("tcp", address)
		if err != nil {
			return err
		}
		group.Go(func() {
			<-listening.Done()
			_ = listener.Close() // ends awaitCaller
		})
		group.Go(func() {
			if caller := awaitCaller(listener); caller != "" {
				callers <- caller
			}
		})
	}
	select {
	case caller := <-callers:
		return fmt.Errorf("%s, so this machine seems to have been a controller of a cluster that still exists. Add it again with "+
			"`muster join`, or run `muster backup restore`. To found a new cluster anyway, give --ignore-callers", caller)
	case <-listening.Done():
		return ctx.Err()
	}
}

// awaitCaller describes the first TLS client; it returns "" when the listener is closed. Port probes do not count.
func awaitCaller(listener net.Listener) string {
	for {
		conn, err := listener.Accept()
		if err != nil {
			return ""
		}
		first := make([]byte, 1)
		_ = conn.SetReadDeadline(time.Now().Add(listenTime / 3))
		_, _ = conn.Read(first) // stays 0 for a caller that is silent
		_ = conn.Close()
		if first[0] == tlsHandshake {
			caller, _, _ := net.SplitHostPort(conn.RemoteAddr().String())
			return fmt.Sprintf("%s is calling a controller at %s", caller, conn.LocalAddr())
		}
	}
}
