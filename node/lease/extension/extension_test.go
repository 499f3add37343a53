package extension

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/muster-hpc/muster/node/lease/witness"
	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

var instance = &apiv1.Instance{BootId: "boot", Nonce: "1"}

// rig is a node whose lease ends after 10 s and is never renewed, with seven witnesses.
type rig struct {
	*Extender
	now func() time.Duration

	mu    sync.Mutex
	lease witness.Lease
	// delays has how long each witness takes; one without an entry refuses connections.
	delays    map[string]time.Duration
	registers map[string]*witness.Register
	calls     int
	closed    atomic.Uint64
	isPatient atomic.Bool
}

func newRig(t *testing.T, delays ...time.Duration) *rig {
	r := newIdleRig(t, delays...)
	go r.Run(t.Context())
	return r
}

// newIdleRig leaves it to the caller to run the extender.
func newIdleRig(t *testing.T, delays ...time.Duration) *rig {
	boot := time.Now().Add(-time.Hour)
	r := &rig{now: func() time.Duration { return time.Since(boot) }, delays: map[string]time.Duration{}, registers: map[string]*witness.Register{}}
	r.lease = witness.Lease{Length: 10 * time.Second, End: r.now() + 10*time.Second, Deadline: r.now() + 15*time.Second}
	newRegister := func() *witness.Register {
		file := OpenFile(t.TempDir(), instance, false)
		t.Cleanup(func() { file.Close() })
		if err := file.MarkJoined(); err != nil {
			t.Fatal(err)
		}
		return witness.NewRegister(r.now, file)
	}
	list := &nodev1.WitnessList{Version: &apiv1.Revision{Index: 1}, Quorum: 3, ExtensionMs: 120_000}
	for i := range 7 {
		name := fmt.Sprint("w", i)
		list.Witnesses = append(list.Witnesses, &nodev1.WitnessAddress{Name: name, Addresses: []string{name}})
		r.registers[name] = newRegister()
		if first := 7 - len(delays); i >= first {
			r.delays[name] = delays[i-first]
		}
	}
	r.Extender = New(Config{
		Node: "n1", Caller: r, Now: r.now, Register: newRegister(), List: list, Log: slog.New(slog.DiscardHandler),
		Save: func(*nodev1.WitnessList) error { return nil }, Lease: func() (witness.Lease, bool) { return r.currentLease(), true },
		Extend: func(deadline time.Duration) {
			r.mu.Lock()
			defer r.mu.Unlock()
			if r.now() < r.lease.Deadline {
				r.lease.Deadline = deadline
			}
		},
		IsPatient: r.isPatient.Load,
	})
	return r
}

func (r *rig) currentLease() witness.Lease {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.lease
}

func (r *rig) ClosedConnections() uint64 { return r.closed.Load() }

func (r *rig) isAlive() bool { return r.now() < r.currentLease().Deadline }

func (r *rig) Extend(ctx context.Context, address string, request *nodev1.ExtendRequest) (*nodev1.ExtendResponse, error) {
	r.mu.Lock()
	r.calls++
	delay, isUp := r.delays[address]
	r.mu.Unlock()
	if !isUp {
		return nil, errors.New("connection refused")
	}
	agreed, err := r.registers[address].Extend("n1", request)
	if !wake.Sleep(ctx, delay) {
		return nil, ctx.Err()
	}
	return &nodev1.ExtendResponse{Witness: address, Agreed: agreed}, err
}

func TestAnOutageCostsAQuorumOfCallsForEachRound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, make([]time.Duration, 7)...)
		time.Sleep(10 * time.Minute)
		synctest.Wait()
		const rounds, keepOpen = 20, 7 * 3
		if !r.isAlive() || r.calls > 3*rounds+keepOpen {
			t.Errorf("alive: %t, after %d calls", r.isAlive(), r.calls)
		}
	})
}

// callsUnderLease renews the lease for some time, and returns the number of calls so far.
func (r *rig) callsUnderLease(d time.Duration) int {
	for range d / (4 * time.Second) {
		r.mu.Lock()
		r.lease.End, r.lease.Deadline = r.now()+10*time.Second, r.now()+15*time.Second
		r.mu.Unlock()
		time.Sleep(4 * time.Second)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.calls
}

func TestAWitnessThatWasAwayIsCalledWithinAMinuteOfItsReturn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, make([]time.Duration, 6)...)
		if calls := r.callsUnderLease(2 * time.Minute); r.IsConnected() || calls > 6+7 {
			t.Errorf("connected: %t, after %d calls", r.IsConnected(), calls)
		}
		r.mu.Lock()
		r.delays["w0"] = 0
		r.mu.Unlock()
		if r.callsUnderLease(64 * time.Second); !r.IsConnected() {
			t.Error("the witness was not called")
		}
	})
}

func TestIdleConnectionsAreSeldomUsedButSoonReopened(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, make([]time.Duration, 7)...)
		if calls := r.callsUnderLease(3 * time.Minute); calls != 7 {
			t.Errorf("%d calls in three minutes", calls)
		}
		r.closed.Add(1)
		if calls := r.callsUnderLease(36 * time.Second); calls != 14 {
			t.Errorf("%d calls, 36 s after a connection has ended", calls)
		}
	})
}

func newPatientRig(t *testing.T) *rig {
	r := newIdleRig(t, make([]time.Duration, 7)...)
	r.isPatient.Store(true)
	go r.Run(t.Context())
	return r
}

func TestWorkWithAFenceDelayOpensNoConnectionInItsFirstMinute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newPatientRig(t)
		if calls := r.callsUnderLease(56 * time.Second); calls != 0 {
			t.Errorf("%d calls in the first minute", calls)
		}
		if calls := r.callsUnderLease(72 * time.Second); calls != 7 {
			t.Errorf("%d calls after two minutes", calls)
		}
	})
}

func TestWorkWithoutAFenceDelayEndsThatPatience(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newPatientRig(t)
		r.callsUnderLease(8 * time.Second)
		r.isPatient.Store(false)
		r.WorkChanged()
		if calls := r.callsUnderLease(4 * time.Second); calls != 7 {
			t.Errorf("%d calls", calls)
		}
	})
}

func TestAnOutageInThatMinuteIsSurvived(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newPatientRig(t)
		time.Sleep(10 * time.Minute)
		if !r.isAlive() {
			t.Error("the deadline has passed")
		}
	})
}

func TestThreeSlowWitnessesKeepANodeAliveAndTwoFastOnesDoNot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		slow, few := newRig(t, 5*time.Second, 5*time.Second, 5*time.Second), newRig(t, 0, 0)
		time.Sleep(10 * time.Minute)
		if !slow.isAlive() || few.isAlive() {
			t.Errorf("alive with slow witnesses: %t; with too few: %t", slow.isAlive(), few.isAlive())
		}
	})
}

func TestTheDeadlineComesBeforeTheEndThatTheWitnessesReport(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 5*time.Second, 0, 0)
		time.Sleep(16 * time.Second)
		for name := range r.delays {
			left, err := r.registers[name].Inspect(&nodev1.InspectRequest{Node: "n1"})
			if end := r.now() + time.Duration(left)*time.Millisecond; err != nil || !r.isAlive() || r.currentLease().Deadline > end-time.Second {
				t.Errorf("the deadline is %v, and %s reports %v: %v", r.currentLease().Deadline, name, end, err)
			}
		}
	})
}

func TestARevocationHoldsUntilTheNodeHasANewLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 0, 0, 0)
		time.Sleep(20 * time.Second)
		if _, err := r.registers["w6"].Inspect(&nodev1.InspectRequest{Node: "n1", Revoke: true}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * time.Minute)
		if r.isAlive() {
			t.Fatal("the node outlived the revocation")
		}
		r.mu.Lock()
		r.lease.End, r.lease.Deadline = r.now()+10*time.Second, r.now()+15*time.Second
		r.mu.Unlock()
		r.WorkChanged()
		time.Sleep(5 * time.Minute)
		if !r.isAlive() {
			t.Error("the revocation outlived a new lease")
		}
	})
}

func TestAListIsConfirmedOnlyWhenItIsSavedAndNoExtensionLasts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 0, 0, 0)
		time.Sleep(12 * time.Second)
		synctest.Wait()
		diskError := errors.New("no space")
		r.cfg.Save = func(*nodev1.WitnessList) error { return diskError }
		r.SetList(&nodev1.WitnessList{Version: &apiv1.Revision{Index: 2}})
		diskError = nil
		if report := r.Report(); report.Confirmed != nil {
			t.Errorf("under an extension the report is %v", report)
		}
		time.Sleep(2 * time.Minute)
		if report := r.Report(); report.Confirmed.GetIndex() != 2 {
			t.Errorf("after the extension the report is %v", report)
		}
		diskError = errors.New("no space")
		r.SetList(&nodev1.WitnessList{Version: &apiv1.Revision{Index: 3}})
		if report := r.Report(); report.Confirmed != nil {
			t.Errorf("with a full disk the report is %v", report)
		}
	})
}

func TestAWitnessRemembersAcrossProcessesButNotAcrossInstances(t *testing.T) {
	dir, now := t.TempDir(), func() time.Duration { return time.Hour }
	open := func(instance *apiv1.Instance, isKeeper bool) *witness.Register {
		file := OpenFile(dir, instance, isKeeper)
		t.Cleanup(func() { file.Close() })
		return witness.NewRegister(now, file)
	}
	expect := func(r *witness.Register, node string, isInForce bool) {
		t.Helper()
		if left, err := r.Inspect(&nodev1.InspectRequest{Node: node}); err != nil || left > 0 != isInForce {
			t.Errorf("the extension of %s has %d ms left: %v", node, left, err)
		}
	}
	if agreed, _ := open(instance, false).Extend("n1", &nodev1.ExtendRequest{DurationMs: 1000}); agreed {
		t.Error("an instance that has not joined agreed to an extension")
	}
	first := OpenFile(dir, instance, false)
	if err := errors.Join(first.MarkJoined(), first.Close()); err != nil {
		t.Fatal(err)
	}
	hungAgent, keeper := open(instance, false), open(instance, true)
	if agreed, err := keeper.Extend("n1", &nodev1.ExtendRequest{DurationMs: 1000}); !agreed {
		t.Fatal(err)
	}
	expect(keeper, "n1", true)
	expect(keeper, "n2", false)
	expect(hungAgent, "n1", true)
	expect(open(instance, true), "n1", true)
	expect(open(&apiv1.Instance{BootId: "another", Nonce: "1"}, false), "n1", false)
}

func TestAWitnessWithoutItsFileNeitherAgreesNorTestifies(t *testing.T) {
	r := witness.NewRegister(func() time.Duration { return time.Hour }, OpenFile(t.TempDir()+"/missing", instance, false))
	agreed, extendErr := r.Extend("n1", &nodev1.ExtendRequest{DurationMs: 1000})
	_, inspectErr := r.Inspect(&nodev1.InspectRequest{Node: "n1"})
	if agreed || extendErr == nil || inspectErr == nil {
		t.Errorf("agreed: %t, %v, %v", agreed, extendErr, inspectErr)
	}
}
