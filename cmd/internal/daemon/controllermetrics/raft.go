package controllermetrics

import (
	"cmp"
	"context"
	"sync/atomic"
	"time"

	"go.opentelemetry.io/otel/attribute"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/replica"
	"github.com/muster-hpc/muster/ops/telemetry/metrics"
)

const (
	// sampleInterval is well below any scrape interval. Raft's locks are taken at this rate, however often metrics are read.
	sampleInterval = time.Second
	// unreachableAfter is several times the longest pause between Raft's heartbeats.
	unreachableAfter = 3 * time.Second
)

var (
	raftIsLeader       = metrics.Family{Name: "muster_raft_is_leader", Help: "1 if this controller is the leader."}
	raftHasLeader      = metrics.Family{Name: "muster_raft_has_leader", Help: "1 if this controller knows a leader."}
	raftTerm           = metrics.Family{Name: "muster_raft_term", Help: "Raft term, which rises with each election."}
	raftAppliedIndex   = metrics.Family{Name: "muster_raft_applied_index", Help: "Index of the last log entry that was applied."}
	raftVoters         = metrics.Family{Name: "muster_raft_voters", Help: "Controllers that vote."}
	raftReachable      = metrics.Family{Name: "muster_raft_reachable_voters", Help: "Voters that answer the leader, itself included."}
	raftFollowerLag    = metrics.Family{Name: "muster_raft_follower_lag_entries", Help: "Log entries that a follower lacks."}
	raftCommands       = metrics.Family{Name: "muster_raft_commands_total", Help: "Commands that this controller committed as leader."}
	raftCommitDuration = metrics.Family{Name: "muster_raft_commit_duration_seconds", Help: "Time to replicate and apply a log entry."}
	raftFsyncDuration  = metrics.Family{Name: "muster_raft_fsync_duration_seconds", Help: "Time to append to the log and sync it."}
	raftPendingWrite   = metrics.Family{Name: "muster_raft_pending_write_seconds", Help: "Age of the oldest unfinished write to the log."}
	quarantined        = metrics.Family{Name: "muster_controller_quarantined", Help: "1 if the controller's state is damaged or has diverged."}
	diskFull           = metrics.Family{Name: "muster_controller_disk_full", Help: "1 if the controller's disk is full."}
)

// EntryCommitted is part of replica.Observer.
func (m *Metrics) EntryCommitted(commands int, took time.Duration) {
	m.commands.Add(context.Background(), int64(commands))
	m.commitDuration.Record(context.Background(), took.Seconds())
}

// LogSynced is part of replica.Observer.
func (m *Metrics) LogSynced(took time.Duration) {
	m.fsyncDuration.Record(context.Background(), took.Seconds())
}

// raftSample is what can only be read under Raft's locks, or depends on earlier samples.
type raftSample struct {
	leader        replica.Leader
	servers       []replica.Server
	isQuarantined bool
	writeAge      time.Duration
	archiveWait   archiveWait
}

// raftSampler takes Raft's locks at a fixed rate, however often metrics are read.
type raftSampler struct {
	member Member
	latest atomic.Pointer[raftSample]
}

func (s *raftSampler) takeSample() {
	var wait archiveWait
	if last := s.latest.Load(); last != nil {
		wait = last.archiveWait
	}
	s.latest.Store(&raftSample{
		leader:        s.member.Leader(),
		servers:       s.member.Servers(),
		isQuarantined: s.member.Quarantined() != "",
		writeAge:      s.member.WriteAge(),
		archiveWait:   wait.next(s.member.View().Archive()),
	})
}

func (s *raftSampler) run(ctx context.Context) {
	ticker := time.NewTicker(sampleInterval)
	defer ticker.Stop()
	for {
		leaderChanged := s.member.LeaderChanged()
		s.takeSample()
		select {
		case <-ticker.C:
		case <-leaderChanged:
		case <-ctx.Done():
			return
		}
	}
}

func collectMember(batch *metrics.Batch, member Member, sample *raftSample) {
	voters := 0
	for _, server := range sample.servers {
		if server.Voter {
			voters++
		}
	}
	batch.Flag(raftIsLeader, sample.leader.IsSelf)
	batch.Flag(raftHasLeader, sample.leader.ID != "")
	batch.Gauge(raftTerm, float64(sample.leader.Term))
	batch.Gauge(raftVoters, float64(voters))
	batch.Gauge(raftAppliedIndex, float64(member.Applied()))
	batch.Gauge(raftPendingWrite, sample.writeAge.Seconds())
	batch.Flag(quarantined, sample.isQuarantined)
	batch.Flag(diskFull, member.DiskFull())
}

// collectFollowers reports what only the leader knows of the other controllers.
func collectFollowers(batch *metrics.Batch, view *fsm.View, sample *raftSample) {
	if !sample.leader.IsSelf {
		return
	}
	var lastIndex uint64
	for _, server := range sample.servers {
		lastIndex = max(lastIndex, server.LastIndex)
	}
	reachable := 0
	lags := map[string]uint64{} // a rebuilt controller may be a member twice for a moment
	for _, server := range sample.servers {
		hasAnswered := server.LastContact >= 0
		if server.Voter && hasAnswered && server.LastContact < unreachableAfter {
			reachable++
		}
		if hasAnswered && server.ID != sample.leader.ID {
			name := cmp.Or(view.Member(server.ID).GetName(), server.Address)
			lags[name] = max(lags[name], lastIndex-server.LastIndex)
		}
	}
	batch.Gauge(raftReachable, float64(reachable))
	for name, lag := range lags {
		batch.Gauge(raftFollowerLag, float64(lag), attribute.String("controller", name))
	}
}
