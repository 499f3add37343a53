package conditions

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/types/known/timestamppb"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"

	"github.com/muster-hpc/muster/node/health"
	"github.com/muster-hpc/muster/ops/host/clustertime"
	"github.com/muster-hpc/muster/ops/host/wake"
)

// OwnerAgent owns the conditions that SelfCheck finds.
const OwnerAgent = "agent"

const (
	codeStuck     = "TASK_STUCK"
	codeReadOnly  = "DATA_DIR_READ_ONLY"
	codeNoExec    = "DATA_DIR_NOEXEC"
	codeHung      = "DATA_DIR_HUNG"
	codeSpoolFull = "SPOOL_FULL"
	codeClockSkew = "CLOCK_OFF"
	codeNoCgroups = "NO_CGROUPS"
)

const (
	// checkInterval is the time between checks. failedCheckInterval replaces it while a failure keeps devices or the node out of use.
	checkInterval       = 10 * time.Second
	failedCheckInterval = 5 * time.Second
	// hungAfter is how long the directory may take for one small file. A busy disk or a snapshot takes less.
	hungAfter = 10 * time.Second
	// Below minSpoolBytes free the node gets no work, as a step needs space for its records; below lowSpoolBytes other nodes are preferred.
	minSpoolBytes = 32 << 20
	lowSpoolBytes = 512 << 20
	// A clock skew of maxClockSkew is reported once skewedResponses responses in a row show it: one may just have been delayed.
	maxClockSkew    = 10 * time.Second
	skewedResponses = 3
)

// SelfCheckConfig is the input of a SelfCheck.
type SelfCheckConfig struct {
	// Dir is the agent's directory.
	Dir string
	// LacksCgroups is set on a real node whose jobs run without cgroups.
	LacksCgroups bool
	// Set receives the results.
	Set *Set
	Log *slog.Logger
}

// SelfCheck checks what the agent itself depends on. Its methods are safe for concurrent use.
type SelfCheck struct {
	cfg       SelfCheckConfig
	due       wake.Signal
	hungAfter time.Duration
	// skewed counts the consecutive responses that showed a clock skew.
	skewed atomic.Int64
	stuck  stuckList
}

// NewSelfCheck reads the unkillable processes that an earlier agent recorded. It checks nothing yet.
func NewSelfCheck(cfg SelfCheckConfig) *SelfCheck {
	s := &SelfCheck{cfg: cfg, due: wake.NewSignal(), hungAfter: hungAfter, stuck: stuckList{path: filepath.Join(cfg.Dir, "stuck")}}
	s.stuck.load()
	return s
}

// Run checks periodically until ctx ends.
func (s *SelfCheck) Run(ctx context.Context) {
	for {
		s.Check()
		interval := checkInterval
		if s.cfg.Set.HasFailure(OwnerAgent) {
			interval = failedCheckInterval
		}
		if !wake.SleepOrWake(ctx, interval, s.due) {
			return
		}
	}
}

// Check runs all checks once and puts the result into the Set. If the directory hangs, it says so there and goes on waiting.
func (s *SelfCheck) Check() {
	probed := make(chan *apiv1.Condition)
	go func() { probed <- checkSpool(s.cfg.Dir) }()
	for {
		select {
		case spool := <-probed:
			s.publish(spool)
			return
		case <-time.After(s.hungAfter):
			s.publish(&apiv1.Condition{
				Code: codeHung, Severity: Failed,
				Reason: fmt.Sprintf("a write to the agent's directory %s has been hanging for over %v", s.cfg.Dir, s.hungAfter),
				Clears: "thaw its file system with `fsfreeze --unfreeze`, or see `dmesg` and repair its disk or server",
			})
		}
	}
}

// publish reports the directory's condition, which may be nil, with the results of the other checks.
func (s *SelfCheck) publish(spool *apiv1.Condition) {
	now := clustertime.Now()
	var found []*apiv1.Condition
	for _, c := range []*apiv1.Condition{spool, s.checkClock(), s.checkCgroups(), s.stuck.check()} {
		if c != nil {
			c.Owner, c.Since, c.Reason = OwnerAgent, timestamppb.New(now), health.Line(c.Reason)
			found = append(found, c)
		}
	}
	s.cfg.Set.Replace(OwnerAgent, found)
}

// CheckAfterFailure is Check for work that has just failed here. What it finds reaches the controllers with the failure, or before.
func (s *SelfCheck) CheckAfterFailure() {
	s.Check()
	s.due.Notify() // Run chooses its interval anew.
}

// ObserveClock takes the controller's time from a response, and the node's time at its arrival.
func (s *SelfCheck) ObserveClock(controller, local time.Time) {
	if controller.Sub(local).Abs() >= maxClockSkew {
		s.skewed.Add(1)
	} else if s.skewed.Swap(0) >= skewedResponses {
		s.due.Notify() // A single controller counts the condition as a vote against the cluster's time.
	}
}

// AddStuck records processes that could not be killed, and has Run check at once.
func (s *SelfCheck) AddStuck(processes []StuckProcess) {
	if len(processes) == 0 {
		return
	}
	if err := s.stuck.add(processes); err != nil {
		s.cfg.Log.Warn("cannot save the list of unkillable processes; a restarted agent may not know them", "err", err)
	}
	s.due.Notify()
}

func (s *SelfCheck) checkClock() *apiv1.Condition {
	if s.skewed.Load() < skewedResponses {
		return nil
	}
	return &apiv1.Condition{
		Code: codeClockSkew, Severity: Degraded,
		Reason: fmt.Sprintf("the node's clock differs by more than %v from the controllers'", maxClockSkew),
		Clears: "set the clock and keep it synchronized with NTP",
	}
}

func (s *SelfCheck) checkCgroups() *apiv1.Condition {
	if !s.cfg.LacksCgroups {
		return nil
	}
	return &apiv1.Condition{
		Code: codeNoCgroups, Severity: Info,
		Reason: "jobs run without cgroups, so their memory, CPU and device limits are not enforced",
		Clears: "start the agent as root with --cgroups=on, on a host with writable cgroups",
	}
}

// checkSpool checks that the agent's directory is writable, has free space, and allows programs.
func checkSpool(dir string) *apiv1.Condition {
	probe := filepath.Join(dir, "probe")
	err := os.WriteFile(probe, []byte("x\n"), 0o600)
	_ = os.Remove(probe) // the next check overwrites a leftover
	switch {
	case errors.Is(err, unix.ENOSPC), errors.Is(err, unix.EDQUOT):
		return spoolFull(Failed, "no space is left for the agent's directory "+dir)
	case errors.Is(err, unix.EMFILE), errors.Is(err, unix.ENFILE), errors.Is(err, unix.ENOMEM): // no fault of the directory
	case err != nil:
		return &apiv1.Condition{
			Code: codeReadOnly, Severity: Failed,
			Reason: "the agent's directory is not writable: " + err.Error(),
			Clears: "repair the file system, mount it writable, and restart the agent",
		}
	}
	if c := CheckExecutable(dir); c != nil {
		return c
	}
	var stat unix.Statfs_t
	if unix.Statfs(dir, &stat) != nil {
		return nil // unknown is no failure
	}
	switch free := uint64(stat.Bavail) * uint64(stat.Bsize); {
	case free < minSpoolBytes:
		return spoolFull(Failed, fmt.Sprintf("only %d MiB are left for the agent's directory %s", free>>20, dir))
	case free < lowSpoolBytes:
		return spoolFull(Degraded, fmt.Sprintf("the file system of the agent's directory %s is nearly full", dir))
	}
	return nil
}

// CheckExecutable returns the condition of an agent's directory that is mounted noexec, and nil for any other. Batch scripts, the lease
// keeper and the jobs' private /tmp are there.
func CheckExecutable(dir string) *apiv1.Condition {
	var stat unix.Statfs_t
	if unix.Statfs(dir, &stat) != nil || stat.Flags&unix.ST_NOEXEC == 0 {
		return nil
	}
	return &apiv1.Condition{
		Code: codeNoExec, Severity: Failed,
		Reason: fmt.Sprintf("the agent's directory %s is mounted noexec, so batch scripts cannot run", dir),
		Clears: fmt.Sprintf("run `mount --bind %s %[1]s && mount -o remount,bind,exec %[1]s`, and add that mount to /etc/fstab", dir),
	}
}

func spoolFull(severity apiv1.ConditionSeverity, reason string) *apiv1.Condition {
	return &apiv1.Condition{Code: codeSpoolFull, Severity: severity, Reason: reason, Clears: "free some space there"}
}
