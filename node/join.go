package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"google.golang.org/protobuf/proto"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"

	"github.com/muster-hpc/muster/node/internal/wake"
)

// ErrNotAdmitted is wrapped by the error of Run when no controller will ever admit the agent as it is.
var ErrNotAdmitted = errors.New("the node was not admitted")

// join introduces the agent until it is admitted. A name that another instance has is tried for two leases: that
// instance may be dead, and its lease not over.
func (a *Agent) join(ctx context.Context) error {
	name := a.cfg.Spec.GetName()
	var takenSince time.Duration
	spec := proto.CloneOf(a.cfg.Spec)
	after := new(uint32) // nil: the controllers are older and don't ask for it
	legacy := ""         // the address of a controller that does not know positions
	for wait := joinRetryMin; ; wait = min(2*wait, joinRetryMax) {
		a.mu.Lock()
		address := a.control.pick(name)
		req := &nodev1.JoinRequest{Spec: spec, Instance: a.instance, HighestJobId: a.highestJob(), AfterEpoch: after}
		if address != legacy {
			req.Position = a.membership.position
		}
		a.mu.Unlock()
		callCtx, cancel := context.WithTimeout(ctx, joinTimeout)
		res, err := a.cfg.Controllers.Join(callCtx, address, req)
		cancel()
		if a.mayHelp(err) {
			callCtx, cancel = context.WithTimeout(ctx, joinTimeout)
			res, err = a.cfg.Detour.Join(callCtx, address, req)
			cancel()
		}
		if err == nil && res.GetAgain() && after != nil && *after != res.GetEpoch() {
			after = new(res.GetEpoch())
			continue
		}
		var foreign error
		if err == nil && !res.GetAgain() {
			if foreign = a.checkCluster(res); foreign == nil {
				a.joined(res)
				return nil
			}
			err = foreign
		}
		if ctx.Err() != nil {
			return ctx.Err()
		}
		detail := a.cfg.Refusal(err)
		if detail.GetReason() == reasonWrongCluster {
			foreign = errors.New(detail.GetSentence())
		}
		if foreign != nil {
			// An agent that has been admitted before waits for its own controllers to return.
			if err := a.markForeign(address, foreign); err != nil && !a.wasAdmitted() {
				return fmt.Errorf("%w: %w", ErrNotAdmitted, err)
			}
		}
		if detail.GetReason() == "UNKNOWN_FIELD" && req.Position != nil {
			legacy = address
			continue
		}
		if detail.GetReason() == "UNKNOWN_FIELD" && spec.KeeperAddress != "" {
			spec.KeeperAddress = ""
			continue
		}
		if detail.GetReason() == "UNKNOWN_FIELD" && describesFabric(spec) {
			spec.NvlinkDomain, spec.ImexChannels = "", nil
			continue
		}
		if detail.GetReason() == "UNKNOWN_FIELD" && spec.ThreadStride != 0 { // The controllers are older.
			spec.ThreadStride = 0
			continue
		}
		if detail.GetReason() == "UNKNOWN_FIELD" && after != nil {
			after = nil
			continue
		}
		if detail.GetReason() != "NODE_NAME_TAKEN" {
			a.log.Warn("a controller did not admit the node", "controller", address, "retry_in", wait, "err", err)
		}
		switch detail.GetReason() {
		case "NODE_NAME_TAKEN":
			if takenSince == 0 {
				takenSince = a.boot()
				a.nameTaken(detail)
			}
			if a.boot()-takenSince > 2*a.leaseLength() {
				return fmt.Errorf("%w: %s (tried for %s)", ErrNotAdmitted, detail.GetSentence(), (a.boot() - takenSince).Round(time.Second))
			}
		case "NOT_YOUR_NODE":
			return fmt.Errorf("%w: %s", ErrNotAdmitted, detail.GetSentence())
		default: // any other reason may pass: no leader yet, a controller that is leaving, a network that is down
			takenSince = 0
		}
		a.mu.Lock()
		a.control.turn(name)
		a.mu.Unlock()
		if !wake.Sleep(ctx, wake.Jitter(wait)) {
			return ctx.Err()
		}
	}
}

func (a *Agent) wasAdmitted() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.control.joins > 0
}

// nameTaken says once why the agent is not admitted yet.
func (a *Agent) nameTaken(detail *apiv1.ErrorDetail) {
	if a.reborn {
		a.log.Info("this machine was booted anew; the agent waits until the lease of the node's former life is over",
			"at_most", 2*a.leaseLength())
		return
	}
	a.log.Warn("the node's name is taken; the agent waits whether the one who has it is gone when its lease is over",
		"at_most", 2*a.leaseLength(), "said", detail.GetSentence())
}

func (a *Agent) leaseLength() time.Duration {
	a.mu.Lock()
	defer a.mu.Unlock()
	if ms := a.control.settings.GetLeaseMs(); ms > 0 {
		return time.Duration(ms) * time.Millisecond
	}
	return defaultLease
}

// joined takes in the admission. Everything on the node stays as it is; what is desired is asked for anew.
func (a *Agent) joined(res *nodev1.JoinResponse) {
	a.mu.Lock()
	c := &a.control
	again := c.joins > 0 && c.number == res.GetNumber() && c.epoch == res.GetEpoch() && c.cluster == res.GetClusterName()
	c.joins++
	c.number, c.epoch, c.cluster, c.settings = res.GetNumber(), res.GetEpoch(), res.GetClusterName(), res.GetSettings()
	c.setMembers(res.GetMembers())
	a.takeMembership(c.current, res.GetPosition(), res.GetMembers())
	if compareRevisions(res.GetRevision(), c.seen) > 0 {
		c.seen = res.GetRevision()
	}
	c.holds, c.rejoin = nil, false
	c.joinLevel = res.GetFeatureLevel()
	a.health.Configure(c.settings, c.cluster)
	a.keepWitness(nil, c.settings)
	a.mu.Unlock()
	a.saveMembership()
	level := slog.LevelInfo
	if again { // nothing that was not said before
		level = slog.LevelDebug
	}
	a.log.Log(context.Background(), level, "joined", "number", res.GetNumber(), "epoch", res.GetEpoch(), "cluster", res.GetClusterName())
	if a.cfg.Joined != nil {
		a.cfg.Joined(res)
	}
}
