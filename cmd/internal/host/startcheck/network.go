package startcheck

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/host/doctor"
	"github.com/muster-hpc/muster/ops/host/wake"
)

const (
	// The kernel completes a connection however busy the listener is. Several attempts allow for a caller that stalls.
	dialAttempts, dialTimeout = 4, 2 * time.Second
	dialPause                 = 200 * time.Millisecond

	firewallRemedy = "give --ports=LOW-HIGH a range that the firewall allows between nodes, such as SrunPortRange in `scontrol show config`"
)

// CannotListen is the finding for a node that gets no port.
func CannotListen(err error) doctor.Finding {
	return fail(ports, err.Error(), "give --ports a wider range; the node's NodeAddr in Slurm must be its own")
}

// Listen accepts and closes connections until stop is called.
func Listen(address string) (stop func(), _ error) {
	listener, err := net.Listen("tcp", address)
	if err != nil {
		return nil, err
	}
	var accepting sync.WaitGroup
	accepting.Go(func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			conn.Close()
		}
	})
	return func() {
		listener.Close()
		accepting.Wait()
	}, nil
}

// Addresses has, by node, where it listens.
type Addresses map[string]string

// Obstacles has, by node, why it was not reached.
type Obstacles map[string]string

// Dial connects to all nodes at the same time.
func (a Addresses) Dial(ctx context.Context) Obstacles {
	obstacles := Obstacles{}
	var mu sync.Mutex
	var dialing sync.WaitGroup
	for node, address := range a {
		dialing.Go(func() {
			if err := dial(ctx, address); err != nil {
				mu.Lock()
				defer mu.Unlock()
				obstacles[node] = err.Error()
			}
		})
	}
	dialing.Wait()
	return obstacles
}

// DialAny returns as soon as one address answers. A refusal counts, because the server may be starting.
func DialAny(ctx context.Context, addresses []string) (obstacle error) {
	ctx, cancel := context.WithCancel(ctx)
	var dialing sync.WaitGroup
	defer dialing.Wait()
	defer cancel()
	results := make(chan error, len(addresses))
	for _, address := range addresses {
		dialing.Go(func() { results <- dial(ctx, address) })
	}
	for range addresses {
		if obstacle = <-results; obstacle == nil || errors.Is(obstacle, syscall.ECONNREFUSED) {
			return nil
		}
	}
	return obstacle
}

// dial returns an error without the address, so that nodes with the same fault have the same message.
func dial(ctx context.Context, address string) (obstacle error) {
	timeout := dialTimeout
	for range dialAttempts {
		conn, err := (&net.Dialer{Timeout: timeout}).DialContext(ctx, "tcp", address)
		if err == nil {
			return conn.Close()
		}
		errno, hasErrno := errors.AsType[syscall.Errno](err)
		_, isLookup := errors.AsType[*net.DNSError](err)
		switch {
		case isLookup:
			obstacle, timeout = errUnresolved, hangTimeout/2 // A resolver may wait for a dead name server first.
		case errno == syscall.EMFILE: // The caller's limit says nothing about the node.
			return nil
		case hasErrno:
			obstacle = errno
		default:
			obstacle = errors.New("no answer")
		}
		wake.Sleep(ctx, dialPause)
	}
	return obstacle
}

var errUnresolved = errors.New("the name does not resolve")

func failConnection(what, obstacle string) doctor.Finding {
	remedy := firewallRemedy
	if obstacle == errUnresolved.Error() {
		remedy = "submit with --exclude, and tell the site that a NodeAddr of Slurm does not resolve"
	}
	return fail(ports, what+": "+obstacle, remedy)
}

// AddUnreachable records the nodes that one host could not reach. Those with the same obstacle share an example address.
func (r *Results) AddUnreachable(from string, all Addresses, obstacles Obstacles) {
	examples := map[string]string{}
	for _, node := range r.Usable() {
		if obstacle, isBlocked := obstacles[node]; isBlocked {
			if examples[obstacle] == "" {
				examples[obstacle] = all[node]
			}
			r.Add(node, failConnection(fmt.Sprintf("not reachable from %s, for example at %s", from, examples[obstacle]), obstacle))
		}
	}
}

// AddConnections records what each node has found when it dialed the controllers' nodes. A target that most other nodes
// cannot reach is at fault. Otherwise the nodes that cannot reach it are.
func (r *Results) AddConnections(targets Addresses, found map[string]Obstacles) {
	for _, target := range slices.Sorted(maps.Keys(targets)) {
		usable := r.Usable()
		blocked := slices.DeleteFunc(slices.Clone(usable), func(node string) bool { return found[node][target] == "" })
		if others := len(usable) - 1; 2*len(blocked) > others && len(blocked) > 0 {
			what := fmt.Sprintf("not reachable from %d of the nodes at %s", len(blocked), targets[target])
			r.Add(target, failConnection(what, found[blocked[0]][target]))
		}
		if r.failed[target] {
			continue
		}
		for _, node := range blocked {
			r.Add(node, failConnection(fmt.Sprintf("cannot reach %s at %s", target, targets[target]), found[node][target]))
		}
	}
	for _, node := range r.Usable() {
		r.Add(node, pass(ports, "reachable, and reaches the controllers' nodes"))
	}
}
