package node

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"

	"google.golang.org/protobuf/types/known/timestamppb"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/outage"

	"github.com/muster-hpc/muster/node/environ"
	"github.com/muster-hpc/muster/node/health"
	"github.com/muster-hpc/muster/node/internal/conditions"
	"github.com/muster-hpc/muster/node/internal/confine"
	"github.com/muster-hpc/muster/node/internal/gpuwatch"
	"github.com/muster-hpc/muster/node/internal/links"
	"github.com/muster-hpc/muster/node/internal/repair"
	"github.com/muster-hpc/muster/node/internal/storage"
	"github.com/muster-hpc/muster/ops/host/clustertime"
)

// maxConditions is the protocol's bound on the conditions in a Sync.
const maxConditions = 64

// nodeHealth combines everything that finds node conditions. Its fields never change, and each is safe for concurrent use.
type nodeHealth struct {
	// conditions collects what selfCheck, gpus, links and storage find.
	conditions *conditions.Set
	selfCheck  *conditions.SelfCheck
	gpus       *gpuwatch.Watcher
	links      *links.Monitor
	storage    *storage.Monitor
	// imitatedGPUs is nil unless the node belongs to a development cluster. detectsGPUs is set if it has a probe.
	imitatedGPUs *gpuwatch.Imitation
	detectsGPUs  bool
	// site runs the site's checks, prolog and epilog, and keeps their conditions itself.
	site    *health.Checks
	retest  *conditions.Retest
	repairs *repair.Runner
	// required are the owners that must have reported before the list of conditions is complete.
	required []string
	log      *slog.Logger
}

// openHealth reads what earlier agents found. It starts nothing. changed is called when the controllers should be told.
func openHealth(cfg *Config, bootID string, liveCookies func() []string, attempts func() []confine.Attempt, changed func(), log *slog.Logger) *nodeHealth {
	spec, set := cfg.Spec, conditions.NewSet(changed, log)
	h := &nodeHealth{conditions: set, retest: conditions.NewRetest(), required: []string{conditions.OwnerAgent, links.Owner}, log: log}
	h.storage = storage.New(func(outages []*apiv1.Condition) { set.Replace(storage.Owner, outages) })
	h.selfCheck = conditions.NewSelfCheck(conditions.SelfCheckConfig{
		Dir: cfg.Dir, LacksCgroups: cfg.Groups == nil && !spec.GetDeclared(), Set: set, Log: log,
	})
	h.gpus = gpuwatch.New(gpuwatch.Config{
		Dir: cfg.Dir, Spec: spec, Monitor: cfg.Accelerators, LiveCookies: liveCookies, Conditions: set, Log: log,
		JobPIDs: gpuwatch.JobPIDs(cfg.Groups, attempts),
	})
	h.site = health.New(health.Config{
		Dir: filepath.Join(cfg.Dir, "health"), Node: spec.GetName(), BootID: bootID, Commands: cfg.Commands, Changed: changed, Log: log,
		GPU: func(uuid string) (uint32, bool) { return findGPU(spec, uuid) },
		Visible: func(gpus []int) string {
			return environ.Visible(spec.GetGpus(), cfg.SharesGPUs || h.hasFailedGPU(), gpus)
		},
	})
	imitated := filepath.Join(cfg.Dir, "imitated")
	if _, err := os.Stat(imitated); err == nil {
		if cfg.Accelerators == nil && cfg.Keeper == nil {
			h.imitatedGPUs = &gpuwatch.Imitation{File: filepath.Join(imitated, "broken-gpus"), Conditions: set}
		}
	}
	h.links = links.New(links.Config{
		Root: fabricRoot(cfg.Dir), Memory: filepath.Join(cfg.Dir, "links"), Conditions: set, Log: log,
		Fabric: cfg.Fabric, InheritsFabric: cfg.Keeper != nil,
	})
	h.repairs = repair.New(repair.Config{Act: h.repair, Test: h.testAfterRepair, Finished: changed, Log: log})
	if h.detectsGPUs = cfg.Accelerators != nil; h.detectsGPUs {
		h.required = append(h.required, gpuwatch.Owner)
	}
	if cfg.Keeper != nil { // it reports that the agent is away, and does not probe the GPUs
		away := outage.Condition(spec.GetCpus())
		away.Since = timestamppb.New(clustertime.Now())
		set.Preset(outage.Owner, []*apiv1.Condition{away})
		set.Preset(gpuwatch.Owner, cfg.Keeper.GPUConditions)
	}
	return h
}

// addTo puts the node's conditions into a Sync.
func (h *nodeHealth) addTo(req *nodev1.SyncRequest) {
	req.Tested, req.Repair = h.retest.Done(), h.repairs.Result() // before the conditions, which then include what the checks found
	list, complete := h.conditions.List(h.required...)
	list = append(list, h.site.Conditions()...)
	req.Conditions, req.ConditionsKnown = list[:min(len(list), maxConditions)], complete
}

// checkAfterFailure runs the site's checks and the agent's own. It returns false if ctx interrupted them.
func (h *nodeHealth) checkAfterFailure(ctx context.Context) bool {
	h.log.Info("a job has failed on the node; running its checks before it gets new work")
	if !h.site.AfterFailure(ctx) {
		return false
	}
	h.selfCheck.Check()
	h.readDevicesAfterFailure(ctx)
	return ctx.Err() == nil
}

func (h *nodeHealth) readDevicesAfterFailure(ctx context.Context) {
	h.readGPUs(ctx)
	h.links.ReadAfterFailure(ctx)
}

func (h *nodeHealth) readGPUs(ctx context.Context) {
	if h.imitatedGPUs != nil {
		h.imitatedGPUs.Read()
	}
	h.gpus.ReadNow(ctx)
}

// repair runs a repair's action. Only a node that detects its GPUs resets them by default: a declared one shares its machine.
func (h *nodeHealth) repair(ctx context.Context, order *apiv1.NodeRepair) error {
	command := order.Action.GetCommand()
	switch {
	case len(command) > 0:
	case h.imitatedGPUs != nil:
		return os.RemoveAll(h.imitatedGPUs.File)
	case h.detectsGPUs:
		command = []string{"/usr/bin/env", "nvidia-smi", "--gpu-reset"}
	default:
		return errors.New("the agent does not detect GPUs; give the action a command")
	}
	return h.gpus.Repair(func() error { return h.site.RunRepair(ctx, order, command) })
}

// acceptedLinks is the fault in the test that follows `muster nodes accept`.
const acceptedLinks = "link/ACCEPTED"

func (h *nodeHealth) testAfterRepair(ctx context.Context, order *apiv1.NodeRepair) error {
	h.links.ReadAfterRepair(ctx, order.Fault == acceptedLinks)
	return h.gpus.TestAfterRepair(ctx, func() error {
		err := h.site.AfterRepair(ctx)
		h.selfCheck.Check()
		h.readGPUs(ctx)
		return err
	})
}

// hasFailedGPU reports whether the driver may have lost a GPU, which shifts the numbers of the others.
func (h *nodeHealth) hasFailedGPU() bool { return h.conditions.HasFailure(gpuwatch.Owner) }

// findGPU returns the index of the GPU with a UUID.
func findGPU(spec *apiv1.NodeSpec, uuid string) (uint32, bool) {
	for _, g := range spec.GetGpus() {
		if uuid != "" && g.GetUuid() == uuid {
			return g.GetIndex(), true
		}
	}
	return 0, false
}

// fabricRoot returns where the agent with a directory reads the state of the fabric's ports.
func fabricRoot(dir string) string {
	imitated := filepath.Join(dir, "imitated")
	if _, err := os.Stat(imitated); err == nil {
		return filepath.Join(imitated, "infiniband")
	}
	return links.SysfsRoot
}
