package renewal

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/muster-hpc/muster/ops/pki"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/client"
)

func newIdentity(t *testing.T) *pki.Live {
	t.Helper()
	ca, err := pki.NewCA("test")
	if err != nil {
		t.Fatal(err)
	}
	identity, err := ca.Issue("n1", rpc.RoleNode)
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	if err := identity.Save(dir); err != nil {
		t.Fatal(err)
	}
	live, err := pki.Open(dir, "n1", rpc.RoleNode)
	if err != nil {
		t.Fatal(err)
	}
	return live
}

func TestPollsTryTheControllersInTheOrderOfSyncs(t *testing.T) {
	dialled := make(chan string, 1)
	calls := client.OpenDirect(client.Direct{Dial: func(_ context.Context, _, address string) (net.Conn, error) {
		dialled <- address
		return nil, errors.New("refused")
	}})
	order := []string{"c3:1", "c1:1", "c2:1"}
	remote := &Remote{Identity: newIdentity(t), Client: calls, Controllers: func() []string { return order }}
	for i, want := range slices.Repeat(order, 4) {
		_, err := remote.SyncCertificate(t.Context(), &apiv1.SyncCertificateRequest{})
		if got := <-dialled; err == nil || got != want {
			t.Fatalf("poll %d went to %s, not %s: %v", i+1, got, want, err)
		}
	}
}

// dyingIssuer holds polls until it dies, and counts those that come later.
type dyingIssuer struct {
	died  chan struct{}
	later atomic.Int64
}

func (d *dyingIssuer) SyncCertificate(ctx context.Context, _ *apiv1.SyncCertificateRequest) (*apiv1.SyncCertificateResponse, error) {
	select {
	case <-d.died:
		d.later.Add(1)
		<-ctx.Done()
	default:
		<-d.died
	}
	return nil, errors.New("connection reset")
}

func TestThePollsOfADeadControllerReturnOneByOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const daemons = 500
		identity, issuer := newIdentity(t), &dyingIssuer{died: make(chan struct{})}
		for range daemons {
			go (&Renewer{Identity: identity, Issuer: issuer, Log: slog.New(slog.DiscardHandler)}).Poll(t.Context())
		}
		time.Sleep(time.Minute)
		close(issuer.died)
		time.Sleep(time.Second)
		if n := issuer.later.Load(); n > daemons/4 {
			t.Errorf("%d of %d polls returned in the first second", n, daemons)
		}
		time.Sleep(brokenPollSpread)
		if n := issuer.later.Load(); n != daemons {
			t.Errorf("%d of %d polls returned", n, daemons)
		}
	})
}
