// Package session is what a Slurm-named command has to work with: its words, streams and environment, the user who
// called it, a clock and a way to the cluster. Tests replace each of them.
//
// Invariants: a command touches the outside world only through its session; the cluster is opened at most once and only
// when it is needed, so that a mistake on the command line costs no round trip.
//
// It is called by every command of cmd/internal/slurm. Of a command line it reads only what all of them have: help, usage and version.
package session

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/muster-hpc/muster/ops/host/nss"
	"github.com/muster-hpc/muster/ops/version"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

// Cluster is the part of rpc/client.Client that commands need.
type Cluster interface {
	// Jobs is the job service. The records of a listing may share their parts: clone a record before changing it.
	Jobs() apiv1connect.JobServiceClient
	// Cluster is the cluster service.
	Cluster() apiv1connect.ClusterServiceClient
	// Configuration is the service that tells the configuration with its revision.
	Configuration() apiv1connect.ConfigurationServiceClient
	// Accounts is the service of accounts, shares and priorities.
	Accounts() apiv1connect.AccountServiceClient
	// Reservations is the service of reservations.
	Reservations() apiv1connect.ReservationServiceClient
	// NodeAdmin is the service that retires and reboots nodes.
	NodeAdmin() apiv1connect.NodeAdminServiceClient
	// Pools is the service that powers the nodes of pools.
	Pools() apiv1connect.PoolServiceClient
	// Plan answers questions about what the planner decided.
	Plan() apiv1connect.PlanServiceClient
	// ClusterName is the cluster's name.
	ClusterName() string
	// Controllers are the API addresses that are known, the presumed leader first.
	Controllers() []string
}

// Session is one call of one command.
type Session struct {
	// Program is the name in front of messages ("sbatch").
	Program string
	// Args are the words after the program's name.
	Args []string
	// Stdin, Stdout and Stderr are the streams. Stdout is not buffered.
	Stdin          io.Reader
	Stdout, Stderr io.Writer
	// Environ is the environment as "NAME=value".
	Environ []string
	// Dir is the working directory, absolute.
	Dir string
	// Host is the name of the host.
	Host string
	// Umask is the file mode creation mask.
	Umask uint32
	// UID and GID are who called.
	UID, GID uint32
	// Remote is set if the caller uses a token; UID and GID are then the token's.
	Remote *Remote
	// Parser is the version of JSON that the command line has named, if any.
	Parser string
	// Now is the clock.
	Now func() time.Time
	// Mounts finds the mounts that a job's directories are on; nil finds none.
	Mounts func(*apiv1.JobSpec) []string
	// Dial opens the cluster.
	Dial func(ctx context.Context) (Cluster, error)
	// RequestID mints an idempotency key.
	RequestID func() string
	// Signals delivers signals of the process until stop is called; nil delivers none.
	Signals func(which ...os.Signal) (signals <-chan os.Signal, stop func())

	once    sync.Once
	cluster Cluster
	err     error
}

// Cluster opens the cluster once and returns it.
func (s *Session) Cluster(ctx context.Context) (Cluster, error) {
	s.once.Do(func() { s.cluster, s.err = s.Dial(ctx) })
	return s.cluster, s.err
}

// Lookup is os.LookupEnv over the session's environment; of a repeated name the first counts.
func (s *Session) Lookup(name string) (string, bool) {
	for _, pair := range s.Environ {
		if len(pair) > len(name) && pair[len(name)] == '=' && pair[:len(name)] == name {
			return pair[len(name)+1:], true
		}
	}
	return "", false
}

// Get is os.Getenv over the session's environment.
func (s *Session) Get(name string) string {
	value, _ := s.Lookup(name)
	return value
}

// Errorf prints "PROGRAM: error: …" to Stderr.
func (s *Session) Errorf(format string, args ...any) {
	s.Line("error: "+format, args...)
}

// Line prints "PROGRAM: …" to Stderr; every further line of the message gets the program's name as well, and other control
// characters are escaped.
func (s *Session) Line(format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	prefix := s.Program + ": "
	if rest, ok := strings.CutPrefix(text, "error: "); ok {
		text, prefix = rest, prefix+"error: "
	}
	for line := range strings.SplitSeq(text, "\n") {
		fmt.Fprintf(s.Stderr, "%s%s\n", prefix, notation.Printable(line))
	}
}

// Usage prints getopt's message and where help is.
func (s *Session) Usage(err error) {
	fmt.Fprintf(s.Stderr, "%s: %v\n", s.Program, err)
	fmt.Fprintf(s.Stderr, "Try \"%s --help\" for more information\n", s.Program)
}

// Version prints the release whose dialect is spoken, as -V does.
func (s *Session) Version() {
	fmt.Fprintf(s.Stdout, "slurm %s\n", version.Slurm)
}

// Sentence is what a person should read of an error of the cluster.
func (s *Session) Sentence(err error) string { return errdetail.Sentence(err) }

// UserName returns the name of a user id, or its number.
func (s *Session) UserName(uid uint32) string {
	if s.Remote != nil {
		return s.Remote.userName(uid)
	}
	if user, err := nss.System.UserByID(uid); err == nil {
		return user.Name
	}
	return strconv.FormatUint(uint64(uid), 10)
}

// GroupName returns the name of a group id, or its number.
func (s *Session) GroupName(gid uint32) string {
	if s.Remote != nil {
		return strconv.FormatUint(uint64(gid), 10)
	}
	if name, err := nss.System.GroupName(gid); err == nil {
		return name
	}
	return strconv.FormatUint(uint64(gid), 10)
}

// UserID returns the id of a user given by name or number.
func (s *Session) UserID(name string) (uint32, error) {
	if s.Remote != nil {
		return s.Remote.userID(name)
	}
	user, err := nss.System.UserByName(name)
	if err == nil {
		return user.UID, nil
	}
	if id, err := strconv.ParseUint(name, 10, 32); err == nil {
		return uint32(id), nil
	}
	if errors.Is(err, nss.ErrUnavailable) {
		return 0, fmt.Errorf("%w; try again, or give the user id", err)
	}
	return 0, fmt.Errorf("Invalid user: %s", name)
}

// UserIDs returns the ids of a list of users.
func (s *Session) UserIDs(list string) ([]uint32, error) {
	var ids []uint32
	for name := range strings.SplitSeq(list, ",") {
		id, err := s.UserID(strings.TrimSpace(name))
		if err != nil {
			return nil, err
		}
		ids = append(ids, id)
	}
	return ids, nil
}

// NamesCluster tells whether a --clusters list asks for this cluster: by name, by "all", or by being empty.
func NamesCluster(list, name string) bool {
	isOther := func(word string) bool { return word != name && !strings.EqualFold(word, "all") }
	return list == "" || !slices.ContainsFunc(strings.Split(list, ","), isOther)
}

// AsksFor is NamesCluster for an open cluster. It needs the name only if there is a list: before the first call, that costs a round trip.
func AsksFor(list string, cluster Cluster) bool {
	return list == "" || NamesCluster(list, cluster.ClusterName())
}

// UnknownCluster is the error for a --clusters list that does not ask for this cluster.
func UnknownCluster(list, name string) error {
	return fmt.Errorf("'%s' can't be reached now, or it is an invalid entry for --cluster: this is cluster %s", list, name)
}

// CheckCluster reports whether a --clusters list asks for the cluster. If not, it says so in two lines.
func (s *Session) CheckCluster(list string, cluster Cluster) bool {
	ok := AsksFor(list, cluster)
	if !ok {
		s.Errorf("'%s' can't be reached now, or it is an invalid entry for --cluster.\nThis is cluster %s; there is no other here.", list, cluster.ClusterName())
	}
	return ok
}

// signals is Session.Signals of a real process.
func signals(which ...os.Signal) (<-chan os.Signal, func()) {
	c := make(chan os.Signal, 16) // what comes faster than it is handled is dropped, as signals are
	signal.Notify(c, which...)
	return c, func() { signal.Stop(c) }
}

// OnSignal calls handle with the first of these signals that arrives before stop is called.
func (s *Session) OnSignal(handle func(os.Signal), which ...os.Signal) (stop func()) {
	if s.Signals == nil {
		return func() {}
	}
	heard, silence := s.Signals(which...)
	stopped := make(chan struct{})
	var listener sync.WaitGroup
	listener.Go(func() {
		select {
		case sig := <-heard:
			handle(sig)
		case <-stopped:
		}
	})
	return func() { close(stopped); listener.Wait(); silence() }
}
