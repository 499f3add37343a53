package pool

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/muster-hpc/muster/fsm/pools"
	"github.com/muster-hpc/muster/ops/pool/provider"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// hostingCloud has all its machines on the host m1.
type hostingCloud struct {
	*cloud
	cordoned  []string
	cordonErr error
}

func (p *hostingCloud) List(context.Context) (statuses []provider.Status, _ error) {
	p.with(func() {
		for _, machine := range p.machines {
			statuses = append(statuses, provider.Status{Machine: machine, Host: "m1"})
		}
	})
	return statuses, nil
}

func (p *hostingCloud) ListCordoned(context.Context) (names []string, err error) {
	p.with(func() { names, err = p.cordoned, p.cordonErr })
	return names, err
}

func (p *hostingCloud) Remove(ctx context.Context, machines []provider.Machine) error {
	return p.Stop(ctx, machines)
}

func TestHostsAreFollowedWithoutTheRightToCordons(t *testing.T) {
	a := &hostingCloud{cloud: &cloud{}, cordonErr: provider.ErrForbidden}
	runCluster(t, a, &cloud{}, func(t *testing.T, c *testCluster) {
		limitation := func() string { return pools.Status(c.View(), "a").LimitationMessage }
		c.request("a1")
		c.elect()
		if c.power("a1").Machine != "m1" || limitation() == "" || c.alarm() != "" {
			t.Fatalf("a1 is %v, the limitation %q and the alarm %q", c.power("a1"), limitation(), c.alarm())
		}

		a.with(func() { a.cordonErr = errors.New("timed out") })
		c.pass(5 * time.Second)
		if limitation() == "" {
			t.Error("a failed call has ended the limitation")
		}
		a.with(func() { a.cordonErr = nil })
		c.pass(5 * time.Second)
		if limitation() != "" {
			t.Errorf("with the right, the limitation is %q", limitation())
		}

		drain := &apiv1.UpdateNodesRequest{Names: []string{"a1"}, Reason: "fan", Change: &apiv1.UpdateNodesRequest_Drain{Drain: true}}
		_ = c.apply(&logv1.Command{Op: &logv1.Command_UpdateNodes{UpdateNodes: &logv1.UpdateNodes{Request: drain}}})
		c.request("a2")
		c.pass(10 * time.Second)
		if drained := a.starts()[1].DrainedHosts; !slices.Equal(drained, []string{"m1"}) {
			t.Errorf("the next start avoids %v", drained)
		}
		c.requirePower("a1", pools.Starting)
		c.requirePower("a2", pools.Down) // It came to m1 in spite of that.
	})
}
