package fsm

import (
	"slices"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/fsm/clusterconfig"
	"github.com/muster-hpc/muster/fsm/identity"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/pools"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

func TestAnInvalidPoolIsRefusedWithItsCause(t *testing.T) {
	kubernetes := &apiv1.NodePool_Kubernetes{Kubernetes: &apiv1.KubernetesProvider{PodTemplate: "t"}}
	for want, change := range map[string]func(*apiv1.NodePool){
		"lower-case letters":           func(p *apiv1.NodePool) { p.Name = "a_b" },
		"defined twice":                func(p *apiv1.NodePool) { p.Name = "other" },
		"O2 is already in pool other":  func(p *apiv1.NodePool) { p.Nodes = "p[1-5],O2" },
		"p1 is already in pool p":      func(p *apiv1.NodePool) { p.Nodes = "p[1-5],p1" },
		"set max_nodes":                func(p *apiv1.NodePool) { p.Nodes, p.MaxNodes = "", 0 },
		"at most 100000":               func(p *apiv1.NodePool) { p.Nodes, p.MaxNodes = "", 4_000_000_000 },
		"invalid host list":            func(p *apiv1.NodePool) { p.Nodes = "p[1-" },
		"only 6 names":                 func(p *apiv1.NodePool) { p.MaxNodes = 7 },
		"above the maximum of 4":       func(p *apiv1.NodePool) { p.MinNodes = 5 },
		"keep_nodes has q1":            func(p *apiv1.NodePool) { p.KeepNodes = "q1" },
		"needs cpus and memory":        func(p *apiv1.NodePool) { p.Shape = nil },
		"shape has 70000 CPUs":         func(p *apiv1.NodePool) { p.Shape.Cpus = 70_000 },
		"4000000000 GPUs":              func(p *apiv1.NodePool) { p.Shape.Gpus = 4_000_000_000 },
		"write gpu_type h100":          func(p *apiv1.NodePool) { p.Shape.GpuType = "H100" },
		"the chip's name":              func(p *apiv1.NodePool) { p.Shape.GpuType = "nvidia h100" },
		"no multiple of 3":             func(p *apiv1.NodePool) { p.Shape.ThreadsPerCore = 3 },
		"lists GPUs among other":       func(p *apiv1.NodePool) { p.Shape.Gres = []*apiv1.ShapeGres{{Name: "gpu", Count: 1}} },
		"boot timeout":                 func(p *apiv1.NodePool) { p.BootTimeoutS = 100_000 },
		"has no provider":              func(p *apiv1.NodePool) { p.Provider = nil },
		"needs suspend":                func(p *apiv1.NodePool) { p.GetPrograms().Suspend = "" },
		`"bin/fail" is a relative`:     func(p *apiv1.NodePool) { p.GetPrograms().ResumeFail = "bin/fail" },
		"P1 cannot be a pod's host":    func(p *apiv1.NodePool) { p.Nodes, p.Provider = "P[1-6]", kubernetes },
		"kubernetes needs pod_templat": func(p *apiv1.NodePool) { p.Provider = &apiv1.NodePool_Kubernetes{} },
	} {
		other, config := testPool(), testPool()
		other.Name, other.Nodes = "other", "o[1-4]"
		change(config)
		refusal := clusterconfig.CheckConfiguration(configurationWith(other, config))
		if !strings.Contains(refusal.GetSentence(), want) || refusal.Subject != "pool "+config.Name {
			t.Errorf("got %v, want %q", refusal, want)
		}
	}
}

func TestPoolsNeedTheirFeatureLevel(t *testing.T) {
	r := nodeRig{newRig(t)}
	r.bootAt(level.NodePools - 1)
	r.join("n1", 1, 0)
	r.wantRefusal(r.do(root, poolChange()), "LEVEL_TOO_LOW")
	r.wantRefusal(r.do(member, requestOf(causeJob, 1)), "LEVEL_TOO_LOW")
	eviction := poolRig{r}.drainOf("n1")
	eviction.Request.EndWorkAfterS = 10
	r.wantRefusal(r.do(agentOf("n1"), eviction), "PERMISSION_DENIED")
}

func TestEveryNameOfAPoolIsANodeFromTheStart(t *testing.T) {
	config := testPool()
	config.Nodes = ""
	c := configurationWith(config)
	c.Partitions[1].Nodes = "p-[3-4]"
	r := poolRig{nodeRig{newRig(t)}}
	r.must(member, &logv1.Bootstrap{Configuration: c, Incarnation: 1, ClusterId: "c"})
	r.wantPower("DDDD")
	v := r.check()
	if got := slices.Collect(v.PartitionNodes("alone").All()); !slices.Equal(got, []uint32{3, 4}) || v.NodeCount() != 4 {
		t.Errorf("the partition has %v of %d nodes", got, v.NodeCount())
	}
	if v.PoweredNodeCount() != 0 || len(slices.Collect(identity.Hosts(v))) != 0 || len(identity.DaemonCertificates(v)) != 0 {
		t.Error("nodes that are powered down count as machines")
	}
	spec := batchSpec()
	spec.Resources = &apiv1.ResourceRequest{NodeList: []string{"p-2"}}
	r.submit(alice, spec)
	r.checkSnapshot()
}

func TestAPreviewHasThePoolsNodesAndChangesNothing(t *testing.T) {
	r := newPoolRig(t)
	r.bringUp(1)
	before := r.check()
	after, refusal := Preview(before, poolChange(func(p *apiv1.NodePool) { p.Nodes = "p[1-5],q[1-3]" }))
	if refusal != nil {
		t.Fatal(refusal)
	}
	if after.PartitionNodes("main").Len() != 8 || after.NodeByName("p6") != nil || after.PoweredNodeCount() != 1 {
		t.Errorf("the preview has %d nodes, %d powered", after.PartitionNodes("main").Len(), after.PoweredNodeCount())
	}
	if err := CheckInvariants(before); err != nil || before.NodeCount() != 6 {
		t.Errorf("the view has %d nodes: %v", before.NodeCount(), err)
	}
}

func TestANewShapeReachesAKeptNodeOnlyAfterItsRelease(t *testing.T) {
	r := newPoolRig(t)
	r.bringUp(1)
	r.must(root, poolChange(func(p *apiv1.NodePool) { p.Shape.Cpus, p.KeepNodes = 16, "p1" }))
	if r.node(1).Spec.Cpus != 8 || r.node(2).Spec.Cpus != 16 {
		t.Errorf("p1 has %d CPUs, p2 %d", r.node(1).Spec.Cpus, r.node(2).Spec.Cpus)
	}
	changes := clusterconfig.ConfigurationHistory(r.check()).Changes
	if !slices.Equal(changes[0].Added, []string{"pool/p"}) || !slices.Equal(changes[1].Changed, []string{"pool/p"}) {
		t.Errorf("the history is %v", changes)
	}
	if record := r.lastAudit(); !slices.Equal(record.Subjects, []string{"pool/p"}) {
		t.Errorf("the audit record is %v", record)
	}
	r.takeDown(causeOperator, 1)
	if r.node(1).Spec.Cpus != 16 {
		t.Errorf("after its release p1 has %d CPUs", r.node(1).Spec.Cpus)
	}
}

func TestNoConfigurationForgetsAMachine(t *testing.T) {
	r := newPoolRig(t)
	r.request(causeJob, 1)
	other := testPool()
	other.Name, other.Nodes, other.MaxNodes = "other", "p1", 0
	moved := poolChange(func(p *apiv1.NodePool) { p.Nodes = "p[2-6]" })
	moved.Configuration.NodePools = append(moved.Configuration.NodePools, other)
	removed := &logv1.Configure{Configuration: configurationWith()}
	local := poolChange(func(p *apiv1.NodePool) { p.Provider = &apiv1.NodePool_Local{Local: &apiv1.LocalProvider{}} })
	for _, next := range []func(){func() { r.joinAll(1) }, func() { r.must(member, releaseOf(causeIdle, 1)) }, func() { r.must(member, r.finishOf(false, 1)) }} {
		for _, change := range []*logv1.Configure{removed, moved, local} {
			r.wantRefusal(r.do(root, change), "POOL_IN_USE", "p1", "muster pools down")
		}
		next()
	}
	r.must(root, moved)
	r.check()
	r.must(root, removed)
	if v := r.check(); v.NodeCount() != 0 || pools.Status(v, "p").LastRequest != 0 {
		t.Errorf("%d nodes and the status %v are left", v.NodeCount(), r.status())
	}
	r.ms += 1000
	r.must(root, poolChange())
	r.bringUp(1)
	r.wantPower("UDDDDD")
}

func TestANameThatLeavesItsPoolIsReleasedAfterItsJobs(t *testing.T) {
	r := newPoolRig(t)
	r.bringUp(1, 2)
	end, clean := r.occupy()
	shrunk := poolChange(func(p *apiv1.NodePool) { p.Nodes = "p[3-6]" })
	r.must(root, shrunk)
	r.wantPower("US")
	r.must(root, poolChange())
	if n := r.node(1); n.Drain || n.Power.ReleaseWhenIdle {
		t.Fatalf("p1 is back in its pool, and still leaves: %v", n)
	}
	r.must(root, shrunk)
	end()
	clean()
	r.wantPower("SS")
	r.must(member, r.finishOf(false, 1, 2))
	if v := r.check(); v.NodeCount() != 4 {
		t.Errorf("%d nodes are left", v.NodeCount())
	}
}

func TestAClientThatKnowsNoPoolsKeepsThem(t *testing.T) {
	r := newPoolRig(t)
	change := &logv1.Configure{Configuration: configurationWith(), KeepNodePools: true}
	change.Configuration.ClusterName = "renamed"
	if after, refusal := Preview(r.check(), change); refusal != nil || after.NodeCount() != 6 {
		t.Fatalf("the preview drops the pool: %v", refusal)
	}
	r.must(root, change)
	r.wantPower("DDDDDD")
	if record := r.lastAudit(); !slices.Equal(record.Subjects, []string{"setting/cluster_name"}) {
		t.Errorf("the audit record is %v", record)
	}
}

func TestAPoolAdoptsNodesButNoController(t *testing.T) {
	r := poolRig{newNodeRig(t)}
	r.must(member, &logv1.AnnounceMember{Member: &apiv1.Member{Id: "1", Name: "c1", SupportedLevel: level.Max}})
	r.wantRefusal(r.do(root, poolChange(func(p *apiv1.NodePool) { p.Nodes = "n[1-4],c1" })), "CONFIGURATION_INVALID", "c1 is a controller")
	r.wantRefusal(r.do(root, releaseOf(causeOperator, 1)), "NODE_NOT_IN_POOL")
	r.occupy()
	r.must(root, poolChange(func(p *apiv1.NodePool) { p.Nodes = "n[1-4]" }))
	r.wantPower("UUUD")
	if len(r.node(1).Owners) != 1 {
		t.Error("n1 has lost its job")
	}
}
