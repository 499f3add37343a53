package nodeindex

import (
	"cmp"
	"fmt"
	"slices"

	queryv1 "github.com/muster-hpc/muster/proto/muster/query/v1"
	"github.com/muster-hpc/muster/proto/nodestatus"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/rpc/internal/privacy"
)

const (
	defaultRows = 100
	// maxRows keeps an answer small; ListNodes returns all nodes in full.
	maxRows = 1000
	// maxListNames bounds the work of expanding a caller's host list.
	maxListNames = 100_000
	// statusCount is the number of values of NodeStatus.
	statusCount = int(queryv1.NodeStatus_NODE_STATUS_RESERVED) + 1
)

// Query answers a request. jobNodes is the host list of the request's job, if it names one. An error says what is wrong with
// the request's host list.
func (s *Snapshot) Query(request *queryv1.GetNodeMapRequest, jobNodes string, viewer *privacy.Viewer) (*queryv1.GetNodeMapResponse, error) {
	excluded, err := s.layout.exclude(request, jobNodes)
	if err != nil {
		return nil, err
	}
	response := &queryv1.GetNodeMapResponse{Total: uint32(len(s.nodes)), Partitions: s.layout.partitions, Info: s.info}
	var counts [statusCount]uint32
	for i, status := range s.statuses {
		if excluded[i] {
			continue
		}
		counts[status]++
		if len(request.Statuses) > 0 && !slices.Contains(request.Statuses, status) {
			excluded[i] = true
			continue
		}
		response.Matched++
	}
	for status, count := range counts {
		if count > 0 {
			response.Counts = append(response.Counts, &queryv1.NodeStatusCount{Status: queryv1.NodeStatus(status), Nodes: count})
		}
	}
	response.Groups = s.describeGroups(excluded)
	for _, i := range s.selectPage(excluded, request) {
		response.Nodes = append(response.Nodes, s.summarise(i, viewer))
	}
	return response, nil
}

// exclude marks the members that fail a filter other than the status.
func (l *layout) exclude(request *queryv1.GetNodeMapRequest, jobNodes string) ([]bool, error) {
	excluded := make([]bool, len(l.members))
	if request.Partition != "" {
		for i := range l.members {
			excluded[i] = !slices.Contains(l.members[i].partitions, request.Partition)
		}
	}
	if request.JobId != 0 {
		members, err := l.findHosts(jobNodes)
		if err != nil {
			return nil, err
		}
		excludeOthers(excluded, members)
	}
	if request.Nodes != "" {
		members, err := l.findAreaOrHosts(request.Nodes)
		if err != nil {
			return nil, err
		}
		excludeOthers(excluded, members)
	}
	return excluded, nil
}

func excludeOthers(excluded []bool, members []int) {
	isMember := make([]bool, len(excluded))
	for _, i := range members {
		isMember[i] = true
	}
	for i := range excluded {
		excluded[i] = excluded[i] || !isMember[i]
	}
}

// findAreaOrHosts prefers a block or switch to a node of the same name, as PlanDrain does.
func (l *layout) findAreaOrHosts(text string) ([]int, error) {
	if members, isArea := l.areas[text]; isArea {
		return members, nil
	}
	return l.findHosts(text)
}

func (l *layout) findHosts(list string) ([]int, error) {
	count, err := notation.Count(list)
	if err != nil {
		return nil, err
	}
	if count > maxListNames {
		return nil, fmt.Errorf("the host list has %d names; the limit is %d", count, maxListNames)
	}
	names, err := notation.Expand(list)
	if err != nil {
		return nil, err
	}
	var members []int
	for _, name := range names {
		if i, isKnown := l.byName[name]; isKnown {
			members = append(members, i)
		}
	}
	return members, nil
}

func (s *Snapshot) describeGroups(excluded []bool) []*queryv1.NodeGroup {
	var described []*queryv1.NodeGroup
	for _, g := range s.layout.groups {
		if !slices.ContainsFunc(g.members, func(i int) bool { return !excluded[i] }) {
			continue
		}
		out := &queryv1.NodeGroup{
			Switches: g.place.Switches, Block: g.place.Block, Partitions: g.partitions, NodeList: g.nodeList,
			Statuses:   make([]queryv1.NodeStatus, len(g.members)),
			UsePercent: make([]uint32, len(g.members)),
		}
		for k, i := range g.members {
			if !excluded[i] {
				out.Statuses[k], out.UsePercent[k] = s.statuses[i], s.usePercent[i]
			}
		}
		described = append(described, out)
	}
	return described
}

// selectPage returns the members of the requested page. Healthy nodes share one rank, so that rows stay in place as jobs come and go.
func (s *Snapshot) selectPage(excluded []bool, request *queryv1.GetNodeMapRequest) []int {
	limit := int(min(cmp.Or(request.Limit, defaultRows), maxRows))
	skip := request.Offset
	var page []int
	const healthyRank = queryv1.NodeStatus_NODE_STATUS_ALLOCATED
	for rank := queryv1.NodeStatus_NODE_STATUS_DOWN; rank <= healthyRank; rank++ {
		for i, status := range s.statuses {
			if excluded[i] || min(status, healthyRank) != rank {
				continue
			}
			if skip > 0 {
				skip--
				continue
			}
			page = append(page, i)
			if len(page) == limit {
				return page
			}
		}
	}
	return page
}

func (s *Snapshot) summarise(i int, viewer *privacy.Viewer) *queryv1.NodeSummary {
	m, node := s.layout.members[i], viewer.Node(s.nodes[i])
	summary := &queryv1.NodeSummary{
		Name: m.name, Status: s.statuses[i], Partitions: m.partitions, Switches: m.place.Switches, Block: m.place.Block,
		Cpus: node.Spec.GetCpus(), CpusAllocated: node.CpusAllocated,
		Gpus:          nodestatus.CountGPUs(node),
		GpusAllocated: uint32(notation.Mask(node.GpusAllocatedMask).Count()),
		GpusUnusable:  uint32(notation.Mask(node.GpusUnusableMask).Count()),
	}
	summary.Reason, summary.ReasonTime = nodestatus.Reason(node, summary.Status)
	for _, owner := range node.Owners {
		id := uint32(owner >> 32)
		if id == 0 {
			summary.PrivateJobs++
		} else if !slices.Contains(summary.JobIds, id) {
			summary.JobIds = append(summary.JobIds, id)
		}
	}
	return summary
}
