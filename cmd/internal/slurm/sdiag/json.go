package sdiag

import (
	"slices"

	"github.com/muster-hpc/muster/cmd/internal/slurm/document"
	"github.com/muster-hpc/muster/cmd/internal/slurm/record"
)

// object returns every member of v0.0.42_stats_msg.
func (f *statistics) object() document.Object {
	s := f.scheduler
	counts := func(count uint64, keys ...string) (members document.Object) {
		for _, key := range keys {
			members = append(members, document.Pair{Key: key, Value: count})
		}
		return members
	}
	zeroMembers := func(keys ...string) document.Object { return counts(0, keys...) } // counters that Muster does not keep
	complete, incomplete := counts(s.GetPasses()-s.GetIncompletePasses(), "end_job_queue"), s.GetIncompletePasses()
	return slices.Concat(
		document.Object{
			{Key: "parts_packed", Value: 1},
			{Key: "req_time", Value: document.Moment(f.now)},
			{Key: "req_time_start", Value: document.Moment(record.At(s.GetSince()))},
			{Key: "server_thread_count", Value: f.calls.GetActive()},
			{Key: "jobs_submitted", Value: f.submitted},
			{Key: "jobs_started", Value: s.GetPlaced()},
			{Key: "jobs_completed", Value: f.completed},
			{Key: "jobs_canceled", Value: f.canceled},
			{Key: "jobs_failed", Value: f.failed},
			{Key: "jobs_running", Value: f.running},
			{Key: "job_states_ts", Value: document.Moment(f.now)},
			{Key: "bf_when_last_cycle", Value: document.Moment(record.At(s.GetLastPassTime()))},
			{Key: "bf_active", Value: false},
		},
		counts(f.pending, "jobs_pending", "schedule_queue_length", "bf_queue_len"),
		counts(s.GetPasses(), "schedule_cycle_total", "bf_cycle_counter"),
		counts(f.passesPerMinute(), "schedule_cycle_per_minute"),
		counts(s.GetLastPassUs(), "schedule_cycle_last", "bf_cycle_last"),
		counts(s.GetMaxPassUs(), "schedule_cycle_max", "bf_cycle_max"),
		counts(s.GetTotalPassUs(), "schedule_cycle_sum", "bf_cycle_sum"),
		counts(f.perPass(s.GetTotalPassUs()), "schedule_cycle_mean", "bf_cycle_mean"),
		counts(s.GetLastConsidered(), "bf_last_depth", "bf_last_depth_try"),
		counts(s.GetTotalConsidered(), "schedule_cycle_depth", "bf_depth_sum", "bf_depth_try_sum"),
		counts(f.perPass(s.GetTotalConsidered()), "schedule_cycle_mean_depth", "bf_depth_mean", "bf_depth_mean_try"),
		counts(s.GetBackfilled(), "bf_backfilled_jobs", "bf_last_backfilled_jobs"),
		counts(s.GetTotalQueued(), "bf_queue_len_sum"),
		counts(f.perPass(s.GetTotalQueued()), "bf_queue_len_mean"),
		counts(s.GetLastReservations(), "bf_table_size"),
		counts(s.GetTotalReservations(), "bf_table_size_sum"),
		counts(f.perPass(s.GetTotalReservations()), "bf_table_size_mean"),
		zeroMembers("agent_queue_size", "agent_count", "agent_thread_count", "dbd_agent_queue_size", "gettimeofday_latency", "bf_backfilled_het_jobs"),
		document.Object{
			{Key: "schedule_exit", Value: slices.Concat(complete, counts(incomplete, "default_queue_depth"),
				zeroMembers("max_job_start", "max_rpc_cnt", "max_sched_time", "licenses"))},
			{Key: "bf_exit", Value: slices.Concat(complete, counts(incomplete, "bf_max_job_test"),
				zeroMembers("bf_max_job_start", "bf_max_time", "bf_node_space_size", "state_changed"))},
			{Key: "rpcs_by_message_type", Value: callObjects(f.calls.GetMethods(), "message_type", "type_id",
				zeroMembers("queued", "dropped", "cycle_last", "cycle_max"))},
			{Key: "rpcs_by_user", Value: callObjects(f.calls.GetUsers(), "user", "user_id", nil)},
			{Key: "pending_rpcs", Value: document.List()},
			{Key: "pending_rpcs_by_hostlist", Value: document.List()},
		})
}
