package pool

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/muster-hpc/muster/fsm/identity"
	"github.com/muster-hpc/muster/fsm/pools"
	"github.com/muster-hpc/muster/fsm/replica/replicatest"
	"github.com/muster-hpc/muster/ops/host/wake"
	"github.com/muster-hpc/muster/ops/pki/enroll"
	"github.com/muster-hpc/muster/ops/pool/provider"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

const bootTimeout = 100 * time.Second

// testCluster is a real state machine without Raft, with the pools a and b. Tests run in virtual time.
type testCluster struct {
	*replicatest.Log
	t         *testing.T
	providers map[string]provider.Provider
	endTerm   func()
	isDeposed atomic.Bool
	// onPanic is nil unless the test plants one.
	onPanic func(loop string, err error) bool

	mu     sync.Mutex
	alarms []string
}

func runCluster(t *testing.T, a, b provider.Provider, test func(*testing.T, *testCluster)) {
	synctest.Test(t, func(t *testing.T) {
		c := &testCluster{t: t, providers: map[string]provider.Provider{"a": a, "b": b}, Log: replicatest.NewLog()}
		configuration := &apiv1.Configuration{ClusterName: "test", Partitions: []*apiv1.Partition{{Name: "main", Nodes: "ALL", IsDefault: true}}}
		for _, name := range []string{"a", "b"} {
			configuration.NodePools = append(configuration.NodePools, &apiv1.NodePool{
				Name: name, Nodes: name + "[1-40]", Shape: &apiv1.NodeShape{Cpus: 1, MemoryMb: 1024}, BootTimeoutS: uint32(bootTimeout.Seconds()),
				Provider: &apiv1.NodePool_Local{Local: &apiv1.LocalProvider{}},
			})
		}
		bootstrap := &logv1.Bootstrap{Incarnation: 1, ClusterId: "c", Configuration: configuration}
		if err := c.apply(&logv1.Command{Op: &logv1.Command_Bootstrap{Bootstrap: bootstrap}}); err != nil {
			t.Fatal(err)
		}
		c.endTerm = func() {}
		defer func() { c.endTerm() }()
		test(t, c)
	})
}

// elect ends the leader's term, begins another, and gives the new leader a few seconds.
func (c *testCluster) elect() {
	c.endTerm()
	ctx, cancel := context.WithCancel(c.t.Context())
	if c.onPanic != nil {
		ctx = wake.OnPanic(ctx, c.onPanic)
	}
	var group sync.WaitGroup
	newProvider := func(pool *apiv1.NodePool) (provider.Provider, error) {
		if c.providers[pool.Name] == nil {
			return nil, errors.New("not in a pod")
		}
		return c.providers[pool.Name], nil
	}
	group.Go(func() { (&Loop{Cluster: c, NewProvider: newProvider, Log: slog.New(slog.DiscardHandler)}).Run(ctx) })
	c.endTerm = func() { cancel(); group.Wait() }
	c.pass(5 * time.Second)
}

func (c *testCluster) pass(duration time.Duration) {
	time.Sleep(duration)
	synctest.Wait()
}

func (c *testCluster) apply(command *logv1.Command) error {
	_, err := c.Apply(command)
	if err != nil {
		c.t.Errorf("refused: %v", err)
	}
	return err
}

func (c *testCluster) ChangePower(_ context.Context, change *logv1.ChangePower) error {
	return c.apply(&logv1.Command{Op: &logv1.Command_ChangePower{ChangePower: change}})
}

func (c *testCluster) ConfirmLeadership(context.Context) error {
	if c.isDeposed.Load() {
		return errors.New("not the leader")
	}
	return nil
}

func (c *testCluster) Authority(context.Context) (Authority, error) {
	return Authority{Key: []byte("key"), Controllers: []string{"c1:7800"}}, nil
}

func (c *testCluster) SetAlarms(messages []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.alarms = messages
}

func (c *testCluster) alarm() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return strings.Join(c.alarms, "; ")
}

func (c *testCluster) change(change *logv1.ChangePower, names ...string) {
	for _, name := range names {
		change.Nodes = append(change.Nodes, c.View().NodeByName(name).Number)
	}
	if err := c.ChangePower(c.t.Context(), change); err != nil {
		c.t.Fatal(err)
	}
}

func (c *testCluster) request(names ...string) {
	c.change(&logv1.ChangePower{Step: &logv1.ChangePower_Request{Request: &logv1.RequestPower{Cause: apiv1.PowerCause_POWER_CAUSE_OPERATOR}}}, names...)
}

func (c *testCluster) release(names ...string) {
	c.change(&logv1.ChangePower{Step: &logv1.ChangePower_Release{Release: &logv1.ReleasePower{Cause: apiv1.PowerCause_POWER_CAUSE_OPERATOR}}}, names...)
}

func (c *testCluster) power(name string) *apiv1.NodePower { return c.View().NodeByName(name).Power }

func (c *testCluster) requirePower(name string, want apiv1.PowerState) {
	c.t.Helper()
	if got := c.power(name).State; got != want {
		c.t.Fatalf("%s is %v, want %v", name, got, want)
	}
}

// cloud is a provider that cannot list. Its machines never join.
type cloud struct {
	mu       sync.Mutex
	gangs    []provider.Gang
	machines []provider.Machine
	// A start hangs after creating its machines while hangs is set. The machine named stuck cannot be stopped.
	hangs bool
	stuck string
}

func (p *cloud) with(use func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	use()
}

func (p *cloud) starts() (gangs []provider.Gang) {
	p.with(func() { gangs = slices.Clone(p.gangs) })
	return gangs
}

func (p *cloud) count() (machines int) {
	p.with(func() { machines = len(p.machines) })
	return machines
}

func (p *cloud) Start(ctx context.Context, gang provider.Gang) error {
	hangs := false
	p.with(func() {
		p.gangs, hangs = append(p.gangs, gang), p.hangs
		for _, member := range gang.Members {
			if machine := (provider.Machine{Name: member.Name, Request: gang.Request}); !slices.Contains(p.machines, machine) {
				p.machines = append(p.machines, machine)
			}
		}
	})
	if hangs {
		<-ctx.Done()
	}
	return ctx.Err()
}

func (p *cloud) Stop(_ context.Context, machines []provider.Machine) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if slices.ContainsFunc(machines, func(m provider.Machine) bool { return m.Name == p.stuck }) {
		return errors.New("it is protected")
	}
	p.machines = slices.DeleteFunc(p.machines, func(m provider.Machine) bool { return slices.Contains(machines, m) })
	return nil
}

// listingCloud answers with the machines from the beginning of a slow call.
type listingCloud struct{ *cloud }

func (p listingCloud) List(context.Context) (statuses []provider.Status, _ error) {
	p.with(func() {
		for _, machine := range p.machines {
			statuses = append(statuses, provider.Status{Machine: machine})
		}
	})
	time.Sleep(3 * time.Second)
	return statuses, nil
}

func TestANewLeaderStartsWhatWasOnlyRequested(t *testing.T) {
	a := &cloud{}
	runCluster(t, a, a, func(t *testing.T, c *testCluster) {
		c.request("a1", "a2")
		c.pass(2 * bootTimeout)
		c.elect()
		c.elect()
		if len(a.starts()) != 1 || a.count() != 2 || c.power("a1").AcceptTime == nil {
			t.Fatalf("%d starts, %d machines, %v", len(a.starts()), a.count(), c.power("a1"))
		}
		for _, member := range a.starts()[0].Members {
			token, err := enroll.ParseToken(member.Token)
			if err != nil {
				t.Fatal(err)
			}
			if stored := identity.JoinToken(c.View(), identity.JoinTokenID(sha256.Sum256(token.Secret))); stored.GetNode() != member.Name {
				t.Errorf("the token of %s is stored as %v", member.Name, stored)
			}
		}
	})
}

func TestANewLeaderWaitsForAnIssuedStartThatItCannotRepeat(t *testing.T) {
	a := &cloud{hangs: true}
	runCluster(t, a, a, func(t *testing.T, c *testCluster) {
		c.request("a1", "a2")
		c.elect()
		c.elect()
		c.requirePower("a1", pools.Starting)
		c.pass(bootTimeout + time.Minute)
		c.requirePower("a1", pools.Down)
		if status := pools.Status(c.View(), "a"); len(a.starts()) != 1 || a.count() != 0 || status.Failures != 0 {
			t.Errorf("%d starts, %d machines left, %v", len(a.starts()), a.count(), status)
		}
	})
}

func TestANewLeaderRepeatsAnIdempotentStartWithTheSameTokens(t *testing.T) {
	a := listingCloud{&cloud{hangs: true}}
	runCluster(t, a, &cloud{}, func(t *testing.T, c *testCluster) {
		c.request("a1", "a2")
		c.elect()
		a.with(func() { a.hangs = false })
		c.elect()
		starts := a.starts()
		if len(starts) != 2 || !slices.Equal(starts[0].Members, starts[1].Members) || c.power("a1").AcceptTime == nil {
			t.Fatalf("the starts are %v, and a1 is %v", starts, c.power("a1"))
		}
		c.release("a1")
		c.pass(15 * time.Second)
		c.request("a1")
		c.pass(time.Second)
		if a.starts()[2].Members[0] == starts[0].Members[0] {
			t.Error("a new request has the token of the old one")
		}
	})
}

func TestOnlyAListingAfterTheStartShowsThatAMachineIsGone(t *testing.T) {
	a := listingCloud{&cloud{}}
	runCluster(t, a, &cloud{}, func(t *testing.T, c *testCluster) {
		c.elect()
		for i := 1; i <= 10; i++ { // Most of these fall into a listing.
			c.request(fmt.Sprint("a", i))
			c.pass(1300 * time.Millisecond)
		}
		c.pass(10 * time.Second)
		if status := pools.Status(c.View(), "a"); status.Failures != 0 || a.count() != 10 {
			t.Fatalf("%d machines, %v", a.count(), status)
		}
		a.with(func() { a.machines = a.machines[1:] })
		c.pass(20 * time.Second)
		c.requirePower("a1", pools.Down)
		c.requirePower("a2", pools.Starting)
	})
}

func TestAHungProviderDelaysNeitherStopsNorOtherPools(t *testing.T) {
	a, b := &cloud{}, &cloud{}
	runCluster(t, a, b, func(t *testing.T, c *testCluster) {
		c.request("a40")
		c.elect()
		a.with(func() { a.hangs = true })
		for i := 1; i < 40; i++ {
			c.request(fmt.Sprint("a", i))
		}
		c.pass(time.Second)
		c.request("b1")
		c.release("a40")
		c.pass(time.Second)
		if a.count() != maxStarts || b.count() != 1 || c.power("a39").IssueTime != nil {
			t.Errorf("pool a has %d machines and pool b %d; a39 is %v", a.count(), b.count(), c.power("a39"))
		}
	})
}

func TestAFailingStopRaisesAnAlarmAndIsRepeatedByEveryLeader(t *testing.T) {
	a := &cloud{stuck: "a2"}
	runCluster(t, a, a, func(t *testing.T, c *testCluster) {
		c.request("a1", "a2")
		c.elect()
		c.release("a1", "a2")
		c.pass(10 * time.Minute)
		c.elect()
		c.requirePower("a1", pools.Down)
		c.requirePower("a2", pools.Stopping)
		if want := "pool a cannot stop a2, and keeps trying: it is protected"; c.alarm() != want {
			t.Errorf("the alarm is %q, want %q", c.alarm(), want)
		}
		a.with(func() { a.stuck = "" })
		c.pass(3 * time.Minute)
		c.requirePower("a2", pools.Down)
		if c.alarm() != "" || a.count() != 0 {
			t.Errorf("%d machines, and the alarm %q", a.count(), c.alarm())
		}
	})
}

func TestADeposedLeaderRepeatsNoStop(t *testing.T) {
	a := &cloud{stuck: "a1"}
	runCluster(t, a, a, func(t *testing.T, c *testCluster) {
		c.request("a1")
		c.elect()
		c.release("a1")
		c.pass(5 * time.Second)
		c.isDeposed.Store(true)
		a.with(func() { a.stuck = "" })
		c.pass(5 * time.Minute)
		if a.count() != 1 {
			t.Error("the machine was stopped")
		}
	})
}

func TestAMachineThatWasNeverRequestedIsStoppedOnlyAfterAnAlarm(t *testing.T) {
	a := listingCloud{&cloud{machines: []provider.Machine{{Name: "a3", Request: 99}}}}
	runCluster(t, a, &cloud{}, func(t *testing.T, c *testCluster) {
		c.elect()
		c.pass(29 * time.Minute)
		if a.count() != 1 || !strings.HasSuffix(c.alarm(), "a3") {
			t.Fatalf("%d machines, and the alarm %q", a.count(), c.alarm())
		}
		c.pass(2 * time.Minute)
		if a.count() != 0 || c.alarm() != "" {
			t.Errorf("%d machines, and the alarm %q", a.count(), c.alarm())
		}
	})
}

func TestAProviderThatCannotBeUsedFailsRequestsWithItsReason(t *testing.T) {
	runCluster(t, nil, &cloud{}, func(t *testing.T, c *testCluster) {
		c.request("a1")
		c.elect()
		if status := pools.Status(c.View(), "a"); status.FailureMessage != "not in a pod" {
			t.Errorf("the pool's status is %v", status)
		}
	})
}

// panickyCloud panics in its first start.
type panickyCloud struct {
	*cloud
	hasPanicked *atomic.Bool
}

func (p panickyCloud) Start(ctx context.Context, gang provider.Gang) error {
	if !p.hasPanicked.Swap(true) {
		panic("planted")
	}
	return p.cloud.Start(ctx, gang)
}

func TestAPoolWhoseProviderPanicsGoesOnAsUnderANewLeader(t *testing.T) {
	a, b := panickyCloud{&cloud{}, &atomic.Bool{}}, &cloud{}
	runCluster(t, a, b, func(t *testing.T, c *testCluster) {
		var reported atomic.Value
		c.onPanic = func(loop string, _ error) bool { reported.Store(loop); return false }
		c.request("a1")
		c.request("b1")
		c.elect()
		c.request("a2")
		c.pass(5 * time.Second)
		// A site's resume program is never repeated, so a1 is not started again.
		if reported.Load() != "pool a" || a.count() != 1 || c.power("a2").AcceptTime == nil || b.count() != 1 {
			t.Errorf("reported: %v; the pools have %d and %d machines", reported.Load(), a.count(), b.count())
		}
	})
}
