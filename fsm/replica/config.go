package replica

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"time"

	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// View is what this package needs of a published view of the state. *fsm.View is one. Views are immutable.
type View interface {
	// Digest of the whole state.
	Digest() uint64
	// Level is the feature level in force; 0 before the cluster was bootstrapped.
	Level() uint32
	// ClusterID is empty before the cluster was bootstrapped.
	ClusterID() string
	// WriteSnapshot writes the state so that StateMachine.Restore reads it.
	WriteSnapshot(w io.Writer) error
}

// StateMachine is the state that is replicated. Only one goroutine at a time calls it.
type StateMachine[V View] interface {
	// Apply applies one log entry, an encoded logv1.Batch, and has one result for each command. An error means that the entry
	// can't be applied; the member then stops.
	Apply(index, term uint64, entry []byte) ([]*logv1.Result, error)
	// Publish returns an immutable view of the present state, in constant time.
	Publish() V
	// Restore replaces the state by what WriteSnapshot wrote. After an error the state is undefined.
	Restore(r io.Reader) error
}

// Config describes a member.
type Config struct {
	// Dir is the data directory. It is created if it does not exist.
	Dir string
	// Name of the member, for logs.
	Name string
	// RaftListen is the HOST:PORT to listen on for other members; port 0 picks one.
	RaftListen string
	// RaftAdvertise is the HOST:PORT at which the others reach it; empty means the address it listens on.
	RaftAdvertise string
	// TLS has this member's certificate and the cluster's CA in RootCAs. Both sides of a connection must show a certificate
	// from that CA with the organisational unit "muster-controller". nil means no encryption and is for tests only.
	// Without RootCAs, its VerifyConnection makes that check.
	TLS *tls.Config
	// CheckPeer refuses a revoked certificate. It is asked after every read from another member, so it must not wait. nil accepts all.
	CheckPeer func(*x509.Certificate) error
	// Profile is the timing; the zero value means Production().
	Profile Timing
	// Log takes the log; nil discards it.
	Log *slog.Logger
	// BallastBytes is the space reserved for the time when the disk is full; 0 means 64 MiB, negative none.
	BallastBytes int64
	// LowSpaceBytes: with less free space than this the disk counts as full; 0 means 16 MiB, negative 0.
	LowSpaceBytes int64
	// QueueCommands bounds the commands that wait to be written; 0 means 16,384.
	QueueCommands int
	// QueueBytes bounds their size; 0 means 64 MiB.
	QueueBytes int
	// LevelOf is the feature level that a command needs. Open sets it to fsm.LevelOf.
	LevelOf func(*logv1.Command) uint32
	// AwaitTime is called before a command is stamped with the time; it may be nil.
	AwaitTime func(context.Context)
	// Observer is told the durations of commits and of writes to the log; it may be nil.
	Observer Observer
	// Faults is for tests with planted bugs.
	Faults Faults
}

// Faults names the bugs that the overlay of e2e/controllers/chaos/planted can switch on. Without it they have no effect.
type Faults struct{ ReadThroughVerifyLeader bool }

// Timing is how fast a member notices that another one is gone, and when it takes snapshots.
type Timing struct {
	// Heartbeat: a follower that hears nothing for this long (up to twice as long, at random) starts an election.
	Heartbeat time.Duration
	// Election: a candidate starts again after this long.
	Election time.Duration
	// Lease: a leader that does not hear from a quorum for this long steps down. At most Heartbeat; the profiles use that much, because
	// with less a leader would resign over pauses that followers tolerate.
	Lease time.Duration
	// Commit: followers learn of commits at least this often while nothing else is sent. Launch latency depends on it:
	// followers apply 6 to 8 ms after the leader with 5 ms, and 62 to 81 ms after it with 50 ms.
	Commit time.Duration
	// MaxAppendEntries is the number of entries in one message, at most 1,024. The profiles' value has 12 % more throughput than 64.
	MaxAppendEntries int
	// SnapshotInterval: this often (up to twice as long, at random) a member looks whether a snapshot is due, so not all do at once.
	SnapshotInterval time.Duration
	// SnapshotThreshold: a snapshot is due after this many entries. With the profiles' value a restart replays for under a second.
	SnapshotThreshold uint64
	// TrailingLogs: this many entries stay in the log after a snapshot, for followers that lag by up to one snapshot period.
	TrailingLogs uint64
	// SnapshotBytes: a snapshot is also due after entries of this many bytes, and no more than that stays in the log after it, however few
	// entries that are. 0 means 64 MiB. Members in memory ignore it.
	SnapshotBytes uint64
}

// Development is the profile of local clusters and tests: a dead leader is replaced in about 0.65 s.
func Development() Timing {
	return Timing{Heartbeat: 300 * time.Millisecond, Election: 300 * time.Millisecond, Lease: 300 * time.Millisecond,
		Commit: 5 * time.Millisecond, MaxAppendEntries: 512,
		SnapshotInterval: 30 * time.Second, SnapshotThreshold: 8192, TrailingLogs: 10240, SnapshotBytes: defaultSnapshotBytes}
}

// Production is the calmer profile: a dead leader is replaced in about 1.1 s.
func Production() Timing {
	t := Development()
	t.Heartbeat, t.Election, t.Lease = 500*time.Millisecond, 500*time.Millisecond, 500*time.Millisecond
	t.SnapshotInterval = time.Minute
	return t
}

const (
	maxEntryBytes     = 256 << 10 // Larger messages delay heartbeats.
	maxEntryCommands  = 1024
	entriesInFlight   = 2     // One is written while the next fills; more gain nothing.
	defaultQueue      = 16384 // Over a second of full load. Beyond that, ErrBusy is better than waiting.
	defaultQueueBytes = 64 << 20
	enqueueTimeout    = 2 * time.Second // After that the disk is stuck, and nothing was written.
	defaultBallast    = 64 << 20        // Lets a member with a full disk follow for minutes.

	defaultSnapshotBytes = 64 << 20 // By the count of entries alone, the log could reach 4.5 GiB.
	defaultLowSpace      = 16 << 20
	keptDigests          = 64               // Enough for several rounds of comparison.
	keptSnapshots        = 2                // One stays usable while the next is written.
	promoteLag           = 1024             // Entries that a non-voter catches up within a second: once promoted, it counts for the quorum.
	closeTimeout         = 10 * time.Second // A dead disk must not block the exit.
	leadPause            = time.Second      // A repeating error must not flood the log.
	yieldTimeout         = time.Second      // Keeps the gap of a leadership transfer short.
	stallElections       = 4                // Only a failing disk takes so many election timeouts for an fsync.
	fullPause            = 10 * time.Second // Two members with full disks would otherwise pass leadership back and forth.
	fullElections        = 4                // All disks may be full, and reads need a leader.
)

func (c *Config) fill() {
	c.Profile = cmp.Or(c.Profile, Production())
	c.Profile.SnapshotBytes = cmp.Or(c.Profile.SnapshotBytes, defaultSnapshotBytes)
	c.Log = cmp.Or(c.Log, slog.New(slog.DiscardHandler))
	c.BallastBytes = max(cmp.Or(c.BallastBytes, defaultBallast), 0)
	c.LowSpaceBytes = max(cmp.Or(c.LowSpaceBytes, defaultLowSpace), 0)
	c.QueueCommands = cmp.Or(c.QueueCommands, defaultQueue)
	c.QueueBytes = cmp.Or(c.QueueBytes, defaultQueueBytes)
}

func (c *Config) check() error {
	switch {
	case c.Dir == "":
		return errors.New("replica: Config.Dir is empty: name the data directory")
	case c.RaftListen == "":
		return errors.New("replica: Config.RaftListen is empty: name the HOST:PORT for other members")
	case c.LevelOf == nil:
		return errors.New("replica: Config.LevelOf is nil: the feature level of a command cannot be determined")
	case c.TLS != nil && c.TLS.RootCAs == nil && c.TLS.VerifyConnection == nil:
		return errors.New("replica: Config.TLS has no RootCAs: members are known by the cluster's own CA")
	}
	return c.Profile.check()
}

func (t Timing) check() error {
	if t.Lease > t.Heartbeat || t.Election < t.Heartbeat || t.Commit < time.Millisecond || t.MaxAppendEntries < 1 || t.MaxAppendEntries > 1024 {
		return fmt.Errorf("replica: timing %+v: the lease may not exceed the heartbeat, the heartbeat may not exceed the election timeout, "+
			"the commit interval is at least 1 ms, and a message has 1 to 1,024 entries", t)
	}
	return nil
}

// rpcTimeout bounds a message to another member, so that a stopped peer holds a connection only for a while.
func (t Timing) rpcTimeout() time.Duration {
	return min(max(5*t.Heartbeat, time.Second), 10*time.Second)
}

// Observer is told how long the stages of replication take. Its methods are called on the write path, so they must not wait.
type Observer interface {
	// EntryCommitted is called on the leader when an entry of so many commands is on a quorum's disks and applied.
	EntryCommitted(commands int, took time.Duration)
	// LogSynced is called when entries were appended to this member's log and synced.
	LogSynced(took time.Duration)
}
