package peers

import (
	"context"
	"net"
	"slices"
	"syscall"
	"testing"
	"testing/synctest"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// namedOutcomes is a network in which an address says what a connection to it comes to.
type namedOutcomes struct{}

func (namedOutcomes) DialContext(ctx context.Context, _, address string) (net.Conn, error) {
	switch address {
	case "accepts":
		conn, _ := net.Pipe()
		return conn, nil
	case "refuses":
		return nil, &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}
	case "no-route":
		return nil, &net.OpError{Op: "dial", Err: syscall.EHOSTUNREACH}
	}
	<-ctx.Done()
	return nil, &net.OpError{Op: "dial", Err: ctx.Err()}
}

func TestOnlySilenceOrAMissingRouteIsANetworkFault(t *testing.T) {
	book, peers := LoadBook(t.TempDir(), "self", discard), &nodev1.PeerBook{}
	ofJob := []string{"accepts", "refuses", "no-route", "silent"}
	for _, name := range append([]string{"silent-in-another-job"}, ofJob...) {
		peers.Peers = append(peers.Peers, &nodev1.Peer{Name: name, Addresses: []string{name, "silent-keeper"}})
	}
	book.Update(peers, nil)
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), pathTimeout)
		defer cancel()
		var got []string
		for _, peer := range book.Named(ofJob) {
			if len(peer.Addresses) != 1 || connect(ctx, namedOutcomes{}, peer.Addresses[0]) == silent {
				got = append(got, peer.Name)
			}
		}
		if !slices.Equal(got, []string{"no-route", "silent"}) {
			t.Errorf("unreachable are %v", got)
		}
	})
}
