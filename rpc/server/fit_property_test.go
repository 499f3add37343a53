package server

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/sched/control"
)

var fitSeeds = flag.Uint64("fit-seeds", 0, "number of random clusters in TestAcceptedMeansPlaceable")

// maxSearchedNodes is the largest cluster that is searched exhaustively.
const maxSearchedNodes = 6

// TestAcceptedMeansPlaceable submits random requests to random clusters. The server must accept a request exactly if the planner
// places it on the empty cluster and Apply takes that placement, and exactly if an exhaustive search finds an allocation. The same
// requests are submitted again after each change of the cluster, so a stale cached verdict fails the test too.
func TestAcceptedMeansPlaceable(t *testing.T) {
	seeds := uint64(20)
	if os.Getenv("MUSTER_CAMPAIGN") == "1" {
		seeds = 2000
	}
	if *fitSeeds > 0 {
		seeds = *fitSeeds
	}
	for seed := range seeds {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) { checkRandomCluster(t, seed) })
	}
}

func checkRandomCluster(t *testing.T, seed uint64) {
	g := &generator{Rand: rand.New(rand.NewPCG(seed, 0))}
	g.nodes = g.between(1, maxSearchedNodes-1)
	if g.oneIn(5) {
		g.nodes = g.between(maxSearchedNodes, 24)
	}
	r := newFitRig(t, fsm.MaxLevel, g.partitions()...)
	for i := range g.nodes {
		r.register(g.node(i + 1))
	}
	specs := make([]*apiv1.JobSpec, 50)
	for i := range specs {
		specs[i] = g.job()
	}
	// emptyCluster has the log entries that describe the cluster; jobs and drains are left out.
	emptyCluster := slices.Clone(r.entries)
	for _, change := range []func(){
		func() { r.register(g.node(g.between(1, g.nodes))) },
		func() { r.register(g.node(g.nodes + 1)) },
		func() { r.configure(&apiv1.Configuration{Partitions: g.partitions()}) },
		nil,
	} {
		r.drain(fmt.Sprint("n", g.between(1, g.nodes)))
		for _, spec := range specs {
			if problem := r.judge(emptyCluster, spec); problem != "" {
				small := shrink(spec, func(s *apiv1.JobSpec) bool { return r.judge(emptyCluster, s) != "" })
				t.Fatalf("%s\njob: {%v} %v {%v}\n%s", r.judge(emptyCluster, small), small.Resources, small.Partitions, small.Recovery,
					describeCluster(r.leader.View()))
			}
		}
		if change != nil {
			before := len(r.entries)
			change()
			emptyCluster = append(emptyCluster, r.entries[before:]...)
		}
	}
}

// judge submits a job and says what is wrong with the server's answer; "" if nothing is.
func (r *fitRig) judge(emptyCluster [][]byte, spec *apiv1.JobSpec) string {
	refusal := r.submit(proto.CloneOf(spec))[0].Refusal
	answer := "accepted"
	if refusal != nil {
		answer = fmt.Sprintf("refused (%s)", refusal.Sentence)
	}
	trial := planOnEmptyCluster(r.t, emptyCluster, spec)
	switch {
	case trial.problem != "":
		return trial.problem
	case trial.malformed && refusal != nil:
		return ""
	case refusal == nil && trial.place == nil:
		return "accepted, but the planner does not place it: " + trial.reason
	case refusal != nil && trial.place != nil:
		return answer + ", but the planner places it"
	case refusal != nil && !strings.Contains(refusal.Sentence, "; "):
		return answer + " without a remedy"
	}
	v := r.leader.View()
	if trial.place != nil {
		search := newSearch(v, trial.place.Partition)
		for i, component := range requestsOf(spec.Resources) {
			if !search.satisfies(component, nodesOfComponent(trial.place.Placement, i)) {
				return fmt.Sprintf("accepted, but the placement {%v} is not what it asks for", trial.place.Placement)
			}
		}
		return ""
	}
	if v.NodeCount() > maxSearchedNodes || spec.Recovery != nil { // The search knows no spare nodes.
		return ""
	}
	for _, partition := range spec.Partitions {
		if search := newSearch(v, partition); search.canPlace(requestsOf(spec.Resources), search.members) {
			return answer + ", but the exhaustive search finds an allocation"
		}
	}
	return ""
}

func nodesOfComponent(p *apiv1.Placement, component int) (set nodeSet) {
	for _, group := range p.Groups {
		for _, number := range group.Nodes {
			if int(group.Component) == component {
				set |= 1 << (number - 1)
			}
		}
	}
	return set
}

// planTrial is what became of a job that bypassed the server's checks.
type planTrial struct {
	// malformed is set if Apply refused the job: its options exclude each other, or it names something that does not exist.
	malformed bool
	// place is nil if the planner did not place the job, and reason then says why.
	place  *logv1.Place
	reason string
	// problem is set if Apply refused the planner's placement.
	problem string
}

func planOnEmptyCluster(t testing.TB, emptyCluster [][]byte, spec *apiv1.JobSpec) planTrial {
	machine, index, now := fsm.New(), uint64(0), time.Now()
	applyEntry := func(entry []byte) *logv1.Result {
		index++
		results, err := machine.Apply(index, 1, entry)
		if err != nil {
			t.Fatal(err)
		}
		return results[0]
	}
	apply := func(principal *apiv1.Principal, command *logv1.Command) *logv1.Result {
		command.Principal, command.ProposedAt, command.Level = principal, timestamppb.New(now), fsm.LevelOf(command)
		entry, err := proto.Marshal(&logv1.Batch{Commands: []*logv1.Command{command}})
		if err != nil {
			t.Fatal(err)
		}
		return applyEntry(entry)
	}
	for _, entry := range emptyCluster {
		applyEntry(entry)
	}
	submit := &logv1.Command{Op: &logv1.Command_SubmitJobs{SubmitJobs: &logv1.SubmitJobs{Specs: []*apiv1.JobSpec{spec}}}}
	if apply(fitUser, submit).Submitted[0].Refusal != nil {
		return planTrial{malformed: true}
	}
	var trial planTrial
	for _, command := range control.NewManual("c1", 1, now, control.Faults{}).Plan(machine.Publish(), now) {
		for _, reason := range command.GetExplainJobs().GetReasons() {
			trial.reason = fmt.Sprintf("%v: %s", reason.Reason, reason.Sentence)
		}
		if command.GetPlace() == nil {
			continue
		}
		trial.place = command.GetPlace()
		if refusal := apply(memberPrincipal, command).Refusal; refusal != nil {
			trial.problem = "Apply refuses the planner's placement: " + refusal.Sentence
		}
	}
	return trial
}

// shrink removes the options that a failure does not need.
func shrink(spec *apiv1.JobSpec, fails func(*apiv1.JobSpec) bool) *apiv1.JobSpec {
	spec = proto.CloneOf(spec)
	for _, component := range requestsOf(spec.Resources) {
		message := component.ProtoReflect()
		proto.CloneOf(component).ProtoReflect().Range(func(field protoreflect.FieldDescriptor, value protoreflect.Value) bool {
			message.Clear(field)
			if !fails(spec) {
				message.Set(field, value)
			}
			return true
		})
	}
	return spec
}

func describeCluster(v *fsm.View) string {
	var text strings.Builder
	for _, p := range v.Configuration().Partitions {
		fmt.Fprintf(&text, "partition {%v}\n", p)
	}
	for n := range v.Nodes() {
		s := n.Spec
		fmt.Fprintf(&text, "%s: cpus=%d threads=%d mem=%d h100=%d a100=%d nic=%d features=%v block=%s\n", s.Name, s.Cpus, s.ThreadsPerCore,
			s.MemoryMb, devicesOn(s, "gpu", "h100"), devicesOn(s, "gpu", "a100"), devicesOn(s, "nic", ""), s.Features, s.Block)
	}
	return text.String()
}

// generator makes small random clusters and requests, of which about half fit.
type generator struct {
	*rand.Rand
	nodes uint32
}

func (g *generator) oneIn(n int) bool                { return g.IntN(n) == 0 }
func (g *generator) between(low, high uint32) uint32 { return low + g.Uint32N(high-low+1) }

// sometimes returns 0, or in one of n cases a number from 1 to most.
func (g *generator) sometimes(n int, most uint32) uint32 {
	if !g.oneIn(n) {
		return 0
	}
	return g.between(1, most)
}

func (g *generator) choose(options ...string) string { return options[g.IntN(len(options))] }

func (g *generator) partitions() []*apiv1.Partition {
	first := g.between(1, g.nodes)
	all := []*apiv1.Partition{mainPartition(), {Name: "part", Nodes: fmt.Sprintf("n[%d-%d]", first, g.between(first, g.nodes))}}
	for _, p := range all {
		p.Exclusive, p.DefaultMemoryPerCpuMb = g.oneIn(5), uint64(g.sometimes(4, 4))*512
	}
	return all
}

func (g *generator) node(number uint32) *apiv1.NodeSpec {
	name := fmt.Sprint("n", number)
	spec := &apiv1.NodeSpec{
		Name: name, AgentAddress: name + ":7", TaskAddress: name, Cpus: 2 * g.between(1, 6), ThreadsPerCore: g.between(1, 2),
		MemoryMb: 2048 * uint64(g.between(1, 6)), Block: g.choose("b1", "b1", "b1", "b2", "b2", ""),
	}
	gpuType := g.choose("h100", "h100", "a100")
	for i := range g.between(0, 4) {
		if g.oneIn(6) {
			gpuType = g.choose("h100", "a100")
		}
		spec.Gpus = append(spec.Gpus, &apiv1.Gpu{Index: i, Type: gpuType})
	}
	for _, feature := range []string{"a", "b", "c"} {
		if !g.oneIn(3) {
			spec.Features = append(spec.Features, feature)
		}
	}
	if count := g.between(0, 2); count > 0 {
		spec.Gres = []*apiv1.Gres{{Name: "nic", Type: g.choose("hdr", "ndr"), Count: count}}
	}
	return spec
}

func (g *generator) job() *apiv1.JobSpec {
	spec := runJob(g.request(), strings.Split(g.choose("main", "main", "main", "part", "part,main"), ",")...)
	switch {
	case g.oneIn(6):
		spec.Resources = &apiv1.ResourceRequest{}
		for range g.between(2, 3) {
			spec.Resources.Components = append(spec.Resources.Components, g.request())
		}
	case g.oneIn(12):
		spec.Recovery = &apiv1.RecoveryPolicy{Spares: g.between(1, 2)}
		spec.Requeue, spec.AutomaticRecovery = true, true
	}
	if g.oneIn(10) {
		spec.Kind = apiv1.JobKind_JOB_KIND_ALLOCATION
	}
	return spec
}

func (g *generator) request() *apiv1.ResourceRequest {
	r := &apiv1.ResourceRequest{
		NodesMin: g.sometimes(2, g.nodes/2+1), Ntasks: g.sometimes(2, 8+g.nodes), NtasksPerNode: g.sometimes(5, 4), CpusPerTask: g.sometimes(4, 4),
		Segment: g.sometimes(8, 3), Contiguous: g.oneIn(7), Exclusive: g.oneIn(6), Overcommit: g.oneIn(12), OneThreadPerCore: g.oneIn(6),
	}
	if r.NodesMin > 0 && !g.oneIn(3) {
		r.NodesMax = r.NodesMin + g.sometimes(2, 3)
	}
	g.addGPUs(r)
	switch memory := 512 * uint64(g.between(1, 8)); g.IntN(8) {
	case 0:
		r.MemoryPerNodeMb = 2 * memory
	case 1:
		r.MemoryPerCpuMb = memory
	case 2:
		r.MemoryAll = true
	}
	if r.MemoryPerGpuMb > 0 {
		r.MemoryPerNodeMb, r.MemoryPerCpuMb, r.MemoryAll = 0, 0, false
	}
	if g.oneIn(10) {
		r.Gres = append(r.Gres, &apiv1.GresRequest{Name: "nic", Type: g.choose("", "hdr"), Count: g.between(1, 2)})
	}
	if g.oneIn(5) {
		r.Constraint = g.choose("a", "a&b", "a|c", "(a|b)&c", "[a|b]", "a*1", "a*2", "[a*1&b*1]", "[b*2&c*1]")
	}
	for _, i := range g.Perm(int(g.nodes))[:min(g.nodes, 3)] {
		switch name := fmt.Sprint("n", i+1); g.IntN(16) {
		case 0:
			r.NodeList = append(r.NodeList, name)
		case 1:
			r.Exclude = append(r.Exclude, name)
		}
	}
	return r
}

func (g *generator) addGPUs(r *apiv1.ResourceRequest) {
	switch g.IntN(12) {
	case 0, 1:
		r.GpusPerNode = g.between(1, 3)
	case 2, 3:
		r.GpusTotal = g.between(1, 6)
	case 4:
		r.GpusPerTask, r.Ntasks = g.between(1, 2), g.between(1, 5)
	case 5:
		r.GpusPerNode, r.GpusTotal, r.GpusPerTask = g.sometimes(2, 2), g.between(1, 4), g.sometimes(2, 2)
	case 6:
		r.Gres = []*apiv1.GresRequest{{Name: "gpu", Type: "h100", Count: g.between(1, 2)}, {Name: "gpu", Type: "a100", Count: 1}}[:g.between(1, 2)]
	case 7:
		r.NtasksPerGpu, r.Ntasks = g.between(1, 3), g.between(1, 6)
	default:
		return
	}
	if len(r.Gres) == 0 {
		r.GpuType = g.choose("", "", "", "h100", "a100")
	}
	if r.GpusPerTask == 0 && r.NtasksPerGpu == 0 {
		r.NtasksPerGpu = g.sometimes(8, 3)
	}
	if r.CpusPerTask == 0 {
		r.CpusPerGpu = g.sometimes(3, 4)
	}
	r.MemoryPerGpuMb = 1024 * uint64(g.sometimes(4, 4))
}
