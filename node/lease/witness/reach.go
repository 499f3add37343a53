package witness

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"strings"
	"sync"
	"time"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// Reach reports whether the node of a question is there: its agent, or a supervisor of the gang's steps, answers at one of its addresses. Each
// is tried twice: a packet may be lost. A refused connection is no answer, for that program may be gone while the others live.
func Reach(ctx context.Context, peers Peers, q *nodev1.PeerQuestion) bool {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	found := make(chan bool)
	try := func(call func(ctx context.Context) error) {
		wg.Go(func() {
			reached := twice(ctx, call)
			select {
			case found <- reached:
			case <-ctx.Done():
			}
		})
	}
	for _, address := range q.GetAgents() {
		try(func(ctx context.Context) error { return peers.Greet(ctx, address) })
	}
	label := fmt.Sprintf("%s%d.%d.", aliveWord, q.GetJobId(), q.GetFence().GetAttempt())
	for _, address := range q.GetSupervisors() {
		try(func(ctx context.Context) error { return hear(ctx, address, label) })
	}
	for range len(q.GetAgents()) + len(q.GetSupervisors()) {
		select {
		case reached := <-found:
			if reached {
				return true
			}
		case <-ctx.Done():
			return false
		}
	}
	return false
}

// twice tries a call, and once more after reachPause, beside the first if that still waits. Both end after reachTimeout.
func twice(ctx context.Context, call func(ctx context.Context) error) bool {
	ctx, cancel := context.WithTimeout(ctx, reachTimeout)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	tried := make(chan bool, 2)
	try := func() { wg.Go(func() { tried <- call(ctx) == nil }) }
	try()
	again := time.After(reachPause)
	for range 3 { // the pause and two answers
		select {
		case <-again:
			try()
		case reached := <-tried:
			if reached {
				return true
			}
		case <-ctx.Done():
			return false
		}
	}
	return false
}

// aliveWord begins what a supervisor answers; the label of its step follows.
const aliveWord = "alive "

// hear waits for the word of a supervisor. Somebody else may have its port by now.
func hear(ctx context.Context, address, begins string) error {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
	if err != nil {
		return err
	}
	defer conn.Close()
	if deadline, ok := ctx.Deadline(); ok {
		if err := conn.SetDeadline(deadline); err != nil {
			return fmt.Errorf("listen to a supervisor: %w", err)
		}
	}
	stop := context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Unix(1, 0)) })
	defer stop()
	line, err := bufio.NewReaderSize(conn, 256).ReadSlice('\n')
	if err != nil {
		return fmt.Errorf("listen to a supervisor: %w", err)
	}
	if !strings.HasPrefix(string(line), begins) {
		return fmt.Errorf("%s answered %.40q, not %q", address, line, begins)
	}
	return nil
}
