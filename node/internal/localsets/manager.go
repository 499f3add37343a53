package localsets

import (
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"path/filepath"
	"sync"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// Errors of Commit.
var (
	// ErrNotReady may pass within moments: the node has no order for the attempt yet, or has not opened its directory.
	ErrNotReady = errors.New("the node has no running attempt of this job with a local directory; submit with --local-dir=SIZE")
	ErrNotOwner = errors.New("the job belongs to another user")
)

// Config is the input of a Manager.
type Config struct {
	// Address is where other agents reach this one.
	Address string
	// FastAddresses are where they may reach it on faster networks, the fastest first.
	FastAddresses []string
	// IsLeaseLate reports whether the node's lease should have been renewed by now. It may be nil.
	IsLeaseLate func() bool
	// Replicated tells the controllers of an attempt's newest replicated set. It may be nil.
	Replicated func(context.Context, *nodev1.DesiredAttempt, *apiv1.ResumePoint)
	// TLS is for calls to other agents.
	TLS *tls.Config
	// Changed is called when Choice has something new. It must not block.
	Changed func()
	Log     *slog.Logger
}

// Manager has the local directories and the sessions of one node. It is safe for concurrent use.
type Manager struct {
	Config
	*Directories
	peers    peers
	courtesy *courtesy
	wg       sync.WaitGroup

	mu sync.Mutex
	// sessions has the latest session of each job until that is done. live has those that are not being stopped.
	sessions, live map[uint32]*session
}

// New returns a manager that follows no attempt yet.
func New(config Config, directories *Directories) *Manager {
	return &Manager{
		Config: config, Directories: directories, peers: newPeers(config.TLS), courtesy: &courtesy{isLeaseLate: config.IsLeaseLate},
		sessions: map[uint32]*session{},
	}
}

// Close waits for the sessions, whose context must have ended.
func (m *Manager) Close() {
	m.wg.Wait()
	m.peers.close()
}

// Follow takes part in these attempts, and in no others, until the next call or until ctx ends.
func (m *Manager) Follow(ctx context.Context, attempts []Attempt) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(attempts)+len(m.live) == 0 {
		return
	}
	live := make(map[uint32]*session, len(attempts))
	for _, a := range attempts {
		if s := m.live[a.job()]; s != nil && s.serves(a.Order.GetFence(), a.isRunning()) {
			live[a.job()] = s
		} else {
			live[a.job()] = m.start(ctx, a)
		}
	}
	for job, s := range m.live {
		if live[job] != s {
			s.stop()
		}
	}
	m.live = live
}

// start needs m.mu.
func (m *Manager) start(ctx context.Context, a Attempt) *session {
	previous := make(chan struct{})
	if last := m.sessions[a.job()]; last != nil {
		previous = last.done
	} else {
		close(previous)
	}
	s := newSession(m, a)
	ctx, s.stop = context.WithCancel(ctx)
	m.sessions[a.job()] = s
	m.wg.Go(func() {
		s.run(ctx, previous)
		m.mu.Lock()
		defer m.mu.Unlock()
		if m.sessions[a.job()] == s {
			delete(m.sessions, a.job())
		}
	})
	return s
}

func (m *Manager) sessionOf(job uint32) *session {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.live[job]
}

// Choice returns the set from which a preparing attempt can resume, or nil. Only its first node learns that.
func (m *Manager) Choice(job uint32, fence *apiv1.Fence) (choice *apiv1.ResumePoint, isDecided bool) {
	s := m.sessionOf(job)
	if s == nil || !s.serves(fence, false) {
		return nil, false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.choice, s.isDecided
}

// IsFetching reports whether the election of a preparing attempt waits for a fetch that makes progress. Only its first node learns that.
func (m *Manager) IsFetching(job uint32, fence *apiv1.Fence) bool {
	s := m.sessionOf(job)
	if s == nil || !s.serves(fence, false) {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.isFetching && !s.isDecided
}

// ResumeDir returns the directory with this node's part of the set from which an attempt resumes.
func (m *Manager) ResumeDir(order *nodev1.DesiredAttempt) string {
	a := Attempt{Order: order}
	return filepath.Join(m.Dir(a.job()), setsDir, partName(a.resumed(), a.slot()), dataDir)
}

// Commit takes a directory of a user's running attempt as this node's part of a set. An error's text is meant for that user.
func (m *Manager) Commit(ctx context.Context, uid uint32, request *nodev1.CommitLocalRequest) (isReplicated bool, _ error) {
	s := m.sessionOf(request.JobId)
	switch {
	case s == nil || !s.isRunning() || s.Order.GetFence().GetAttempt() != request.Attempt:
		return false, ErrNotReady
	case s.Order.GetJob().GetOwner().GetUid() != uid:
		return false, ErrNotOwner
	}
	return s.commit(ctx, request)
}
