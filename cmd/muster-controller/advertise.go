package main

import (
	"context"
	"net"
	"slices"

	"github.com/muster-hpc/muster/cmd/internal/daemon/hostaddress"
)

// completeAddresses fills in the advertised addresses that are not set. bound is the address that --listen got.
func (o *options) completeAddresses(ctx context.Context, bound string) error {
	if o.advertise == "" {
		known, _ := readMarker(o.dir) // without it the default route decides
		var err error
		if o.advertise, err = hostaddress.Advertised(ctx, bound, slices.Concat(known.Peers, o.join)); err != nil {
			return err
		}
	}
	raftHost, raftPort, _ := net.SplitHostPort(o.raft) // parse has checked the addresses
	if o.raftAdvertise == "" && hostaddress.IsWildcard(raftHost) && raftPort != "0" {
		host, _, _ := net.SplitHostPort(o.advertise)
		o.raftAdvertise = net.JoinHostPort(host, raftPort)
	}
	return nil
}
