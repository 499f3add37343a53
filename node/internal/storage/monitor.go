package storage

import (
	"context"
	"fmt"
	"hash/crc32"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/ops/host/clustertime"
	"github.com/muster-hpc/muster/ops/host/mounts"
	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/textfmt"
)

// Owner is the owner of this package's node conditions.
const Owner = "storage"

// restoreRemedy says what clears the condition of a file system or the name service.
const restoreRemedy = "restore the mount or the name service; the node notices by itself"

const (
	// recheckEvery is the pause between looks at an outage.
	recheckEvery = 2 * time.Second
	// forgetAfter is how long an outage is reported after a job last ran into it. By then the job may be gone.
	forgetAfter = 10 * time.Minute
	// maxOutages leaves most of the node's 64 conditions to other causes.
	maxOutages = 8
	// maxMessageBytes bounds a message.
	maxMessageBytes = 900
)

// Monitor checks directories and follows outages. It is safe for concurrent use.
type Monitor struct {
	publish func([]*apiv1.Condition)
	raised  wake.Signal

	mu      sync.Mutex
	known   map[string]bool
	probes  map[*probe]bool
	outages map[string]watch // by condition code
}

// watch is an outage that is being followed.
type watch struct {
	reason      string
	remedy      string
	since, last time.Time
	isOver      func(context.Context) bool
}

// New returns a Monitor that calls publish with all its conditions whenever they may have changed. publish must not block.
func New(publish func([]*apiv1.Condition)) *Monitor {
	m := &Monitor{
		publish: publish, raised: wake.NewSignal(),
		known: map[string]bool{}, probes: map[*probe]bool{}, outages: map[string]watch{},
	}
	table, _ := mounts.ReadTable() // every check reads it again, and reports the error
	m.remember(slices.Concat(mounts.Configured(), table.Points()))
	return m
}

// NameServiceFault returns the fault for a user who cannot be looked up. The node has a condition until isOver returns true.
func (m *Monitor) NameServiceFault(uid uint32, cause error, isOver func() bool) *Fault {
	found := outage{subject: fmt.Sprint("user ", uid), reason: cause.Error()}
	code := m.raise(found, restoreRemedy, func(context.Context) bool { return isOver() })
	return &Fault{Report: &apiv1.StorageFault{Code: code, Message: Printable(found.reason)}}
}

// raise makes an outage a condition and returns its code, which is the same on all nodes; empty if there are too many.
func (m *Monitor) raise(o outage, remedy string, isOver func(context.Context) bool) string {
	code := fmt.Sprintf("UNREACHABLE_%08X", crc32.ChecksumIEEE([]byte(o.subject)))
	m.mu.Lock()
	defer m.mu.Unlock()
	w, watched := m.outages[code]
	if !watched && len(m.outages) >= maxOutages {
		return ""
	}
	w.reason, w.last, w.isOver = Printable(o.reason), time.Now(), isOver
	w.remedy = remedy
	if !watched {
		w.since = clustertime.Now()
	}
	m.outages[code] = w
	m.publishLocked()
	m.raised.Notify()
	return code
}

func (m *Monitor) publishLocked() {
	var conditions []*apiv1.Condition
	for _, code := range slices.Sorted(maps.Keys(m.outages)) {
		conditions = append(conditions, &apiv1.Condition{
			Owner: Owner, Code: code, Severity: apiv1.ConditionSeverity_CONDITION_SEVERITY_DEGRADED,
			Reason: m.outages[code].reason, Since: timestamppb.New(m.outages[code].since),
			Clears: m.outages[code].remedy,
		})
	}
	m.publish(conditions)
}

// Run clears the conditions of outages that are over, until ctx ends.
func (m *Monitor) Run(ctx context.Context) {
	var due <-chan time.Time // nil while there is no outage
	for {
		select {
		case <-ctx.Done():
			return
		case <-m.raised:
			if due == nil {
				due = time.After(recheckEvery)
			}
		case <-due:
			due = nil
			if m.recheck(ctx) > 0 {
				due = time.After(recheckEvery)
			}
		}
	}
}

// recheck looks at each outage again, and returns how many are left.
func (m *Monitor) recheck(ctx context.Context) int {
	m.mu.Lock()
	outages := maps.Clone(m.outages)
	m.mu.Unlock()
	for code, w := range outages {
		if time.Since(w.last) < forgetAfter && !w.isOver(ctx) {
			continue
		}
		m.mu.Lock()
		if raisedAgain := m.outages[code].last.After(w.last); !raisedAgain {
			delete(m.outages, code)
			m.publishLocked()
		}
		m.mu.Unlock()
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return len(m.outages)
}

// Printable makes a text with users' paths fit to be shown to others.
func Printable(text string) string {
	text = textfmt.Truncate(strings.ToValidUTF8(text, "?"), maxMessageBytes, "")
	return strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return '?'
		}
		return r
	}, text)
}
