package bench

import (
	"context"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/daemon/localcluster"
)

// measureLeaderLosses kills the leader several times. Each comes back before the next is killed.
func (r *run) measureLeaderLosses(ctx context.Context, f *fleet) error {
	var toSubmission, toLeases []float64
	for range failovers {
		if err := f.collectGarbage(); err != nil {
			return err
		}
		leader, err := r.cluster.Leader(ctx)
		if err != nil {
			return err
		}
		r.say("killing the leader %s", leader)
		begin := time.Now()
		if _, err := r.cluster.Kill(ctx, leader, false); err != nil {
			return err
		}
		sinceKill := censusRequest{RenewedSince: time.Now()}
		if err := submitMany(ctx, r.api, 1, "failover", true); err != nil {
			return err
		}
		toSubmission = append(toSubmission, time.Since(begin).Seconds())
		if err := f.awaitAll(ctx, sinceKill, "have a lease of the new leader", func(c census) int { return c.Renewed }); err != nil {
			return err
		}
		toLeases = append(toLeases, time.Since(begin).Seconds())
		if _, err := r.cluster.Start(ctx, leader, ""); err != nil {
			return err
		}
		if err := rest(ctx, time.Duration(r.Stretch)*failoverWatched+time.Duration(r.Agents)*standbyPerAgent-time.Since(begin)); err != nil {
			return err
		}
		soFar, err := f.takeCensus(censusRequest{})
		if err != nil {
			return err
		}
		r.say("so far %d leases have expired, at most %d on one node; %d nodes have self-fenced, and %d were lost",
			soFar.ExpiredLeases, soFar.MostExpiries, soFar.SelfFenced, soFar.Rejoins)
	}
	after, err := f.takeCensus(censusRequest{Reset: true})
	if err != nil {
		return err
	}
	r.tell("leader_killed_to_submission", "s", toSubmission...)
	r.tell("leader_killed_to_all_leases", "s", toLeases...)
	r.tell("syncs_failed_in_failover", "", float64(after.FailedSyncs))
	r.tell("least_lease_left_in_failover", "s", after.LeastLease.Seconds())
	r.tell("attempts_running", "", float64(after.Running))
	r.addMustBeZero("leases_late_in_failover", after.ExpiredLeases)
	r.addMustBeZero("nodes_past_fencing_deadline", after.SelfFenced)
	r.addMustBeZero("attempts_ended_or_restarted", after.EndedAttempts)
	r.addMustBeZero("nodes_lost", after.Rejoins)
	return nil
}

// measureOutage kills all controllers, starts them again, and watches until every agent has had a lease for a while.
func (r *run) measureOutage(ctx context.Context, f *fleet) error {
	if err := f.collectGarbage(); err != nil {
		return err
	}
	status, err := r.cluster.Status(ctx)
	if err != nil {
		return err
	}
	r.say("killing all controllers for %v", time.Duration(r.Stretch)*outageLength)
	var controllers []string
	for _, p := range status.Processes {
		if p.Role != localcluster.RoleController {
			continue
		}
		controllers = append(controllers, p.Name)
		if _, err := r.cluster.Kill(ctx, p.Name, false); err != nil {
			return err
		}
	}
	if err := rest(ctx, time.Duration(r.Stretch)*outageLength); err != nil {
		return err
	}
	begin := time.Now()
	for _, name := range controllers {
		if _, err := r.cluster.Start(ctx, name, ""); err != nil {
			return err
		}
	}
	if err := f.awaitAll(ctx, censusRequest{RenewedSince: begin}, "have a lease again", func(c census) int { return c.Renewed }); err != nil {
		return err
	}
	r.tell("outage_over_to_all_leases", "s", time.Since(begin).Seconds())
	during, err := f.takeCensus(censusRequest{Reset: true})
	if err != nil {
		return err
	}
	if err := rest(ctx, time.Duration(r.Stretch)*failoverWatched); err != nil {
		return err
	}
	after, err := f.takeCensus(censusRequest{})
	if err != nil {
		return err
	}
	if !r.Idle {
		r.tell("least_time_to_deadline_in_outage", "s", during.LeastDeadline.Seconds())
	}
	r.tell("attempts_running_after_outage", "", float64(after.Running))
	r.addMustBeZero("nodes_self_fenced_in_outage", during.SelfFenced+after.SelfFenced)
	r.addMustBeZero("attempts_ended_by_outage", during.EndedAttempts+after.EndedAttempts)
	r.addMustBeZero("leases_expired_again_in_return", during.ExpiredLeases-r.Agents)
	r.addMustBeZero("leases_expired_after_outage", after.ExpiredLeases)
	return nil
}
