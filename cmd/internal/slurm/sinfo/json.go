package sinfo

import (
	"strconv"
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/slurm/document"
	"github.com/muster-hpc/muster/cmd/internal/slurm/record"
	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// object shortens the rows below.
type object = document.Object

// span writes the smallest and the largest of a number.
func span(nodes []*apiv1.Node, of func(*apiv1.NodeSpec) uint64) object {
	low, high := uint64(0), uint64(0)
	for i, n := range nodes {
		v := of(n.GetSpec())
		if i == 0 || v < low {
			low = v
		}
		high = max(high, v)
	}
	return object{{Key: "minimum", Value: low}, {Key: "maximum", Value: high}}
}

func spanned(nodes []*apiv1.Node, of func(*apiv1.NodeSpec) uint32) object {
	return span(nodes, func(s *apiv1.NodeSpec) uint64 { return uint64(of(s)) })
}

// writeJSON prints rows in the dialect of 24.11.
func writeJSON(s *session.Session, groups []*group, cluster string) int {
	partitions := map[*apiv1.Partition]object{} // Each sums up all its nodes, and many rows repeat it.
	rows := document.ElementsOf(groups, func(g *group) object {
		if partitions[g.partition] == nil {
			partitions[g.partition] = document.Partition(g.partition, g.members, g.settings)
		}
		return row(g, partitions[g.partition])
	})
	return document.Print(s, cluster, object{{Key: "sinfo", Value: rows}})
}

func row(g *group, partition object) object {
	hosts, addresses := document.List(), document.List()
	allocated := uint64(0)
	for _, n := range g.nodes {
		hosts = append(hosts, hostName(n))
		addresses = append(addresses, address(n))
		allocated += n.GetMemoryAllocatedMb()
	}
	cpus, nodes := cpuShares(g), nodeShares(g)
	memory := append(span(g.nodes, (*apiv1.NodeSpec).GetMemoryMb), object{
		{Key: "free", Value: freeMemoryObject(g)},
		{Key: "allocated", Value: allocated},
	}...)
	states := document.List()
	feature, gres, used, why := "", "", "", object{{Key: "description", Value: ""}, {Key: "time", Value: 0}, {Key: "user", Value: ""}}
	if len(g.nodes) > 0 {
		states = g.state.Words()
		n := g.nodes[0]
		feature, gres, used = strings.Join(n.GetSpec().GetFeatures(), ","), record.Gres(n), record.GresUsed(n)
		if n.GetReason() != "" {
			why = object{{Key: "description", Value: n.GetReason()}, {Key: "time", Value: n.GetReasonTime().GetSeconds()}, {Key: "user", Value: n.GetReasonBy()}}
		}
	}
	return object{
		{Key: "port", Value: agentPort(g.nodes)},
		{Key: "node", Value: object{{Key: "state", Value: states}}},
		{Key: "nodes", Value: object{
			{Key: "allocated", Value: nodes.Allocated}, {Key: "idle", Value: nodes.Idle}, {Key: "other", Value: nodes.Other},
			{Key: "total", Value: nodes.Total}, {Key: "hostnames", Value: hosts}, {Key: "addresses", Value: addresses}, {Key: "nodes", Value: hosts},
		}},
		{Key: "cpus", Value: append(spanned(g.nodes, (*apiv1.NodeSpec).GetCpus), object{
			{Key: "allocated", Value: cpus.Allocated}, {Key: "idle", Value: cpus.Idle}, {Key: "other", Value: cpus.Other}, {Key: "total", Value: cpus.Total},
			{Key: "load", Value: loadObject(g)},
			{Key: "per_node", Value: object{{Key: "max", Value: document.Infinite()}}},
		}...)},
		{Key: "sockets", Value: spanned(g.nodes, (*apiv1.NodeSpec).GetSockets)},
		{Key: "cores", Value: spanned(g.nodes, (*apiv1.NodeSpec).GetCoresPerSocket)},
		{Key: "threads", Value: spanned(g.nodes, (*apiv1.NodeSpec).GetThreadsPerCore)},
		{Key: "disk", Value: span(g.nodes, (*apiv1.NodeSpec).GetTmpDiskMb)},
		{Key: "memory", Value: memory},
		{Key: "weight", Value: object{{Key: "minimum", Value: 1}, {Key: "maximum", Value: 1}}},
		{Key: "features", Value: object{{Key: "total", Value: feature}, {Key: "active", Value: feature}}},
		{Key: "gres", Value: object{{Key: "total", Value: gres}, {Key: "used", Value: used}}},
		{Key: "cluster", Value: g.cluster},
		{Key: "comment", Value: first((*apiv1.Node).GetComment)(g)},
		{Key: "extra", Value: first((*apiv1.Node).GetExtra)(g)},
		{Key: "reason", Value: why},
		{Key: "reservation", Value: g.reservation},
		{Key: "partition", Value: partition},
	}
}

// agentPort is the port of the first node's agent; 0 if there is none.
func agentPort(nodes []*apiv1.Node) int {
	if len(nodes) == 0 {
		return 0
	}
	address := nodes[0].GetSpec().GetAgentAddress()
	port, _ := strconv.Atoi(address[strings.LastIndexByte(address, ':')+1:]) // 0 for an address without a port
	return port
}
