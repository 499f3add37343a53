package pool

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/muster-hpc/muster/fsm/pools"
	"github.com/muster-hpc/muster/fsm/state"
	"github.com/muster-hpc/muster/ops/pool/lifecycle"
	"github.com/muster-hpc/muster/ops/pool/provider"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// cordonTimeout bounds the question for cordons. It is short, because the listing of machines waits for it.
const cordonTimeout = 5 * time.Second

// cordons is what a provider.Hoster last said of its hosts.
type cordons struct {
	// hosts is nil until it has answered.
	hosts map[string]bool
	// limitation says why it may not answer.
	limitation string
}

// readCordons returns the last answer again if there is no new one, so that a failed call ends no cordon.
func (w *worker) readCordons(ctx context.Context, lister provider.Lister, last cordons) cordons {
	hoster, hasHosts := lister.(provider.Hoster)
	if !hasHosts {
		return last
	}
	ctx, cancel := context.WithTimeout(ctx, cordonTimeout)
	defer cancel()
	names, err := hoster.ListCordoned(ctx)
	next := cordons{hosts: map[string]bool{}}
	if errors.Is(err, provider.ErrForbidden) {
		next.limitation = err.Error()
	} else if err != nil {
		w.log.Warn("cannot check which machines are cordoned", "error", err)
		return last
	}
	for _, name := range names {
		next.hosts[name] = true
	}
	return next
}

// hosts returns lifecycle.Pool.Hosts.
func (w *worker) hosts(view *state.View) *lifecycle.Hosts {
	if _, hasHosts := w.provider.(provider.Hoster); !hasHosts {
		return nil
	}
	return &lifecycle.Hosts{Drained: pools.DrainedMachines(view), Cordoned: w.listing.cordons.hosts}
}

// recordLimitation commits a change of what the provider may not do. It is no alarm, because a site may have chosen it.
func (w *worker) recordLimitation(ctx context.Context, view *state.View) {
	known := w.listing.cordons
	isRecorded := (known.limitation != "") == (pools.Status(view, w.name).LimitationMessage != "")
	if known.hosts == nil || isRecorded {
		return
	}
	limit := &logv1.LimitPool{Pool: w.name, Message: known.limitation}
	w.propose(ctx, &logv1.ChangePower{Step: &logv1.ChangePower_Limit{Limit: limit}}, phase{})
}

// removeMachines carries out lifecycle.Plan.Removals. A deposed leader may do so too: a released machine gets no job again.
func (w *worker) removeMachines(ctx context.Context, lister provider.Lister, machines []provider.Machine) error {
	hoster, hasHosts := lister.(provider.Hoster)
	if !hasHosts || len(machines) == 0 {
		return nil
	}
	w.log.Warn("removing pods whose machines do not confirm their end", "nodes", provider.HostList(machines))
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	if err := hoster.Remove(ctx, machines); err != nil {
		return fmt.Errorf("remove pods that stay Terminating: %w", err)
	}
	return nil
}
