package sreport

import (
	"cmp"
	"context"
	"slices"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/cmd/internal/slurm/fetch"
	"github.com/muster-hpc/muster/cmd/internal/slurm/record"
	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
)

const rootAccount = "root"

// group is the jobs of one association and size class.
type group struct {
	account, user string
	size          int
}

type sum struct {
	used amounts
	jobs int
}

// usage is what every report is made from.
type usage struct {
	cluster string
	// start and end are the period; end is not in the future.
	start, end time.Time
	groups     map[group]*sum
	// allocated is the time of all jobs, and capacity that of all nodes.
	allocated, capacity amounts
	// nodes has the resources of each present node.
	nodes map[string]amounts
	// down is the time for which those nodes were down.
	down amounts
	// parents has the parent of each account that exists.
	parents map[string]string
}

func readUsage(ctx context.Context, s *session.Session, cluster session.Cluster, q *query) (*usage, error) {
	u := &usage{cluster: cluster.ClusterName(), start: q.start, end: q.end, groups: map[group]*sum{}, parents: map[string]string{}}
	accounts, err := cluster.Accounts().ListAccounts(ctx, &apiv1.ListAccountsRequest{})
	if err != nil {
		return nil, err
	}
	for _, account := range accounts.GetAccounts() {
		u.parents[account.GetName()] = account.GetParent()
	}
	if err := u.readCapacity(ctx, cluster); err != nil {
		return nil, err
	}
	filter := &apiv1.JobFilter{
		EndedSince: timestamppb.New(u.start), SubmittedBefore: timestamppb.New(u.end),
		Partitions: q.partitions, Nodes: q.nodes, JobIds: q.jobs,
	}
	view := &record.View{Names: s}
	for token := ""; ; {
		page, err := cluster.Jobs().ListJobs(ctx, &apiv1.ListJobsRequest{Filter: filter, Brief: true, Page: &apiv1.Page{Size: pageSize, Token: token}})
		if err != nil {
			return nil, err
		}
		for _, job := range page.GetJobs() {
			if len(q.gids) > 0 && !slices.Contains(q.gids, job.GetOwner().GetGid()) {
				continue
			}
			if err := u.addJob(ctx, cluster, &record.Row{Job: job, View: view}, q.sizes); err != nil {
				return nil, err
			}
		}
		if token = page.GetNextToken(); token == "" {
			break
		}
	}
	for i := range u.capacity { // Removed nodes are in the jobs' time only.
		u.capacity[i] = max(u.capacity[i], u.allocated[i])
	}
	return u, nil
}

// pageSize is the server's default.
const pageSize = 10_000

// readCapacity counts today's nodes for the whole period, and ends the period now at the latest.
func (u *usage) readCapacity(ctx context.Context, cluster session.Cluster) error {
	answer, err := cluster.Cluster().ListNodes(ctx, &apiv1.ListNodesRequest{})
	if err != nil {
		return err
	}
	if now := fetch.StateTime(answer.GetInfo()).Truncate(time.Second); now.Before(u.end) {
		u.end = now
	}
	if u.end.Before(u.start) {
		u.end = u.start
	}
	u.nodes = map[string]amounts{}
	for _, node := range answer.GetNodes() {
		spec := node.GetSpec()
		held := newAmounts(float64(spec.GetCpus()), float64(spec.GetMemoryMb()), 1, float64(len(record.GPUsOf(spec))))
		u.capacity.add(held, u.end.Sub(u.start).Seconds())
		u.nodes[spec.GetName()] = held
	}
	return nil
}

// readDowntime adds up the node events of the period. It returns the time before which events are missing, or nil.
func (u *usage) readDowntime(ctx context.Context, cluster session.Cluster) (*timestamppb.Timestamp, error) {
	request := &apiv1.ListNodesRequest{EventsStartTime: timestamppb.New(u.start)}
	answer, err := cluster.Cluster().ListNodes(ctx, request)
	if err != nil {
		return nil, err
	}
	for _, event := range answer.GetEvents().GetEvents() {
		if event.GetDown() {
			u.down.add(u.nodes[event.GetNode()], u.overlap(event.GetStartTime(), event.GetEndTime()))
		}
	}
	for i := range u.down { // A job may hold a node that is down, and that time counts as allocated.
		u.down[i] = min(u.down[i], u.capacity[i]-u.allocated[i])
	}
	return answer.GetEvents().GetCompleteTime(), nil
}

func (u *usage) addJob(ctx context.Context, cluster session.Cluster, row *record.Row, sizes []uint32) error {
	used, err := u.measureJob(ctx, cluster, row)
	if err != nil || used[nodes] == 0 {
		return err
	}
	size, isFirstOfClass := slices.BinarySearch(sizes, row.CPUs())
	if isFirstOfClass {
		size++
	}
	key := group{account: cmp.Or(row.Job.GetSpec().GetAccount(), rootAccount), user: row.User(), size: size}
	if u.groups[key] == nil {
		u.groups[key] = &sum{}
	}
	u.groups[key].used.add(used, 1)
	u.groups[key].jobs++
	u.allocated.add(used, 1)
	return nil
}

// measureJob returns a job's resource time in the period. Only a job with an earlier attempt or a change of nodes costs a call.
func (u *usage) measureJob(ctx context.Context, cluster session.Cluster, row *record.Row) (amounts, error) {
	var used amounts
	status := row.Job.GetStatus()
	isRequeued := status.GetAttempt() > 0 && row.Pending()
	if status.GetAttempt() <= 1 && status.GetRestarts() == 0 && !isRequeued && status.GetNodeChange() == nil {
		held := newAmounts(float64(status.GetNumCpus()), float64(status.GetMemoryMb()), float64(status.GetNumNodes()), float64(status.GetNumGpus()))
		held[billing] = float64(row.Billing())
		used.add(held, u.overlap(status.GetStartTime(), status.GetEndTime()))
		return used, nil
	}
	detail, err := cluster.Jobs().GetJob(ctx, &apiv1.GetJobRequest{JobId: row.Job.GetId()})
	if err != nil && connect.CodeOf(err) != connect.CodeNotFound { // It may have expired meanwhile.
		return used, err
	}
	for _, attempt := range detail.GetAttempts() {
		seconds := u.overlap(attempt.GetStartTime(), attempt.GetEndTime())
		for _, alike := range attempt.GetPlacement().GetGroups() {
			cpuCount, gpuCount := notation.Mask(alike.GetCpuMask()).Count(), notation.Mask(alike.GetGpuMask()).Count()
			perNode := newAmounts(float64(cpuCount), float64(alike.GetMemoryMb()), 1, float64(gpuCount))
			used.add(perNode, seconds*float64(len(alike.GetNodes())))
		}
		for _, change := range attempt.GetMembership().GetChanges() {
			before := u.overlap(attempt.GetStartTime(), change.GetTime())
			used.add(amountsOfNodes(change.GetReleased()), before)
			used.add(amountsOfNodes(change.GetAdded()), -before)
		}
	}
	if status.GetNumCpus() > 0 { // Only the last placement has a price. Earlier ones pay the same for each CPU.
		used[billing] *= float64(row.Billing()) / float64(status.GetNumCpus())
	}
	return used, nil
}

func amountsOfNodes(r *apiv1.ReleasedResources) amounts {
	return newAmounts(float64(r.GetCpus()), float64(r.GetMemoryMb()), float64(r.GetNodes()), float64(r.GetGpus()))
}

// overlap returns the seconds of an allocation that lie in the period. Without an end it still runs.
func (u *usage) overlap(start, end *timestamppb.Timestamp) float64 {
	if start == nil {
		return 0
	}
	from, to := u.start, u.end
	if start.AsTime().After(from) {
		from = start.AsTime()
	}
	if end != nil && end.AsTime().Before(to) {
		to = end.AsTime()
	}
	return max(0, to.Sub(from).Seconds())
}

// lineage returns the accounts from root down to an account. An account that does not exist lies below root.
func (u *usage) lineage(account string) []string {
	path := []string{account}
	for account != rootAccount && len(path) <= len(u.parents)+1 {
		account = cmp.Or(u.parents[account], rootAccount)
		path = append(path, account)
	}
	slices.Reverse(path)
	return path
}
