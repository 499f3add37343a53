package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/node/container/containers"
	"github.com/muster-hpc/muster/node/environ"
	"github.com/muster-hpc/muster/node/internal/binding"
	"github.com/muster-hpc/muster/node/internal/confine"
	"github.com/muster-hpc/muster/node/internal/freeport"
	"github.com/muster-hpc/muster/node/internal/mpi"
	"github.com/muster-hpc/muster/node/internal/storage"
	"github.com/muster-hpc/muster/node/internal/taskdefaults"
	"github.com/muster-hpc/muster/node/journal"
	"github.com/muster-hpc/muster/node/rights"
	"github.com/muster-hpc/muster/node/run"
	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"
)

// scriptFile is the batch script's name in its step's directory; scripts that look at $0 know it.
const scriptFile = "slurm_script"

// prepareError is why a step could not be prepared, for the user.
type prepareError struct {
	sentence   string
	usersFault bool
}

// userError marks an error as the fault of the job's user, not of the node.
func userError(err error) *prepareError {
	return &prepareError{sentence: err.Error(), usersFault: true}
}

func (e *prepareError) Error() string { return e.sentence }

func (e *prepareError) state() *supervisorv1.StepState {
	return &supervisorv1.StepState{Version: run.Version, Phase: supervisorv1.Phase_PHASE_FAILED, Sentence: e.sentence, UsersFault: e.usersFault}
}

// prepareFailure makes any error one for the user. A full disk is named.
func prepareFailure(dir string, err error) *prepareError {
	var p *prepareError
	var outage *storage.Fault
	switch {
	case errors.As(err, &outage):
		return &prepareError{sentence: outage.Error()}
	case errors.As(err, &p):
		return p
	case errors.Is(err, journal.ErrNoSpace), errors.Is(err, unix.ENOSPC), errors.Is(err, unix.EDQUOT):
		return &prepareError{sentence: fmt.Sprintf("no space is left on the disk of the agent's directory %s; free some space there", dir)}
	case errors.Is(err, context.DeadlineExceeded):
		return &prepareError{sentence: "the step was not prepared in time: " + err.Error()}
	}
	return &prepareError{sentence: "the step could not be prepared: " + err.Error()}
}

func prepareTimeout(settings *apiv1.Settings) time.Duration {
	return cmp.Or(time.Duration(settings.GetPrepareTimeoutMs())*time.Millisecond, defaultPrepareTimeout)
}

// beginPrepare makes the step known and prepares it in its own goroutine. a.mu is held.
func (a *Agent) beginPrepare(ctx context.Context, at *attempt, action Action) {
	order := proto.Clone(action.Order).(*nodev1.DesiredAttempt)
	order.Steps = []*nodev1.DesiredStep{proto.Clone(action.StepOrder).(*nodev1.DesiredStep)}
	// An older agent or lease keeper knows no fence delay. It then moves the step's deadline all the same, only by less.
	order.StopsItself = selfFences(order)
	record := &nodev1.StepRecord{Order: order, BootId: a.instance.GetBootId(), Cookie: a.records.cookie(order)}
	for _, signal := range order.GetSignals() {
		record.SignalsBefore = max(record.SignalsBefore, signal.GetOrdinal())
	}
	s := newStep(keyOf(action.Job, action.Fence), record, a.records.stepDir(order))
	s.stages.mark(stageOrdered)
	s.orderedAt = a.boot()
	at.steps[s.id] = s
	s.prepareTime = prepareTimeout(a.control.settings) + a.containers.FetchTime(order)
	prepareCtx, cancel := context.WithCancel(ctx)
	s.stop = cancel
	a.wg.Go(func() {
		defer cancel()
		a.prepareAndFollow(ctx, prepareCtx, s)
	})
	a.touch()
}

// prepareAndFollow prepares a step and then follows it to its end.
func (a *Agent) prepareAndFollow(ctx, prepareCtx context.Context, s *step) {
	handle, err := a.prepare(prepareCtx, s)
	if ctx.Err() != nil || a.handover.Superseded() {
		if handle != nil {
			_ = handle.Close()
		}
		return
	}
	if err != nil {
		a.mu.Lock()
		ended := s.end != nil
		s.prepareErr = err
		a.mu.Unlock()
		state := prepareFailure(a.cfg.Dir, err).state()
		if ended {
			state = &supervisorv1.StepState{Version: run.Version, Phase: supervisorv1.Phase_PHASE_ENDED}
		} else {
			a.log.Warn("a step could not be prepared", "step", label(s.key, s.id), "users_fault", state.GetUsersFault(), "err", err)
			a.health.selfCheck.CheckAfterFailure()
		}
		if state.GetUsersFault() { // After any other failure the job is tried again.
			a.writeLaunchFailure(ctx, s, state.GetSentence())
		}
		if err := run.WriteResult(s.dir, state); err != nil { // a later life of the agent would prepare it again
			a.log.Debug("the failure was not written to the step's directory", "err", err)
		}
		a.finish(ctx, s, state)
		return
	}
	a.hooks.StepPrepared(ctx, s.record)
	watchdog := time.AfterFunc(time.Until(s.readyBy), func() { a.giveUp(s) })
	defer watchdog.Stop()
	a.follow(ctx, s, handle)
}

// giveUp ends a step whose supervisor did not become ready in time.
func (a *Agent) giveUp(s *step) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if s.phase != PhasePreparing || s.end != nil || a.handover.Superseded() {
		return
	}
	a.abortPrepare(s, "the step's supervisor did not become ready in time; its log in "+s.dir+" says more")
}

// abortPrepare ends a step that is being prepared, as a failure of the node. a.mu is held.
func (a *Agent) abortPrepare(s *step, message string) {
	s.failed = &prepareError{sentence: message}
	s.end = &ending{sentence: message, cause: supervisorv1.EndCause_END_CAUSE_OTHER}
	a.armForce(s, a.timeouts.forceAfter)
	s.kick.Notify()
}

// prepare does everything that can be done before the tasks are executed, and launches the supervisor.
func (a *Agent) prepare(ctx context.Context, s *step) (*run.Handle, error) {
	order := s.record.GetOrder()
	src := sourceOf(order, order.GetSteps()[0])
	who, err := a.accountOf(order.GetJob().GetOwner())
	if err != nil {
		return nil, err
	}
	if err := a.journal.Reserve(reserveBytes); err != nil {
		return nil, err
	}
	a.nameFiles(s, src)
	if err := a.findPort(s); err != nil {
		return nil, err
	}
	dirCtx, cancelDir := context.WithTimeout(ctx, s.prepareTime)
	defer cancelDir()
	if err := a.makeDir(dirCtx, s, who); err != nil {
		return nil, err
	}
	a.fault("recorded")
	a.reach(s, stageRecorded)
	if err := a.beforeJob(ctx, order); err != nil {
		return nil, err
	}
	if err := a.awaitStepStorage(ctx, order, &src); err != nil {
		return nil, err
	}
	s.readyBy = time.Now().Add(s.prepareTime) // The prolog and the wait for storage have time limits of their own.
	ctx, cancel := context.WithDeadline(ctx, s.readyBy)
	defer cancel()
	if err := a.checkpoints.MakeLocalDir(order, rights.User{UID: who.uid, GID: who.gid}); err != nil {
		return nil, err
	}
	if src.filesFallBack {
		if err := a.renameFiles(s, src); err != nil {
			return nil, err
		}
	}
	environment, err := a.blobs.Fetch(ctx, order.GetJob().GetId(), src.environmentBlob)
	if err != nil {
		return nil, fmt.Errorf("fetch the environment: %w", err)
	}
	script := ""
	if src.scriptBlob != "" {
		text, err := a.blobs.Fetch(ctx, order.GetJob().GetId(), src.scriptBlob)
		if err != nil {
			return nil, fmt.Errorf("fetch the batch script: %w", err)
		}
		if script, err = writeScript(s.dir, taskdefaults.HookScript(text, a.cfg.TaskDefaults), who); err != nil {
			return nil, err
		}
		if err := a.checkScript(s.dir, order); err != nil {
			return nil, err
		}
	}
	published, err := a.published(ctx, order)
	if err != nil {
		return nil, err
	}
	outputs := ""
	if len(published) > 0 {
		if outputs, err = writeOutputs(s.dir, published, who); err != nil {
			return nil, err
		}
	}
	a.reach(s, stageFetched)
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	l, err := a.binder.LayOut(order, order.GetSteps()[0], script)
	if err != nil {
		return nil, userError(err)
	}
	containerPlans, err := a.containers.Plan(ctx, containers.Step{
		Order: order, IsJobsProgram: jobsProgram(order, order.GetSteps()[0]),
		User: rights.User{UID: who.uid, GID: who.gid, Groups: who.groups}, Home: who.home,
		Environment: environ.Split(environment), Layout: l, Progress: &s.imageProgress,
	})
	if err != nil {
		return nil, err
	}
	plan := a.plan(s, src, who, l, environ.Request{User: environ.Split(environment), OutputsFile: outputs, OutputValues: environ.OutputValues(published)})
	plan.Containers = containerPlans
	if err := a.planIsolation(plan, order, src.options, l); err != nil {
		return nil, err
	}
	if err := a.compiled.AddToPlan(plan, order); err != nil {
		a.log.Warn("a step runs without its job's compile cache", "step", label(s.key, s.id), "err", err)
	}
	a.mu.Lock()
	defaultMPI := mpi.DefaultType(a.control.settings, order.GetFeatureLevel())
	a.mu.Unlock()
	plan.ProcessManager, err = mpi.Plan(mpi.Request{
		Order: order, Options: src.options, Environment: environ.Split(environment), TaskAddress: a.cfg.Spec.GetTaskAddress(),
		Default: defaultMPI, Supervisor: a.supervisors.Program(),
	})
	if err != nil {
		return nil, userError(err)
	}
	a.mu.Lock()
	if s.needs, s.needsFor = needs(plan); s.needs < recoveryVersion && jobsProgram(order, order.GetSteps()[0]) && len(order.GetJob().GetSpec().GetCheckpoint().GetResumeArgs()) > 0 {
		s.needs, s.needsFor = recoveryVersion, "arguments to resume with"
	}
	a.mu.Unlock()
	handle, err := a.supervisors.Launch(ctx, s.dir, plan)
	if err != nil {
		return nil, err
	}
	a.fault("launched")
	a.reach(s, stageLaunched)
	return handle, nil
}

// source is what a step runs, from the step's or, for a job's first program, the job's specification.
type source struct {
	scriptBlob, environmentBlob, workDir string
	stdinPath, stdoutPath, stderrPath    string
	openAppend, openTruncate             bool
	batch, filesFallBack                 bool
	umask                                uint32
	options                              *apiv1.TaskOptions
}

func sourceOf(order *nodev1.DesiredAttempt, step *nodev1.DesiredStep) source {
	job, own := order.GetJob().GetSpec(), step.GetStep().GetSpec()
	batch := step.GetStep().GetId() == environ.BatchStep
	if !batch && len(own.GetArgs()) > 0 {
		return source{
			environmentBlob: own.GetEnvironmentBlob(), workDir: own.GetWorkDir(),
			stdinPath: own.GetStdinPath(), stdoutPath: own.GetStdoutPath(), stderrPath: own.GetStderrPath(),
			openAppend: own.GetOpenAppend(), openTruncate: own.GetOpenTruncate() || job.GetOpenTruncate(),
			umask: own.GetUmask(), options: own.GetTaskOptions(),
		}
	}
	src := source{
		environmentBlob: job.GetEnvironmentBlob(), workDir: job.GetWorkDir(), batch: batch,
		stdinPath: job.GetStdinPath(), stdoutPath: job.GetStdoutPath(), stderrPath: job.GetStderrPath(),
		openAppend: job.GetOpenAppend(), openTruncate: job.GetOpenTruncate(), umask: job.GetUmask(), options: job.GetTaskOptions(),
	}
	if batch {
		src.scriptBlob = job.GetScriptBlob()
		if src.stdoutPath == "" {
			src.stdoutPath = "slurm-%j.out"
			if job.GetArray() != "" {
				src.stdoutPath = "slurm-%A_%a.out"
			}
		}
		src.stdinPath = cmp.Or(src.stdinPath, os.DevNull)
	}
	return src
}

// nameFiles fills in where the tasks' output goes.
func (a *Agent) nameFiles(s *step, src source) {
	order := s.record.GetOrder()
	var files []*nodev1.TaskFiles
	for _, rank := range order.GetSteps()[0].GetRanks() {
		names := a.paths.names(order, rank)
		f := &nodev1.TaskFiles{Rank: rank, StdoutPath: names.Path(src.stdoutPath, src.dir()), StderrPath: names.Path(src.stderrPath, src.dir())}
		f.StderrPath = cmp.Or(f.StderrPath, f.StdoutPath) // stderr follows a redirected stdout, as in Slurm
		switch {
		case hasTerminal(src, rank):
			f.StderrPath = f.StdoutPath // a terminal has one stream
		case src.options.GetPty() && !src.batch && src.stdoutPath == "": // as in Slurm: only the terminal is heard
			f.StdoutPath, f.StderrPath = os.DevNull, os.DevNull
		}
		files = append(files, f)
	}
	a.mu.Lock()
	s.record.Files = files
	a.mu.Unlock()
}

// renameFiles is nameFiles for a step whose record has been written.
func (a *Agent) renameFiles(s *step, src source) error {
	a.nameFiles(s, src)
	a.mu.Lock()
	defer a.mu.Unlock()
	return writeStep(s.dir, s.record)
}

// dir is where relative names begin: the working directory, or below keptWorkDirLevel /tmp if that does not exist.
func (s source) dir() string {
	if s.filesFallBack || s.workDir == "" {
		return "/tmp"
	}
	return s.workDir
}

// findPort finds a free port for the rendezvous and keeps it until the start, if this node is the step's first.
func (a *Agent) findPort(s *step) error {
	order := s.record.GetOrder()
	if !environ.WantsPort(order, order.GetSteps()[0]) {
		return nil
	}
	reservation, port, err := freeport.Reserve()
	if err != nil {
		return err
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	s.port, s.record.Port = reservation, port
	return nil
}

// makeDir makes the step's directory and its record. What an earlier placement left there is removed: it is over.
func (a *Agent) makeDir(ctx context.Context, s *step, who account) error {
	for {
		if _, err := os.Lstat(s.dir); errors.Is(err, os.ErrNotExist) {
			break
		}
		if alive, err := run.Alive(s.dir); err != nil {
			return err
		} else if !alive {
			break
		}
		// The supervisor of an earlier placement, which has ended, is about to leave.
		if !wake.Sleep(ctx, leavePoll) {
			return fmt.Errorf("an earlier placement's supervisor is still in %s: %w", s.dir, ctx.Err())
		}
	}
	if err := os.RemoveAll(s.dir); err != nil {
		return fmt.Errorf("remove what an earlier placement left: %w", err)
	}
	// The user passes through to the script, whatever umask the agent was started with; everything else is closed.
	err := os.Mkdir(s.dir, 0o711)
	if err == nil {
		err = os.Chmod(s.dir, 0o711)
	}
	if err != nil {
		return fmt.Errorf("make the step's directory: %w", err)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	s.record.User = who.record
	return writeStep(s.dir, s.record)
}

func writeScript(dir string, script []byte, who account) (string, error) {
	path := filepath.Join(dir, scriptFile)
	if err := os.WriteFile(path, script, 0o700); err != nil {
		return "", fmt.Errorf("write the batch script: %w", err)
	}
	if os.Geteuid() == 0 {
		if err := os.Chown(path, int(who.uid), int(who.gid)); err != nil {
			return "", fmt.Errorf("give the batch script to its user: %w", err)
		}
	}
	return path, nil
}

// plan says what the supervisor shall do. In has what was fetched for the tasks' environment.
func (a *Agent) plan(s *step, src source, who account, l *binding.Layout, in environ.Request) *supervisorv1.StepPlan {
	order := s.record.GetOrder()
	_, gpus, _ := l.Own(order)
	cluster, _ := a.Cluster()
	environments := environ.Tasks(environ.Request{
		Node: a.cfg.Spec.GetName(), Cluster: cluster, AgentSocket: a.SocketPath(), Home: who.home, Shell: "/bin/sh",
		Block:      a.block.Find(a.cfg.Spec, a.Settings()),
		NoticeFile: a.records.noticeFile(order.GetJob().GetId(), order.GetFence().GetAttempt()),
		Order:      order, Step: order.GetSteps()[0], Commands: a.cfg.Commands, OutputsFile: in.OutputsFile, OutputValues: in.OutputValues,
		Bindings: l.Bindings, GPUs: a.nameGPUs(), Reachable: a.binder.Reachable(gpus), GPUFailed: a.cfg.SharesGPUs || a.health.hasFailedGPU(),
		LocalDir: a.checkpoints.LocalDir(order), Trace: traceOfStep(order).Launch,
		User: taskdefaults.Apply(taskdefaults.Apply(in.User, a.cfg.TaskDefaults), recoveryVariables(order, a.Settings())),
	})
	taskdefaults.AddArray(environments, a.cfg.TaskDefaults)
	a.mu.Lock()
	defer a.mu.Unlock()
	limit, warnings := a.timing(s)
	plan := &supervisorv1.StepPlan{
		Label: label(s.key, s.id), Node: a.cfg.Spec.GetName(), Uid: who.uid, Gid: who.gid, Groups: who.groups, Umask: src.umask, WorkDir: src.workDir,
		TimeLimitMs: uint64(limit / time.Millisecond), Warnings: warnings, KillGraceMs: order.GetKillGraceS() * 1000,
		StopsItself: order.GetStopsItself(), KillOnBadExit: src.options.GetKillOnBadExit(), Cookie: s.record.GetCookie(),
		BootId: a.kernelBoot, TaskProgramTimeoutMs: a.taskProgramTimeoutMS(), NeedsWorkDir: needsWorkDir(order, src.workDir),
	}
	s.toldLimit = limit
	if order.GetStopsItself() {
		if deadline := a.lease.Deadline(); deadline != 0 { // Before the agent's first lease, the step waits without a deadline.
			plan.DeadlineBootNs = int64(deadline + s.fenceDelay())
		}
		plan.Witness = planWitness(a.cfg.Witness, a.cfg.Dir, a.peerBook.FenceWindow(), s.fenceDelay())
	}
	plan.AnswersAlive = len(order.GetSteps()[0].GetTasksPerNode()) > 1
	plan.AliveListen = loopback(a.cfg.Spec.GetTaskAddress())
	plan.Tasks = a.tasks(s, src, l, environments)
	return plan
}

// nameGPUs returns the node's GPUs with the names that tasks get. A failed GPU or a cgroup may shift the driver's indexes.
func (a *Agent) nameGPUs() []*apiv1.Gpu {
	if !a.cfg.SharesGPUs || a.cfg.Accelerators == nil || a.cfg.Groups != nil || a.health.hasFailedGPU() {
		return a.cfg.Spec.GetGpus()
	}
	inventory, _ := a.cfg.Accelerators.Inventory()
	return binding.NameByIndex(a.cfg.Spec.GetGpus(), inventory)
}

// taskProgramTimeoutMS bounds each program around a task. a.mu is held.
func (a *Agent) taskProgramTimeoutMS() uint32 {
	if s := a.control.settings.GetPrologTimeoutS(); s > 0 {
		return min(s, 86400) * 1000
	}
	return uint32(defaultPrologTimeout / time.Millisecond)
}

// planIsolation adds to a plan what limits the step's processes, and creates the job's private directories.
func (a *Agent) planIsolation(plan *supervisorv1.StepPlan, order *nodev1.DesiredAttempt, options *apiv1.TaskOptions, l *binding.Layout) error {
	var err error
	plan.ResourceLimits, err = confine.ResourceLimits(options.GetRlimits())
	if err != nil {
		return userError(err)
	}
	cpus, gpus, memoryMB := l.Own(order)
	err = a.isolation.AddToPlan(plan, confine.Step{Order: order, CPUs: cpus, GPUs: gpus, MemoryMB: memoryMB, Nice: options.GetNice()})
	if err != nil {
		return err
	}
	plan.PrivateDevice, err = imexDevice(a.cfg.Accelerators, order)
	return err
}

// loopback returns an address if it is one that only this machine reaches; a port that is for the nodes of a step is then opened there alone.
func loopback(address string) string {
	if ip, err := netip.ParseAddr(address); err == nil && ip.IsLoopback() {
		return address
	}
	return ""
}
