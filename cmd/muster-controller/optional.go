package main

import (
	"context"

	"github.com/muster-hpc/muster/fsm/replica"
	"github.com/muster-hpc/muster/rpc/server"
	"github.com/muster-hpc/muster/sched/control"
)

// The server finds these interfaces by type assertion, and goes without a feature or a safety check if one is missing.
// rpc/server/optional_test.go checks the private ones; a wrapper, which that test cannot see, needs a copy here.
var (
	_ server.History = (*control.Control)(nil)
	_ interface {
		SetPeerAddress(id, address string)
		Readdress(ctx context.Context, id, address string) error
		LastEntry() replica.LogPosition
	} = historyGuardedMember{}
)
