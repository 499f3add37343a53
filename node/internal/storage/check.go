package storage

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"

	"github.com/muster-hpc/muster/node/rights"
	"github.com/muster-hpc/muster/ops/host/mounts"
)

const (
	// maxHungProbes bounds the threads that wait for file systems on behalf of one user.
	maxHungProbes = 64
	// maxKnownMounts bounds the mount points that the node remembers. Container runtimes make many.
	maxKnownMounts = 4096
)

// Need says how much is known to have been in a directory, and so how strictly it is checked.
type Need int

const (
	// Reachable needs a file system that answers and no mount that is evidently missing. The directory may be absent.
	Reachable Need = iota
	// Mounted is Reachable, and needs every mount that an attempt of the job saw on the way.
	Mounted
	// Present is Reachable, and needs the directory to exist, unless the mount that an attempt saw it on is there: then it was deleted.
	Present
)

// Request is the check of one directory.
type Request struct {
	User      rights.User
	Directory string
	Need      Need
	// Submitted and Seen are the mount points that the submit host, and attempts of the job, found.
	Submitted, Seen []string
	// Timeout is how long a file system may take to answer.
	Timeout time.Duration
	// IsPrivate keeps the directory out of faults and conditions, which all users see. It is set for the path of a checkpoint.
	IsPrivate bool
}

// publicDirectory is the directory, or empty if it is private.
func (r Request) publicDirectory() string {
	if r.IsPrivate {
		return ""
	}
	return r.Directory
}

// describeDirectory names the directory in a message.
func (r Request) describeDirectory() string {
	return cmp.Or(r.publicDirectory(), "the directory of a checkpoint (see muster checkpoint list)")
}

// Fault is the error for an outage.
type Fault struct {
	Report *apiv1.StorageFault
	// IsSilence is set if the file system did not answer, as while its server restarts.
	IsSilence bool
}

func (f *Fault) Error() string { return f.Report.GetMessage() }

// Check looks at a directory. The error is a *Fault for an outage, which also becomes a condition of the node.
func (m *Monitor) Check(ctx context.Context, r Request) (mounts.Location, error) {
	location, found, err := m.check(ctx, r)
	if found == nil {
		return location, err
	}
	code := m.raise(*found, restoreRemedy, func(ctx context.Context) bool {
		_, still, err := m.check(ctx, r)
		return still == nil && err == nil
	})
	message := Printable(fmt.Sprintf("cannot reach %s: %s", r.describeDirectory(), found.reason))
	return location, &Fault{Report: &apiv1.StorageFault{Code: code, Directory: r.publicDirectory(), Message: message}, IsSilence: found.isSilence}
}

// outage is what is wrong with one subject: a mount point, a directory or a user.
type outage struct {
	subject, reason string
	isSilence       bool
}

func (m *Monitor) check(ctx context.Context, r Request) (mounts.Location, *outage, error) {
	type result struct {
		location mounts.Location
		outage   *outage
		err      error
	}
	p := m.beginProbe(r)
	if p == nil {
		return mounts.Location{}, hung(r), nil
	}
	done := make(chan result, 1)
	go func() { // left behind only with a file system that does not answer
		var got result
		got.err = r.User.Do(func() (err error) {
			if got.location, err = mounts.Locate(r.Directory); err == nil {
				got.outage = m.judge(r, got.location)
			}
			return err
		})
		m.endProbe(p)
		done <- got
	}()
	timer := time.NewTimer(r.Timeout)
	defer timer.Stop()
	select {
	case got := <-done:
		return got.location, got.outage, got.err
	case <-timer.C:
		return mounts.Location{}, hung(r), nil
	case <-ctx.Done():
		return mounts.Location{}, nil, ctx.Err()
	}
}

func hung(r Request) *outage {
	table, _ := mounts.ReadTable() // without the table the directory itself is named
	point := table.Containing(r.Directory)
	return &outage{subject: point, reason: fmt.Sprintf("the file system at %s does not answer", point), isSilence: true}
}

// judge returns the outage that a location shows; nil if there is none.
func (m *Monitor) judge(r Request, l mounts.Location) *outage {
	m.remember(l.Table.Points())
	if mounts.IsOutage(l.Err) {
		point := l.Table.Containing(l.Last)
		return &outage{subject: point, reason: fmt.Sprintf("the file system at %s fails: %v", point, l.Err)}
	}
	point := l.MissingMount(slices.Concat(r.Submitted, r.Seen), m.knows)
	if point == "" && r.Need == Mounted {
		point = l.Unmounted(r.Seen)
	}
	if point != "" {
		return &outage{subject: point, reason: fmt.Sprintf("%s is not mounted", point)}
	}
	onSeenMount := slices.ContainsFunc(l.Mounts(), func(point string) bool { return slices.Contains(r.Seen, point) })
	deleted := onSeenMount && l.Unmounted(r.Seen) == ""
	if r.Need == Present && l.Absent() && !deleted {
		return &outage{subject: r.Directory, reason: fmt.Sprintf(
			"an earlier attempt used %s, which is missing; if it was removed on purpose, create it again", r.describeDirectory())}
	}
	return nil
}

// probe is a look at a directory that is under way.
type probe struct {
	uid       uint32
	directory string
	deadline  time.Time
}

// beginProbe registers a look; nil if an earlier look at the directory hangs, or too many of the user's do.
func (m *Monitor) beginProbe(r Request) *probe {
	m.mu.Lock()
	defer m.mu.Unlock()
	now, overdue := time.Now(), 0
	for p := range m.probes {
		if p.uid != r.User.UID || now.Before(p.deadline) {
			continue
		}
		if overdue++; overdue >= maxHungProbes || p.directory == r.Directory {
			return nil
		}
	}
	p := &probe{uid: r.User.UID, directory: r.Directory, deadline: now.Add(r.Timeout)}
	m.probes[p] = true
	return p
}

func (m *Monitor) endProbe(p *probe) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.probes, p)
}

// remember notes mount points that the node has, or should have.
func (m *Monitor) remember(points []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, point := range points {
		if len(m.known) < maxKnownMounts {
			m.known[point] = true
		}
	}
}

func (m *Monitor) knows(point string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.known[point]
}
