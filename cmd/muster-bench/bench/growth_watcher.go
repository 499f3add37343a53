package bench

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"strconv"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/muster-hpc/muster/cmd/internal/daemon/localcluster"
	"github.com/muster-hpc/muster/ops/host/wake"
)

const (
	// bystanderPause is the time between two unrelated submissions. A stall can seem shorter than it was by this much.
	bystanderPause = 50 * time.Millisecond
	// The controller is quiet when it uses less than quietCPU in quietWindow.
	quietWindow = 20 * time.Millisecond
	quietCPU    = 4 * time.Millisecond
	// maxAftermath ends the wait for a controller that stays busy.
	maxAftermath = 10 * time.Second
)

var leaseExpirations = regexp.MustCompile(`(?m)^muster_agent_lease_expirations_total\{.*\} (\d+)$`)

// clusterWatcher measures what a cell costs the controller and the cluster's other users.
type clusterWatcher struct {
	shell         *growthShell
	controllerPID int
	// agentMetrics are the addresses of the agents' metrics.
	agentMetrics []string
	// expiredLeases is the agents' total after the previous cell.
	expiredLeases int
}

func newClusterWatcher(ctx context.Context, r *run, shell *growthShell) (*clusterWatcher, error) {
	status, err := r.cluster.Status(ctx)
	if err != nil {
		return nil, err
	}
	w := &clusterWatcher{shell: shell}
	for _, p := range status.Processes {
		if p.Role == localcluster.RoleController {
			w.controllerPID = p.Pid
		} else {
			w.agentMetrics = append(w.agentMetrics, p.Metrics)
		}
	}
	return w, nil
}

// watch is an observer. The controller's figures include what it does after the command has ended, such as planning again.
func (w *clusterWatcher) watch(ctx context.Context, work func() (Cost, error)) (cost Cost, err error) {
	if err := w.awaitQuiet(ctx); err != nil {
		return cost, err
	}
	if err := os.WriteFile(fmt.Sprintf("/proc/%d/clear_refs", w.controllerPID), []byte("5"), 0); err != nil {
		return cost, fmt.Errorf("reset the controller's peak memory: %w", err)
	}
	before, err := w.controllerCPU()
	if err != nil {
		return cost, err
	}

	working, stop := context.WithCancel(ctx)
	var slowest time.Duration
	var bystander errgroup.Group
	bystander.Go(func() error {
		for {
			begin := time.Now()
			_, err := w.shell.execute(ctx, io.Discard, w.shell.sbatch, "--hold", "-J", "bystander", "-o", "/dev/null", "--wrap", "true")
			slowest = max(slowest, time.Since(begin))
			if err != nil {
				return fmt.Errorf("an unrelated sbatch failed: %w", err)
			}
			if !wake.Sleep(working, bystanderPause) {
				return nil
			}
		}
	})
	cost, workErr := work()
	quietErr := w.awaitQuiet(ctx)
	stop()
	bystanderErr := bystander.Wait()

	after, cpuErr := w.controllerCPU()
	cost.ControllerCPUMs, cost.SbatchMs = milliseconds(after-before), milliseconds(slowest)
	var memoryErr, leaseErr error
	cost.ControllerMiB, memoryErr = memoryMB(w.controllerPID, "VmHWM")
	cost.LostLeases, leaseErr = w.countLostLeases(ctx)
	return cost, errors.Join(workErr, quietErr, bystanderErr, cpuErr, memoryErr, leaseErr)
}

// controllerCPU reads the process's CPU clock, as clock_getcpuclockid(3) names it. /proc counts only in steps of 10 ms.
func (w *clusterWatcher) controllerCPU() (time.Duration, error) {
	const schedulerClock = 2
	var used unix.Timespec
	if err := unix.ClockGettime(int32(^w.controllerPID<<3|schedulerClock), &used); err != nil {
		return 0, fmt.Errorf("read the controller's CPU time: %w", err)
	}
	return time.Duration(used.Nano()), nil
}

func (w *clusterWatcher) awaitQuiet(ctx context.Context) error {
	before, err := w.controllerCPU()
	for begin := time.Now(); err == nil && time.Since(begin) < maxAftermath; {
		if err := rest(ctx, quietWindow); err != nil {
			return err
		}
		var now time.Duration
		if now, err = w.controllerCPU(); now-before < quietCPU {
			break
		}
		before = now
	}
	return err
}

// countLostLeases returns how many leases have expired since the last call.
func (w *clusterWatcher) countLostLeases(ctx context.Context) (int, error) {
	total := 0
	for _, address := range w.agentMetrics {
		page, err := scrape(ctx, address)
		if err != nil {
			return 0, err
		}
		match := leaseExpirations.FindStringSubmatch(page)
		if match == nil {
			return 0, fmt.Errorf("the agent at %s has no metric of expired leases", address)
		}
		expired, err := strconv.Atoi(match[1])
		if err != nil {
			return 0, err
		}
		total += expired
	}
	lost := total - w.expiredLeases
	w.expiredLeases = total
	return lost, nil
}
