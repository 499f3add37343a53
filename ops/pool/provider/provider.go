package provider

import (
	"context"
	"errors"
	"time"

	"github.com/muster-hpc/muster/proto/notation"
)

// ErrNoCapacity is wrapped by an error of Start that says that the provider has no more machines, as with an exhausted quota.
var ErrNoCapacity = errors.New("no capacity")

// Provider creates and deletes the machines of one pool.
type Provider interface {
	// Start asks for a machine for each member and returns without waiting for them to boot. An error fails the whole
	// request, and its text is shown to users. Stop is then called for every member, so Start need not clean up.
	Start(ctx context.Context, gang Gang) error
	// Stop hands machines back and need not wait until they are gone. It is repeated, also for machines that are gone or
	// never existed, which is no error. It must leave alone a machine that has the same name and another request number.
	Stop(ctx context.Context, machines []Machine) error
}

// Lister is a Provider that can tell which machines exist. Its Start must be idempotent: a new leader repeats an
// unconfirmed call with the same Gang, and that must create only the machines that are missing.
type Lister interface {
	Provider
	// List returns every machine of this pool and cluster that exists, in any phase. It must be complete, and include
	// the machines of every Start that returned before List was called: a machine that is absent counts as gone.
	// It is called about once a second while machines start or stop, and less often otherwise.
	List(ctx context.Context) ([]Status, error)
}

// ErrForbidden is wrapped by an error of ListCordoned that lasts until the site grants a right. Its text is shown to operators.
var ErrForbidden = errors.New("forbidden")

// Hoster is a Lister whose machines are guests on hosts that outlive them, as pods are on Kubernetes Nodes. Users read
// "pod" and "machine" for the two.
type Hoster interface {
	Lister
	// ListCordoned returns the hosts that their owner has closed for new work.
	ListCordoned(ctx context.Context) ([]string, error)
	// Remove makes Terminating machines disappear without waiting for their hosts. No job can run on them any more.
	Remove(ctx context.Context, machines []Machine) error
}

// FailureReporter is a Provider that wants to know of machines that did not come up.
type FailureReporter interface {
	Provider
	// ReportFailure is called before Stop. An error is logged, and the call is not repeated for it.
	ReportFailure(ctx context.Context, machines []Machine) error
}

// Machine identifies one machine. A node has many machines over time, each with a higher request number.
type Machine struct {
	// Name is the node's name.
	Name string
	// Request is the number of the request that created the machine.
	Request uint64
}

// Gang is the part of one request that falls to one pool.
type Gang struct {
	// Request is the number of the request, unique in the cluster.
	Request uint64
	// JobID is the job that needs the machines, or 0.
	JobID uint32
	// Members are the machines to create.
	Members []Member
	// DrainedHosts must get no member, and DoubtedHosts only if no other host has room. Only a Hoster heeds them.
	DrainedHosts, DoubtedHosts []string
}

// Member is one machine of a Gang.
type Member struct {
	// Name is the name under which the machine must join.
	Name string
	// Token is its single-use join token, as `muster join` reads it. It must not appear in arguments, logs or errors.
	Token string
}

// Phase is the condition of a machine that exists.
type Phase int

const (
	// Active machines are booting or running.
	Active Phase = iota
	// Unschedulable machines wait for capacity. The request fails if that lasts until the boot timeout, which leaves a
	// cluster autoscaler time to add capacity; Status.Message is then the reason.
	Unschedulable
	// Failed machines will never run, or have stopped for good. A request fails at once; a node that is up is released.
	Failed
	// Terminating machines are being taken away, by Stop or by someone else.
	Terminating
)

// Status is what a Lister knows of one machine.
type Status struct {
	Machine
	// Phase is the machine's condition.
	Phase Phase
	// Message explains the phase to users, for example "0/3 nodes are available: 3 Insufficient nvidia.com/gpu". An Active
	// machine may have one too ("pulling the image failed"); it is quoted if the boot times out.
	Message string
	// Host is where a Hoster runs the machine; empty until that is decided.
	Host string
	// IsHostSilent is set if the provider has lost contact with that host.
	IsHostSilent bool
	// DrainedHosts are those of the Gang that created the machine, separated by commas so that a Status is comparable.
	DrainedHosts string
	// StopDeadline is when a Terminating machine should be gone; zero if that is not known.
	StopDeadline time.Time
}

// HostList returns the sorted names of machines as a host list.
func HostList(machines []Machine) string {
	names := make([]string, len(machines))
	for i, machine := range machines {
		names[i] = machine.Name
	}
	notation.Sort(names)
	return notation.Fold(names)
}
