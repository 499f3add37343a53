package node

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"github.com/muster-hpc/muster/proto/containerspec"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"

	"github.com/muster-hpc/muster/node/environ"
	"github.com/muster-hpc/muster/node/internal/binding"
	"github.com/muster-hpc/muster/node/internal/enroot"
	"github.com/muster-hpc/muster/ops/imagespec"
)

// ContainerSetup says how a node runs containers.
type ContainerSetup struct {
	// Program is the absolute path of muster-container, and Runtime that of crun or runc.
	Program, Runtime string
	// CacheDir is the absolute path of a directory that belongs to the image cache alone.
	CacheDir string
	// CacheBytes bounds the cache, for all users together; 0 means the default.
	CacheBytes int64
	// FetchTimeout bounds the time in which a step gets its images. It is added to the prepare timeout.
	FetchTimeout time.Duration
	// Registries says how registries are reached.
	Registries imagespec.Registries
	// CDIDirs are the directories of CDI specifications; empty means the usual ones.
	CDIDirs []string
	// EndWithJob gives each job its own named containers, and removes them when the job leaves the node.
	EndWithJob bool
}

// fetchTime is how long an order's step may wait for images.
func (a *Agent) fetchTime(order *nodev1.DesiredAttempt) time.Duration {
	if a.cfg.Containers == nil || len(order.GetSteps()[0].GetStep().GetContainers()) == 0 {
		return 0
	}
	return a.cfg.Containers.FetchTimeout
}

// planContainers fetches the images of a step's parts on this node, and returns their containers. environment is the user's.
func (a *Agent) planContainers(ctx context.Context, s *step, who account, l *binding.Layout, environment []string) ([]*supervisorv1.ContainerPlan, error) {
	order := s.record.GetOrder()
	containers := order.GetSteps()[0].GetStep().GetContainers()
	if len(containers) == 0 {
		return nil, nil
	}
	ctx, cancel := context.WithTimeoutCause(ctx, a.fetchTime(order), errFetchTimeout)
	defer cancel()
	environment = withHome(environment, who.home)
	var plans []*supervisorv1.ContainerPlan
	for _, portion := range l.Portions {
		options := containers[portion.Part]
		if options.GetNone() {
			continue
		}
		options, err := enroot.WithDefaults(options, environment)
		if err != nil {
			a.log.Warn("a container lacks some of the site's defaults", "job", s.key.job, "err", err)
		}
		plan, err := a.planContainer(order, who, portion, options)
		if err != nil {
			return nil, err
		}
		if options.GetImage() != "" {
			image, err := a.fetchImage(ctx, s, plan, who, environment)
			if err != nil {
				return nil, err
			}
			if image.Root != "" {
				plan.Image = imagespec.Plan(options.GetImage(), image.Root, image.Config)
			}
		}
		warnOfSaveOverImage(order, l, portion, options)
		plans = append(plans, plan)
	}
	if len(plans) == 0 {
		return nil, nil
	}
	return plans, a.checkRuntimeForRestart(ctx, order)
}

// warnOfSaveOverImage adds a line to a task's standard error if later steps of the job will not see what the step saves.
func warnOfSaveOverImage(order *nodev1.DesiredAttempt, l *binding.Layout, portion environ.Portion, options *apiv1.Container) {
	step := order.GetSteps()[0]
	if options.GetSavePath() == "" || jobsProgram(order, step) { // No step follows the job's own program.
		return
	}
	saved := filepath.Clean(options.GetSavePath())
	isPinned := saved == filepath.Clean(options.GetImage()) || containerspec.Pin(order.GetJob(), saved) != ""
	first := slices.IndexFunc(step.GetRanks(), func(rank uint32) bool { return slices.Contains(portion.Ranks, rank) })
	if !isPinned || first < 0 {
		return
	}
	l.Lines[first] = append(l.Lines[first], fmt.Sprintf("muster: warning: --container-save replaces %s, but later steps and restarts "+
		"of this job keep its old content, or fail on a node that lacks it; save under another name", saved))
}

// planContainer returns a container without its image.
func (a *Agent) planContainer(order *nodev1.DesiredAttempt, who account, portion environ.Portion, options *apiv1.Container) (*supervisorv1.ContainerPlan, error) {
	setup := a.cfg.Containers
	if setup == nil { // The agent was restarted since the step was placed.
		err := errors.New("the node cannot run containers; `muster doctor` on the node says what is missing")
		if isRestart(order) {
			return nil, a.health.storage.Hinder(nodeLacksContainers, err.Error())
		}
		return nil, userError(err)
	}
	plan := &supervisorv1.ContainerPlan{
		Ranks: portion.Ranks, Options: options, Program: setup.Program, Runtime: setup.Runtime, CdiDirs: setup.CDIDirs,
		User: order.GetJob().GetOwner().GetUser(), Home: who.home, Commands: a.cfg.Commands,
		ReadOnlyPaths: []string{a.cfg.Dir}, WritableDirs: a.paths.checkpointDirs(order),
	}
	if dir := a.checkpoints.LocalDir(order); dir != "" {
		plan.WritableDirs = append(plan.WritableDirs, dir)
	}
	for _, gpu := range a.cfg.Spec.GetGpus() {
		if portion.GPUs.Has(int(gpu.GetIndex())) {
			plan.Gpus = append(plan.Gpus, &supervisorv1.ContainerGpu{Index: gpu.GetIndex(), Uuid: gpu.GetUuid()})
		}
	}
	if options.GetName() == "" {
		return plan, nil
	}
	var err error
	plan.NamedDir, err = a.makeNamedDir(order, who)
	if err != nil {
		return nil, fmt.Errorf("make the directory of the user's named containers: %w", err)
	}
	return plan, nil
}

// withHome puts a HOME in front that the job's own overrides: credentials are found there also with --export=NONE.
func withHome(environment []string, home string) []string {
	return slices.Concat([]string{"HOME=" + home}, environment)
}

// attachImageHelper confines a process of muster-container that fetches for an attempt.
func (a *Agent) attachImageHelper(order *nodev1.DesiredAttempt, pid int) error {
	a.attachingHelper.Lock()
	defer a.attachingHelper.Unlock()
	return a.isolation.AttachHelper(order, pid)
}
