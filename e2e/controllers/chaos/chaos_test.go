package chaos

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/controllers/chaos/check"
	"github.com/muster-hpc/muster/e2e/controllers/chaos/faults"
	"github.com/muster-hpc/muster/e2e/controllers/chaos/sandbox"
	"github.com/muster-hpc/muster/e2e/controllers/chaos/testbed"
	"github.com/muster-hpc/muster/e2e/controllers/chaos/workload"
	"github.com/muster-hpc/muster/e2e/controllers/upgrade/release"
	"github.com/muster-hpc/muster/e2e/deployment/hosts"
)

const (
	// workloadTimeout bounds the workload's end: jobs must make progress and finish once all faults have healed.
	workloadTimeout = 3 * time.Minute
	// shortestUpgradeRun leaves time for other faults after an upgrade, a rollback and a second upgrade.
	shortestUpgradeRun = 5 * time.Minute
)

// options are the variables of `make chaos`.
type options struct {
	seed     uint64
	duration time.Duration
	// kinds are the names of the faults to inject; empty for all.
	kinds []string
	// bin and releaseBin replace the programs under test and those of the previous release.
	bin, releaseBin string
}

func readOptions(t *testing.T) options {
	if os.Getenv("CHAOS_DURATION") == "" {
		t.Skip("long and random: run `make chaos`")
	}
	o := options{bin: os.Getenv("CHAOS_BIN"), releaseBin: os.Getenv("CHAOS_RELEASE_BIN")}
	var err error
	o.seed, err = strconv.ParseUint(os.Getenv("CHAOS_SEED"), 10, 64)
	if err != nil {
		t.Fatalf("SEED must be a whole number: %v", err)
	}
	o.duration, err = time.ParseDuration(os.Getenv("CHAOS_DURATION"))
	if err != nil || o.duration <= 0 {
		t.Fatalf("DURATION must be a time such as 15m, not %q", os.Getenv("CHAOS_DURATION"))
	}
	known := []string{"none", faults.Upgrade}
	for _, kind := range faults.Kinds() {
		known = append(known, kind.Name)
	}
	o.kinds = strings.Fields(strings.ReplaceAll(os.Getenv("CHAOS_FAULTS"), ",", " "))
	for _, name := range o.kinds {
		if !slices.Contains(known, name) {
			t.Fatalf("FAULTS has the unknown fault %q; choose from %s", name, strings.Join(known, ","))
		}
	}
	return o
}

func (o options) hasUpgrade() bool {
	if len(o.kinds) > 0 {
		return slices.Contains(o.kinds, faults.Upgrade)
	}
	return o.duration >= shortestUpgradeRun
}

func (o options) command() string {
	command := fmt.Sprintf("make chaos SEED=%d DURATION=%v", o.seed, o.duration)
	if len(o.kinds) > 0 {
		command += " FAULTS=" + strings.Join(o.kinds, ",")
	}
	if o.releaseBin != "" {
		command += " RELEASE_BIN=" + o.releaseBin
	}
	return command
}

func TestGuaranteesHoldUnderMixedFaults(t *testing.T) {
	o := readOptions(t)
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("seed %d failed; repeat it with: %s", o.seed, o.command())
		}
	})
	config := testbed.Config{Bin: o.bin}
	if o.hasUpgrade() {
		config.ReleaseBin = findPreviousRelease(t, o)
	}
	sandbox.Run(t, func(cgroup sandbox.Cgroup) { runChaos(t, testbed.Start(t, cgroup, config), o) })
}

// findPreviousRelease builds the release if need be. That happens before the sandbox exists, whose test then finds it cached.
func findPreviousRelease(t *testing.T, o options) string {
	if o.releaseBin != "" {
		return o.releaseBin
	}
	defer func() {
		if t.Skipped() {
			t.Error("the run needs the previous release: fetch its commit, or set RELEASE_BIN to its programs")
		}
	}()
	return release.Previous(t).Build(t)
}

func runChaos(t *testing.T, bed *testbed.Testbed, o options) {
	schedule := planFaults(t, bed, o)
	load, err := workload.Start(t.Context(), workload.Config{
		Seed: o.seed, Dir: bed.Shared, Bin: bed.Bin, Nodes: testbed.Nodes, Socket: bed.Socket(),
		UserID: hosts.OrdinaryID, Dial: new(net.Dialer).DialContext,
	})
	if err != nil {
		t.Fatalf("start the workload: %v", err)
	}

	end := time.Now().Add(o.duration)
	if err := faults.Run(t.Context(), bed, schedule); err != nil {
		t.Errorf("a fault or an operator's procedure failed: %v", err)
	}
	testbed.Sleep(t.Context(), time.Until(end))
	bed.Logf("all faults have healed")
	if err := bed.AwaitRecovery(t.Context()); err != nil {
		t.Errorf("the cluster did not recover: %v", err)
	}

	ctx, cancel := context.WithTimeout(t.Context(), workloadTimeout)
	defer cancel()
	record := load.Finish(ctx)
	record.Controllers, record.Faults = testbed.Controllers, bed.Journal()
	if err := record.Save(filepath.Join(bed.Dir, "history.json")); err != nil {
		t.Error(err)
	}
	for _, result := range check.All(record) {
		if result.Failed() {
			t.Error(result)
		} else {
			t.Log(result)
		}
	}
	if err := bed.CheckForCrashes(); err != nil {
		t.Errorf("a daemon crashed: %v", err)
	}
}

// planFaults returns the schedule, and says which faults it has and which it lacks.
func planFaults(t *testing.T, bed *testbed.Testbed, o options) []faults.Entry {
	var kinds []faults.Kind
	for _, kind := range faults.Kinds() {
		if len(o.kinds) > 0 && !slices.Contains(o.kinds, kind.Name) {
			continue
		}
		err := kind.Obstacle(bed)
		if err == nil {
			kinds = append(kinds, kind)
		} else if len(o.kinds) > 0 {
			t.Fatalf("the fault %s cannot run: %v", kind.Name, err)
		} else {
			t.Logf("NOT INJECTED: %s cannot run: %v", kind.Name, err)
		}
	}
	schedule := faults.Plan(o.seed, o.duration, kinds, o.hasUpgrade())
	counts := map[string]int{}
	for _, entry := range schedule {
		counts[entry.Kind]++
	}
	var planned, undrawn []string
	for _, kind := range kinds {
		if counts[kind.Name] == 0 {
			undrawn = append(undrawn, kind.Name)
		} else {
			planned = append(planned, fmt.Sprintf("%s (%d)", kind.Name, counts[kind.Name]))
		}
	}
	if o.hasUpgrade() {
		planned = append(planned, "an upgrade from the previous release with a rollback and a raise of the feature level")
	} else if len(o.kinds) > 0 {
		t.Logf("NOT INJECTED, because FAULTS lacks it: %s", faults.Upgrade)
	} else {
		undrawn = append(undrawn, fmt.Sprintf("%s (from %v on)", faults.Upgrade, shortestUpgradeRun))
	}
	t.Logf("seed %d has %d faults: %s", o.seed, len(schedule), strings.Join(planned, ", "))
	if len(undrawn) > 0 {
		t.Logf("NOT INJECTED, because the run is too short: %s", strings.Join(undrawn, ", "))
	}
	return schedule
}
