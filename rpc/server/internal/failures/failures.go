// Package failures makes the report of failures from the state's incidents. It only reads.
package failures

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/ops/host/clustertime"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/internal/privacy"
	"github.com/muster-hpc/muster/rpc/server/internal/core"
	"github.com/muster-hpc/muster/rpc/server/internal/intake"
)

const (
	defaultPeriod = 7 * 24 * time.Hour
	// sameWithin is how far apart the records of one failure may be. A job may hang for that long before it is ended.
	sameWithin = 15 * time.Minute
	// togetherWithin is the same for records with different causes: one fault often raises several conditions.
	togetherWithin      = 30 * time.Second
	maxRows, maxRelated = 1000, 8
	failure             = apiv1.Incident_KIND_FAILURE
)

// Service is apiv1connect.FailureServiceHandler.
type Service struct{ Core *core.Controller }

// ListFailures reports the failures of a period.
func (s Service) ListFailures(ctx context.Context, request *apiv1.ListFailuresRequest) (*apiv1.ListFailuresResponse, error) {
	if err := intake.CheckCount("node names", len(request.Nodes), intake.MaxNames); err != nil {
		return nil, err
	}
	view, err := s.Core.View(ctx, request.Read)
	if err != nil {
		return nil, err
	}
	end := cmp.Or(request.EndTime, timestamppb.New(slices.MaxFunc([]time.Time{clustertime.Now(), view.StateTime().Add(1)}, time.Time.Compare)))
	start := cmp.Or(request.StartTime, timestamppb.New(end.AsTime().Add(-defaultPeriod)))
	if start.CheckValid() != nil || end.CheckValid() != nil || !start.AsTime().Before(end.AsTime()) {
		return nil, intake.Malformed("start_time", "the period must begin before its end")
	}
	records, start := selectRecords(view, start, end, request.Nodes)
	for _, name := range request.Nodes {
		if len(records) == 0 && view.NodeByName(name) == nil { // A removed node may still have records.
			return nil, rpc.Refuse(connect.CodeNotFound, "NODE_UNKNOWN", "node "+name, "there is no node "+name+" in this cluster; `sinfo -N` lists those that have joined")
		}
	}
	incidents := merge(records, selectEndedOutages(fsm.NodeEvents(view).Events))
	report := summarize(incidents, request.Nodes, func(name string) bool { return needsPerson(view.NodeByName(name)) })
	report.StartTime, report.EndTime, report.Info = start, end, s.Core.ReadInfo(view)
	viewer := privacy.For(view, rpc.PrincipalOf(ctx))
	for _, i := range report.Incidents {
		viewer.RedactIncident(i)
	}
	return report, nil
}

// needsPerson also holds for a node that is drained for repeated failures.
func needsPerson(n *apiv1.Node) bool {
	isLemon := n.GetDrain() && n.ReasonBy == "muster" && !n.DrainedByHealth && n.ResumeTime == nil && n.DrainCause == apiv1.DrainCause_DRAIN_CAUSE_UNSPECIFIED
	return isLemon || n.GetRepair().GetState() == apiv1.NodeRepair_STATE_NEEDS_PERSON
}

// selectRecords returns copies, oldest first, and from when they are complete.
func selectRecords(view *fsm.View, start, end *timestamppb.Timestamp, nodes []string) (records []*apiv1.Incident, _ *timestamppb.Timestamp) {
	isWanted, mayLackOlder := setOf(nodes), view.IncidentCount() >= state.MaxIncidents
	for e := range view.Entries(state.EntryIncident) {
		i := e.GetIncident()
		if mayLackOlder && i.Time.AsTime().After(start.AsTime()) {
			start = i.Time
		}
		mayLackOlder = false
		isInPeriod := !i.Time.AsTime().Before(start.AsTime()) && i.Time.AsTime().Before(end.AsTime())
		if isInPeriod && (len(nodes) == 0 || slices.ContainsFunc(i.Nodes, func(name string) bool { return isWanted[name] })) {
			records = append(records, proto.CloneOf(i))
		}
	}
	return records, start
}

// selectEndedOutages leaves out the events after which a node has stayed down, as with a new reason.
func selectEndedOutages(events []*apiv1.NodeEvent) []*apiv1.NodeEvent {
	type moment struct {
		node string
		time time.Time
	}
	goesDown := map[moment]bool{}
	for _, e := range events {
		if e.Down {
			goesDown[moment{e.Node, e.StartTime.AsTime()}] = true
		}
	}
	return slices.DeleteFunc(events, func(e *apiv1.NodeEvent) bool {
		return !e.Down || e.EndTime == nil || goesDown[moment{e.Node, e.EndTime.AsTime()}]
	})
}

func setOf(names []string) map[string]bool {
	set := map[string]bool{}
	for _, name := range names {
		set[name] = true
	}
	return set
}

// findRecoveries returns, by node, times at which it was sound again. records are sorted by time.
//
// A node gets a record of its own only when a fault is new. So a second record of one cause shows that it has recovered in between.
func findRecoveries(records []*apiv1.Incident, outages []*apiv1.NodeEvent) map[string][]time.Time {
	recoveries := map[string][]time.Time{}
	for _, outage := range outages {
		recoveries[outage.Node] = append(recoveries[outage.Node], outage.EndTime.AsTime())
	}
	type fault struct{ node, cause string }
	lastSeen := map[fault]time.Time{}
	for _, i := range records {
		at := i.Time.AsTime()
		switch {
		case i.Kind == apiv1.Incident_KIND_REPAIRED || i.Kind == apiv1.Incident_KIND_REPAIRED_BY_PERSON:
			recoveries[i.Nodes[0]] = append(recoveries[i.Nodes[0]], at)
		case i.Kind == failure && len(i.JobIds) == 0 && len(i.Nodes) == 1:
			f := fault{i.Nodes[0], i.Cause}
			if before, isRepeated := lastSeen[f]; isRepeated { // The record of a job may come a little before that of its node.
				recoveries[f.node] = append(recoveries[f.node], at.Add(-min(togetherWithin, at.Sub(before)/2)))
			}
			lastSeen[f] = at
		}
	}
	return recoveries
}

// merge makes one incident of the records that a failure has left for its nodes and for each of its jobs. A job that fails twice has
// met two incidents.
func merge(records []*apiv1.Incident, outages []*apiv1.NodeEvent) (incidents []*apiv1.Incident) {
	byNode := map[string][]*apiv1.Incident{}
	recoveries := findRecoveries(records, outages)
	isNear := func(node string, a, b *apiv1.Incident) bool {
		first, second := a.Time.AsTime(), b.Time.AsTime()
		isBetween := func(t time.Time) bool { return t.After(first) != t.After(second) }
		apart := first.Sub(second).Abs()
		return (apart <= togetherWithin || apart <= sameWithin && a.Cause == b.Cause) && !slices.ContainsFunc(recoveries[node], isBetween)
	}
	findSame := func(i *apiv1.Incident) *apiv1.Incident {
		for _, node := range i.Nodes {
			for _, known := range slices.Backward(byNode[node]) {
				if isNear(node, known, i) && (len(i.JobIds) == 0 || !slices.Contains(known.JobIds, i.JobIds[0])) {
					return known
				}
			}
		}
		return nil
	}
	// Those of jobs go first: they name all the nodes that failed together.
	slices.SortStableFunc(records, func(a, b *apiv1.Incident) int { return len(b.JobIds) - len(a.JobIds) })
	for _, i := range records {
		if i.Kind != failure {
			incidents = append(incidents, i)
			continue
		}
		same := findSame(i)
		if same == nil {
			same, incidents = i, append(incidents, i)
		} else {
			same.JobIds, same.LostGpuS = append(same.JobIds, i.JobIds...), same.LostGpuS+i.LostGpuS
		}
		for _, node := range i.Nodes {
			if !slices.Contains(same.Nodes, node) {
				same.Nodes = append(same.Nodes, node)
			}
			byNode[node] = append(byNode[node], same)
		}
	}
	slices.SortStableFunc(incidents, func(a, b *apiv1.Incident) int { return a.Time.AsTime().Compare(b.Time.AsTime()) })
	return incidents
}

// sum is a FailureSum with the counts of its related names.
type sum struct {
	*apiv1.FailureSum
	related map[string]int
}

type sums map[string]sum

func (s sums) of(name string) sum {
	if _, isKnown := s[name]; !isKnown {
		s[name] = sum{&apiv1.FailureSum{Name: name}, map[string]int{}}
	}
	return s[name]
}

func (s sum) add(i *apiv1.Incident, lostGPUS uint64, related ...string) {
	switch i.Kind {
	case failure:
		s.Failures, s.Jobs, s.LostGpuS, s.LastTime = s.Failures+1, s.Jobs+uint32(len(i.JobIds)), s.LostGpuS+lostGPUS, i.Time
		for _, name := range related {
			s.related[name]++
		}
	case apiv1.Incident_KIND_REPAIRED:
		s.Repairs++
	default:
	}
}

func (s sums) sorted(compare func(a, b *apiv1.FailureSum) int) (rows []*apiv1.FailureSum) {
	for _, row := range s {
		names := slices.SortedFunc(maps.Keys(row.related), func(a, b string) int { return cmp.Or(row.related[b]-row.related[a], cmp.Compare(a, b)) })
		row.Related = names[:min(len(names), maxRelated)]
		if row.Failures+row.Repairs > 0 || row.NeedsPerson {
			rows = append(rows, row.FailureSum)
		}
	}
	slices.SortFunc(rows, func(a, b *apiv1.FailureSum) int {
		return cmp.Or(compare(a, b), cmp.Compare(b.LostGpuS, a.LostGpuS), cmp.Compare(b.Failures, a.Failures), cmp.Compare(a.Name, b.Name))
	})
	return rows[:min(len(rows), maxRows)]
}

// summarize takes incidents, oldest first. If there are names, only those nodes get rows.
func summarize(incidents []*apiv1.Incident, names []string, needsPerson func(node string) bool) *apiv1.ListFailuresResponse {
	nodes, causes, total, isWanted := sums{}, sums{}, sums{}.of("total"), setOf(names)
	sinceRepairByPerson := map[string]int{}
	for _, i := range incidents {
		total.add(i, i.LostGpuS)
		causes.of(i.Cause).add(i, i.LostGpuS, i.Nodes...)
		for _, name := range i.Nodes {
			if i.Kind == apiv1.Incident_KIND_REPAIRED_BY_PERSON {
				delete(sinceRepairByPerson, name)
			} else if i.Kind == failure {
				sinceRepairByPerson[name]++
			}
			if len(names) == 0 || isWanted[name] {
				nodes.of(name).add(i, i.LostGpuS/uint64(len(i.Nodes)), i.Cause)
				nodes.of(name).NeedsPerson = needsPerson(name)
			}
		}
	}
	slices.Reverse(incidents)
	return &apiv1.ListFailuresResponse{
		Incidents: incidents[:min(len(incidents), maxRows)], Total: total.FailureSum,
		Causes: causes.sorted(func(_, _ *apiv1.FailureSum) int { return 0 }),
		Nodes: nodes.sorted(func(a, b *apiv1.FailureSum) int {
			switch {
			case a.NeedsPerson == b.NeedsPerson:
				return sinceRepairByPerson[b.Name] - sinceRepairByPerson[a.Name]
			case a.NeedsPerson:
				return -1
			}
			return 1
		}),
	}
}
