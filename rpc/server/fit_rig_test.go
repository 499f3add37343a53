package server

import (
	"context"
	"fmt"
	"syscall"
	"testing"
	"time"

	"github.com/muster-hpc/muster/fsm"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/client"
)

// fitRig is one server with the real state machine and the real fit check. It has no sockets and places no job.
type fitRig struct {
	*cluster
	server *Server
	ctx    context.Context
}

var fitUser = &apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_USER, Uid: 1000, Gid: 100, Name: "alice"}

func newFitRig(t testing.TB, featureLevel uint32, partitions ...*apiv1.Partition) *fitRig {
	machine := fsm.New()
	c := &cluster{t: t, term: 1, changed: make(chan struct{})}
	c.leader = &fakeReplica{cluster: c, name: "c1", machine: machine, view: machine.Publish(), published: make(chan struct{})}
	c.members = []*fakeReplica{c.leader}
	server := New(Config{
		Replica: c.leader, Self: c.leader.self(), Peers: NewPeers(client.OpenDirect(client.Direct{}), c.leader, nil),
		Control: &fakeControl{replica: c.leader},
	})
	t.Cleanup(server.core.Stop)
	c.apply(memberPrincipal, &logv1.Command{Level: featureLevel, Op: &logv1.Command_Bootstrap{Bootstrap: &logv1.Bootstrap{
		ClusterId: "cluster-1", Incarnation: 1, Configuration: &apiv1.Configuration{ClusterName: "test", Partitions: partitions}}}})
	return &fitRig{cluster: c, server: server, ctx: rpc.WithPrincipal(t.Context(), fitUser)}
}

func mainPartition() *apiv1.Partition {
	return &apiv1.Partition{Name: "main", Nodes: "ALL", IsDefault: true}
}

// gpuNode has 64 CPUs, 512G of memory and 8 GPUs.
func gpuNode(name string) *apiv1.NodeSpec {
	spec := &apiv1.NodeSpec{Name: name, AgentAddress: name + ":7", TaskAddress: name, Cpus: 64, MemoryMb: 512 << 10, Features: []string{"ib"}}
	for i := range uint32(8) {
		spec.Gpus = append(spec.Gpus, &apiv1.Gpu{Index: i, Type: "h100"})
	}
	return spec
}

// register lets a node join, or report other hardware.
func (r *fitRig) register(spec *apiv1.NodeSpec) {
	r.apply(memberPrincipal, &logv1.Command{Op: &logv1.Command_JoinNode{JoinNode: &logv1.JoinNode{
		Spec: spec, Instance: instance(spec.Name), TakesOver: true}}})
	if r.cluster.leader.View().NodeByName(spec.Name).GetShortfall() != nil { // The test has made the node smaller on purpose.
		accept := &logv1.AdministerNodes_AcceptHardware{AcceptHardware: &apiv1.AcceptHardwareRequest{Names: []string{spec.Name}}}
		r.apply(memberPrincipal, &logv1.Command{Op: &logv1.Command_AdministerNodes{AdministerNodes: &logv1.AdministerNodes{Request: accept}}})
	}
}

func (r *fitRig) registerGPUNodes(count int) {
	for i := range count {
		r.register(gpuNode(fmt.Sprintf("n%d", i+1)))
	}
}

func (r *fitRig) configure(configuration *apiv1.Configuration) {
	configuration.ClusterName = "test"
	r.apply(memberPrincipal, &logv1.Command{Op: &logv1.Command_Configure{Configure: &logv1.Configure{Configuration: configuration}}})
}

func runJob(resources *apiv1.ResourceRequest, partitions ...string) *apiv1.JobSpec {
	return &apiv1.JobSpec{Kind: apiv1.JobKind_JOB_KIND_RUN, Args: []string{"true"}, WorkDir: "/", Resources: resources, Partitions: partitions}
}

// submit sends jobs in one request.
func (r *fitRig) submit(specs ...*apiv1.JobSpec) []*apiv1.SubmitResult {
	r.t.Helper()
	request := &apiv1.SubmitJobsRequest{RequestId: client.NewRequestID()}
	for _, spec := range specs {
		request.Jobs = append(request.Jobs, &apiv1.JobSubmission{Spec: spec})
	}
	response, err := r.server.changes.SubmitJobs(r.ctx, request)
	if err != nil {
		r.t.Fatal(err)
	}
	return response.Results
}

// BenchmarkSubmitWithFitCheck submits 100 jobs per request, from the server's handler through Apply. Use a fixed count, such as
// -benchtime=200x: the jobs stay in the queue.
func BenchmarkSubmitWithFitCheck(b *testing.B) {
	const jobsPerRequest = 100
	for _, nodes := range []int{16, 10_000} {
		for _, load := range []struct {
			name      string
			request   func(job int) *apiv1.ResourceRequest
			nodeJoins bool
		}{
			{name: "one-class", request: func(int) *apiv1.ResourceRequest { return &apiv1.ResourceRequest{NodesMin: 2, GpusPerNode: 8} }},
			{name: "constraint", request: func(int) *apiv1.ResourceRequest { return &apiv1.ResourceRequest{NodesMin: 2, Constraint: "ib"} }},
			{name: "all-different", request: func(job int) *apiv1.ResourceRequest {
				return &apiv1.ResourceRequest{MemoryPerNodeMb: uint64(job%500_000 + 1)}
			}},
			{name: "nodes-joining", nodeJoins: true, request: func(int) *apiv1.ResourceRequest { return &apiv1.ResourceRequest{GpusPerNode: 8} }},
		} {
			b.Run(fmt.Sprintf("nodes=%d/%s", nodes, load.name), func(b *testing.B) {
				r := newFitRig(b, fsm.MaxLevel, mainPartition())
				r.registerGPUNodes(nodes)
				r.submit(runJob(load.request(0)))
				jobs, before := 0, cpuTime(b)
				for b.Loop() {
					if load.nodeJoins {
						r.register(gpuNode(fmt.Sprintf("new%d", jobs)))
					}
					specs := make([]*apiv1.JobSpec, jobsPerRequest)
					for i := range specs {
						jobs++
						specs[i] = runJob(load.request(jobs))
					}
					if refusal := r.submit(specs...)[0].Refusal; refusal != nil {
						b.Fatal(refusal)
					}
				}
				b.ReportMetric(float64(cpuTime(b)-before)/float64(jobs), "cpu-ns/job")
			})
		}
	}
}

// cpuTime is the CPU time of this process. Unlike elapsed time, it hardly depends on the machine's load.
func cpuTime(b *testing.B) time.Duration {
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		b.Fatal(err)
	}
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}
