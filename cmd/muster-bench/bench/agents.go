package bench

import (
	"context"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/tools/dev"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const (
	// agentsSettle is the rest after the joins and launches, and agentsWatched how long the steady load is then measured.
	agentsSettle  = 5 * time.Second
	agentsWatched = 25 * time.Second
	// failoverWatched is how long leases and jobs are watched after the leader is killed: more than the default lease and fence window.
	failoverWatched = 20 * time.Second
	// standbyPerAgent is added to it, for the agents to connect to a standby controller again.
	standbyPerAgent = 12 * time.Millisecond
	// failovers is how often the leader is killed.
	failovers = 3
	// outageLength is how long all controllers are down: past the deadline of every lease, and over several rounds of the witnesses.
	outageLength = 45 * time.Second
	// nodesPerJob is the size of the jobs. The loss of any one node would end the attempt on all of them.
	nodesPerJob = 250
)

// agentsCluster has three controllers with the production timing, and one real node. The default lease and timeouts are stretched.
func agentsCluster(o Options) dev.Options {
	defaults, stretch := state.Defaults(nil), uint32(o.Stretch)
	return dev.Options{Nodes: 1, Timing: "production", Settings: &apiv1.Settings{
		LeaseMs:          stretch * defaults.LeaseMs,
		FenceWindowMs:    stretch * defaults.FenceWindowMs,
		LostAfterMs:      stretch * defaults.LostAfterMs,
		PrepareTimeoutMs: stretch * defaults.PrepareTimeoutMs,
	}}
}

// agents measures what simulated nodes cost the controllers, and whether their leases and jobs survive the loss of the leader and of all
// controllers.
func agents(ctx context.Context, r *run) error {
	f := &fleet{agents: r.Agents, say: r.say, saidAt: time.Now()}
	defer f.stop()
	begin := time.Now()
	if err := f.start(ctx, r); err != nil {
		return err
	}
	if err := f.awaitAll(ctx, censusRequest{}, "have a lease", func(c census) int { return c.Leased }); err != nil {
		return err
	}
	r.tell("joining", "s", time.Since(begin).Seconds())
	r.say("%d simulated agents have a lease after %.0f s", r.Agents, time.Since(begin).Seconds())
	if err := f.awaitAll(ctx, censusRequest{}, "have witnesses", func(c census) int { return c.WithWitnesses }); err != nil {
		return err
	}
	if !r.Idle {
		if err := r.fillNodes(ctx, f); err != nil {
			return err
		}
	}
	if err := f.awaitAll(ctx, censusRequest{}, "have a standby connection", func(c census) int { return c.WithStandby }); err != nil {
		return err
	}
	if err := rest(ctx, agentsSettle); err != nil {
		return err
	}
	if err := r.measureSteadyLoad(ctx, f); err != nil {
		return err
	}
	if err := r.measureLeaderLosses(ctx, f); err != nil {
		return err
	}
	return r.measureOutage(ctx, f)
}

// fillNodes starts jobs with --requeue, one after the other, until each simulated node runs one.
func (r *run) fillNodes(ctx context.Context, f *fleet) error {
	begin := time.Now()
	for free := r.Agents; free > 0; {
		nodes := min(nodesPerJob, free)
		free -= nodes
		job := submission("requeue", false)
		job.Spec.Requeue, job.Spec.AutomaticRecovery = true, true
		job.Spec.Resources = &apiv1.ResourceRequest{NodesMin: uint32(nodes), Ntasks: uint32(nodes), CpusPerTask: simulatedCPUs, Constraint: simulatedFeature}
		if _, err := submitForID(ctx, r.api, job); err != nil {
			return err
		}
		if err := f.awaitAll(ctx, censusRequest{}, "run a job and reach their witnesses, or have no job yet", func(c census) int { return c.Connected + free }); err != nil {
			return err
		}
	}
	r.say("each runs a job with --requeue after another %.0f s", time.Since(begin).Seconds())
	return nil
}

// loadSample is what has been used up to one moment.
type loadSample struct {
	at      time.Time
	cluster []usage
	agents  usage
	index   uint64
	// census counts from the sample before.
	census census
}

func (r *run) sampleLoad(ctx context.Context, f *fleet) (s loadSample, err error) {
	if s.index, err = r.index(ctx); err != nil {
		return s, err
	}
	if s.cluster, err = r.usages(ctx); err != nil {
		return s, err
	}
	if s.agents, err = f.usage(); err != nil {
		return s, err
	}
	s.at = time.Now()
	s.census, err = f.takeCensus(censusRequest{Reset: true})
	return s, err
}

func (r *run) measureSteadyLoad(ctx context.Context, f *fleet) error {
	before, err := r.sampleLoad(ctx, f)
	if err != nil {
		return err
	}
	r.addMustBeZero("leases_expired_while_starting", before.census.ExpiredLeases)
	r.say("measuring for %v", agentsWatched)
	if err := rest(ctx, agentsWatched); err != nil {
		return err
	}
	after, err := r.sampleLoad(ctx, f)
	if err != nil {
		return err
	}
	span := after.at.Sub(before.at)
	leader, _ := spent(before.cluster, after.cluster, isLeader)
	followers, _ := spent(before.cluster, after.cluster, isFollower)
	minutes := float64(r.Agents) * span.Minutes()
	r.tell("leader_per_agent_minute", "CPU ms", 1000*leader/minutes)
	r.tell("followers_per_agent_minute", "CPU ms", 1000*followers/minutes)
	r.tell("agents_per_agent_minute", "CPU ms", 1000*(after.agents.cpu-before.agents.cpu)/minutes)
	r.tell("cores_of_controllers", "", (leader+followers)/span.Seconds())
	r.tell("memory_of_leader", "MB", peak(after.cluster, isLeader))
	r.tell("memory_of_followers", "MB", peak(after.cluster, isFollower))
	r.tell("memory_of_agents", "MB", after.agents.presentMB)
	r.tell("syncs_per_agent_minute", "", float64(after.census.Syncs)/minutes)
	r.tell("log_entries", "1/s", float64(after.index-before.index)/span.Seconds())
	r.tell("syncs", "1/s", float64(after.census.Syncs)/span.Seconds())
	r.tell("syncs_failed", "1/s", float64(after.census.FailedSyncs)/span.Seconds())
	r.tell("least_lease_left", "s", after.census.LeastLease.Seconds())
	r.addMustBeZero("leases_lost", after.census.ExpiredLeases)
	return nil
}

func (r *run) addMustBeZero(name string, count int) {
	r.add(name, "", 0, false, []float64{float64(count)})
}

// index is the Raft index of the newest state that a controller answers with.
func (r *run) index(ctx context.Context) (uint64, error) {
	status, err := r.cluster.Status(ctx)
	newest := uint64(0)
	for _, p := range status.Processes {
		newest = max(newest, p.Index)
	}
	return newest, err
}

// rest waits.
func rest(ctx context.Context, d time.Duration) error {
	if !wake.Sleep(ctx, d) {
		return context.Cause(ctx)
	}
	return nil
}
