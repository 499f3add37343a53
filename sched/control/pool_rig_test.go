package control

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/identity"
	"github.com/muster-hpc/muster/fsm/pools"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// testIdleTime is the idle time of the pool of a tendedRig.
const testIdleTime = 30 * time.Second

// tendedRig is a leader with one pool, p-[1-N], whose provider the test plays while it lets time pass.
type tendedRig struct {
	*rig
	// machines are the agents of the machines that exist, by name.
	machines map[string]*agent
	// stuck are the nodes whose machines neither boot nor stop.
	stuck map[string]bool

	mu sync.Mutex
	// releases are the names that the leader proposed to release, by cause, whether or not Apply agreed.
	releases map[apiv1.PowerCause][]string
}

// withTendedPool runs a test in virtual time. pool needs only max_nodes and what the test is about.
func withTendedPool(t *testing.T, pool *apiv1.NodePool, test func(*tendedRig)) {
	synctest.Test(t, func(t *testing.T) {
		r := &tendedRig{rig: newRig(t, &apiv1.Settings{HealthDrainPercent: 100}, Faults{}),
			machines: map[string]*agent{}, stuck: map[string]bool{}, releases: map[apiv1.PowerCause][]string{}}
		defer r.end()
		r.log.mu.Lock()
		r.log.before = r.recordRelease
		r.log.mu.Unlock()
		pool.Name, pool.IdleTimeS = "p", uint32(testIdleTime.Seconds())
		pool.Shape = &apiv1.NodeShape{Cpus: 64, MemoryMb: 1 << 19, Gpus: 8, GpuType: "h100"}
		programs := &apiv1.ProgramsProvider{Resume: "/resume", Suspend: "/suspend", Persistent: pools.IsPersistent(pool)}
		pool.Provider = &apiv1.NodePool_Programs{Programs: programs}
		r.configurePool(pool)
		test(r)
	})
}

func (r *tendedRig) configurePool(pool *apiv1.NodePool) {
	r.t.Helper()
	c := proto.CloneOf(r.log.View().Configuration())
	c.NodePools = []*apiv1.NodePool{pool}
	r.must(&logv1.Command{Op: &logv1.Command_Configure{Configure: &logv1.Configure{Configuration: c}}})
}

// recordRelease is called with the log's lock held.
func (r *tendedRig) recordRelease(cmd *logv1.Command) *apiv1.ErrorDetail {
	r.mu.Lock()
	defer r.mu.Unlock()
	if release := cmd.GetChangePower().GetRelease(); release != nil {
		for _, number := range cmd.GetChangePower().Nodes {
			r.releases[release.Cause] = append(r.releases[release.Cause], r.log.view.Node(number).Spec.Name)
		}
	}
	return nil
}

func (r *tendedRig) requireReleased(cause apiv1.PowerCause, want ...string) {
	r.t.Helper()
	r.mu.Lock()
	defer r.mu.Unlock()
	if got := slices.Sorted(slices.Values(r.releases[cause])); !slices.Equal(got, want) {
		r.t.Fatalf("released for %v: %v, want %v", cause, got, want)
	}
}

func (r *tendedRig) node(name string) *apiv1.Node { return r.log.View().NodeByName(name) }

func (r *tendedRig) requireUp(want ...string) {
	r.t.Helper()
	var got []string
	for n := range r.log.View().PoolNodes("p") {
		if n.Power.State == pools.Up {
			got = append(got, n.Spec.Name)
		}
	}
	if !slices.Equal(got, want) {
		r.t.Fatalf("up: %v, want %v", got, want)
	}
}

// pass lets time pass, in which machines boot and stop within a second.
func (r *tendedRig) pass(d time.Duration) {
	r.t.Helper()
	for end := time.Now().Add(d); time.Now().Before(end); {
		time.Sleep(time.Second)
		for n := range r.log.View().PoolNodes("p") {
			switch {
			case r.stuck[n.Spec.Name]:
			case n.Power.State == pools.Starting:
				r.boot(n)
			case n.Power.State == pools.Stopping:
				r.shutDown(n)
			}
		}
	}
}

func (r *tendedRig) changePower(change *logv1.ChangePower) {
	r.t.Helper()
	r.must(&logv1.Command{Op: &logv1.Command_ChangePower{ChangePower: change}})
}

func (r *tendedRig) boot(n *apiv1.Node) {
	r.t.Helper()
	machine := fmt.Sprintf("%s-%d", n.Spec.Name, n.Power.Request)
	token := sha256.Sum256([]byte(machine))
	issue := &logv1.IssuePower{Requests: []uint64{n.Power.Request}, State: pools.Starting, TokenSha256: [][]byte{token[:]}}
	r.changePower(&logv1.ChangePower{Nodes: []uint32{n.Number}, Step: &logv1.ChangePower_Issue{Issue: issue}})
	host := &apiv1.Host{Name: n.Spec.Name, Role: apiv1.HostRole_HOST_ROLE_NODE, AgentKey: hashOf(machine), TokenId: identity.JoinTokenID(token)}
	r.must(&logv1.Command{Op: &logv1.Command_RegisterHost{RegisterHost: &logv1.RegisterHost{Host: host}}})
	a, err := r.join(n.Spec.Name, machine, machine)
	if err != nil {
		r.t.Fatal(err)
	}
	a.tidy.Store(true)
	r.machines[n.Spec.Name] = a
}

func (r *tendedRig) shutDown(n *apiv1.Node) {
	r.t.Helper()
	r.machines[n.Spec.Name].stop()
	finish := &logv1.FinishPower{Requests: []uint64{n.Power.Request}, Confirmed: true}
	r.changePower(&logv1.ChangePower{Nodes: []uint32{n.Number}, Step: &logv1.ChangePower_Finish{Finish: finish}})
}

// bringUp requests p-FIRST to p-LAST as an operator, and lets them join.
func (r *tendedRig) bringUp(first, last int) {
	r.t.Helper()
	change := &logv1.ChangePower{Step: &logv1.ChangePower_Request{Request: &logv1.RequestPower{Cause: apiv1.PowerCause_POWER_CAUSE_OPERATOR}}}
	for i := first; i <= last; i++ {
		change.Nodes = append(change.Nodes, r.node(fmt.Sprintf("p-%d", i)).Number)
	}
	r.changePower(change)
	r.pass(time.Second)
}

// failCheck has a health check find a fault of the whole node. It never expires if lasts is 0.
func (r *tendedRig) failCheck(name string, lasts time.Duration) {
	r.t.Helper()
	a := r.machines[name]
	condition := &apiv1.Condition{Owner: "disk", Code: "BROKEN", Severity: apiv1.ConditionSeverity_CONDITION_SEVERITY_FAILED}
	if lasts > 0 {
		condition.Expires = stamp(time.Now().Add(lasts))
	}
	r.must(&logv1.Command{Principal: &apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_NODE, Name: name},
		Op: &logv1.Command_ReportHealth{ReportHealth: &logv1.ReportHealth{
			Node: a.number, Epoch: a.epoch, Instance: a.instance, Conditions: []*apiv1.Condition{condition}}}})
}

func (r *tendedRig) changeLeader() {
	r.depose()
	r.lead()
}
