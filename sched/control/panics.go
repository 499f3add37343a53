package control

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const (
	// panicAlarmFor keeps the alarm about a single panic long enough for an operator to see it.
	panicAlarmFor = time.Hour
	// panicLogEvery bounds how often the stack of one part is logged: users can repeat a request that panics.
	panicLogEvery = 10 * time.Second
	// ignoreBeatsFor is how long a node whose Sync caused a panic gets no lease. Each such panic discards the memory of all nodes.
	ignoreBeatsFor = time.Minute
)

// panics is what a controller remembers of its panics, across terms.
type panics struct {
	mu     sync.Mutex
	byPart map[string]panicTimes
	// ignoredUntil has the nodes whose Syncs are not taken in.
	ignoredUntil map[uint32]time.Time
}

type panicTimes struct{ last, logged time.Time }

// ReportPanics returns a context in which wake.Supervise restarts the controller's loops, and raises an alarm for them.
func (c *Control) ReportPanics(ctx context.Context) context.Context {
	return wake.OnPanic(ctx, func(loop string, err error) bool {
		c.notePanic(loop, err)
		return false
	})
}

// catch calls f, and raises the alarm if it panics. attributes are for the log.
func (c *Control) catch(part string, f func(), attributes ...any) (hasPanicked bool) {
	err := wake.Catch(f)
	if err != nil {
		c.notePanic(part, err, attributes...)
	}
	return err != nil
}

func (c *Control) notePanic(part string, err error, attributes ...any) {
	p := &c.panics
	p.mu.Lock()
	defer p.mu.Unlock()
	times := panicTimes{last: time.Now(), logged: p.byPart[part].logged}
	if time.Since(times.logged) >= panicLogEvery {
		times.logged = times.last
		c.cfg.Log.With(attributes...).Error("recovered from a panic", "part", part, "error", err)
	}
	p.byPart[part] = times
}

// panicAlarms returns the alarm about recent panics, if there were any. Every user can read alarms, so it names no cause.
func (c *Control) panicAlarms() []string {
	p := &c.panics
	p.mu.Lock()
	defer p.mu.Unlock()
	maps.DeleteFunc(p.byPart, func(_ string, times panicTimes) bool { return time.Since(times.last) >= panicAlarmFor })
	if len(p.byPart) == 0 {
		return nil
	}
	var parts []string
	for _, part := range slices.Sorted(maps.Keys(p.byPart)) {
		parts = append(parts, fmt.Sprintf("%s (%v ago)", part, time.Since(p.byPart[part].last).Round(time.Second)))
	}
	id := c.cfg.Replica.ID()
	return []string{fmt.Sprintf("a bug in Muster caused a panic on controller %s, in: %s. If it repeats, that work is not being done: undo the last "+
		"change, or upgrade. Report the bug with the lines \"recovered from a panic\" from that controller's log",
		cmp.Or(c.cfg.Replica.View().Member(id).GetName(), id), strings.Join(parts, ", "))}
}

// refuseAfterPanic is the answer to a request whose handling has panicked.
func refuseAfterPanic(what string) *apiv1.ErrorDetail {
	return &apiv1.ErrorDetail{Reason: "INTERNAL", Subject: "scheduler",
		Sentence: "a bug in Muster keeps the scheduler from " + what + "; try other options, and tell an operator"}
}

// guardLiveness calls f, which changes what the leader knows of leases. After a panic nothing of that can be trusted, so the
// leaderTerm ends. Lead begins another, which assumes like any new leader that every lease has just been granted.
func (r *leaderTerm) guardLiveness(f func()) (hasPanicked bool) {
	err := wake.Catch(f)
	if err != nil {
		r.abandon()
		r.c.notePanic("liveness", err)
	}
	return err != nil
}

func (p *panics) ignoreBeats(node uint32) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.ignoredUntil[node] = time.Now().Add(ignoreBeatsFor)
}

func (p *panics) ignoresBeats(node uint32, at time.Time) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return at.Before(p.ignoredUntil[node])
}
