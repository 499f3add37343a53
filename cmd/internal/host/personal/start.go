package personal

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/host/disaster"
	"github.com/muster-hpc/muster/cmd/internal/host/startcheck"
	"github.com/muster-hpc/muster/cmd/internal/slurm/directive"
	"github.com/muster-hpc/muster/ops/host/atomicfile"
	"github.com/muster-hpc/muster/ops/host/smallfile"
	"github.com/muster-hpc/muster/ops/host/wake"
	"github.com/muster-hpc/muster/ops/pki/enroll"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/rpc/client"
)

// ExitUnfinished is EX_TEMPFAIL: the allocation ended first, and another can continue the run.
const ExitUnfinished = 75

// Job ids begin at a thousand times the first allocation's, so that paths with %j differ between a user's clusters.
const idsPerSlurmJob, slurmJobModulus = 1000, 4_000_000

// coordinator is one run of Start.
type coordinator struct {
	*host
	options    Options
	allocation allocation
	record     runRecord
	step       *step
	api        *client.Client
	// planDir has the plan and the logs of this allocation.
	planDir string
	// usable are the nodes that have passed the start checks and joined.
	usable []string
	// greetings has what each node has answered at the start.
	greetings map[string]answer
}

func say(format string, args ...any) {
	message := fmt.Sprintf(format, args...)
	fmt.Fprintln(os.Stderr, "muster start:", message)
	transcribe(message)
}

// Start runs a cluster in the present allocation until its script or shell, or the allocation, ends. The end of ctx counts as the latter.
func Start(ctx context.Context, o Options) (exitCode int, err error) {
	c := &coordinator{options: o}
	spec, err := describeScript(o.Sbatch)
	if err != nil {
		return 0, err
	}
	if _, err := startcheck.ParsePorts(o.Ports); err != nil {
		return 0, err
	}
	configuration, err := readConfiguration(o.ClusterFile)
	if err != nil {
		return 0, err
	}
	if c.allocation, err = findAllocation(ctx); err != nil {
		return 0, err
	}
	path, err := filepath.Abs(cmp.Or(o.Dir, defaultDir(spec)))
	if err != nil {
		return 0, err
	}
	dir := runDir(path)
	unlock, err := dir.claim()
	if err != nil {
		return 0, err
	}
	defer unlock()
	if c.record, err = c.succeedLastAllocation(ctx, dir); err != nil {
		return 0, err
	}
	if isRaised, err := disaster.RaiseAll(controllerDirs(string(dir))); err != nil {
		return 0, err
	} else if isRaised {
		say("an older release has written %s; its feature level was raised, and c1 to c3 there keep the old files", dir)
	}
	if c.host, err = newLoginHost(dir); err != nil {
		return 0, err
	}
	defer func() {
		if err = errors.Join(err, c.shutDown()); err != nil {
			transcribe(err.Error())
		}
	}()
	if err := c.boot(ctx, spec, configuration); err != nil {
		return c.record.judgeFailedStart(ctx, fmt.Errorf("%w (`muster bug-report %s` packs the logs)", err, dir))
	}
	return c.serve(ctx, spec)
}

// succeedLastAllocation asks Slurm too, because a lock on shared storage may hold on one machine only.
func (c *coordinator) succeedLastAllocation(ctx context.Context, dir runDir) (runRecord, error) {
	last, err := dir.readRecord()
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return last, err
	}
	if last.SlurmJob != "" && last.SlurmJob != c.allocation.job {
		isLive, err := hasProcesses(ctx, last.SlurmJob)
		if err != nil {
			return last, err
		}
		if isLive {
			return last, fmt.Errorf("the Slurm job %s still uses %s; submit with --dependency=afterany:%[1]s, or give this run its own --dir", last.SlurmJob, dir)
		}
	}
	last.SlurmJob, last.Controllers = c.allocation.job, nil
	return last, dir.writeRecord(last)
}

// boot returns when the controllers tolerate a failure and the nodes have joined.
func (c *coordinator) boot(ctx context.Context, spec *apiv1.JobSpec, configuration []byte) (err error) {
	if err := c.writePlan(ctx, spec, configuration); err != nil {
		return err
	}
	s := &survey{
		planDir: c.planDir, results: startcheck.NewResults(c.allocation.nodes), needed: max(1, int(spec.GetResources().GetNodesMin())),
	}
	defer func() {
		if s.step != nil { // A member's last report may explain an error.
			s.receive()
			s.printNews()
		}
	}()
	if err := c.launchMembers(ctx, s); err != nil {
		return err
	}
	c.running.Go(func() {
		select {
		case <-c.step.exited:
			c.fail(errStepEnded)
		case <-c.alive.Done():
		}
	})
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(c.alive, func() { cancel(context.Cause(c.alive)) })()
	if c.record.Controllers, err = s.checkNodes(ctx); err != nil {
		return err
	}
	if err := c.bootControllers(ctx, s); err != nil {
		return err
	}
	token, _, err := enroll.CreateToken(ctx, c.api, enroll.TokenOptions{Role: enroll.Node, Trusted: true, Lifetime: 2 * readyTimeout})
	if err != nil {
		return err
	}
	if err := atomicfile.WriteDurable(filepath.Join(c.planDir, tokenFile), []byte(token.Text()), 0o600); err != nil {
		return err
	}
	if err := c.step.send(order{}); err != nil {
		return err
	}
	if err := s.awaitNodes(ctx, c.api); err != nil {
		return err
	}
	c.usable, c.greetings = s.results.Usable(), s.greetings
	if failed := s.results.Failed(); len(failed) > 0 {
		say("going on without %s", notation.Fold(failed))
	}
	return nil
}

func (c *coordinator) writePlan(ctx context.Context, spec *apiv1.JobSpec, configuration []byte) error {
	planDir := c.dir.path("logs", c.allocation.job+"-"+time.Now().Format("20060102T150405"))
	c.planDir = planDir
	if err := errors.Join(os.MkdirAll(planDir, 0o700), os.MkdirAll(c.dir.path("bin"), 0o700)); err != nil {
		return err
	}
	script := readScriptText(spec, c.options.Sbatch)
	number, _ := strconv.ParseUint(c.allocation.job, 10, 64)
	return errors.Join(
		beginTranscript(planDir, script),
		c.dir.ensureCA(),
		c.dir.installCommands(c.binDir),
		os.WriteFile(filepath.Join(planDir, "configuration.json"), configuration, 0o600),
		writeJSON(filepath.Join(planDir, "plan.json"), plan{
			Dir: c.dir, SlurmJob: c.allocation.job, Nodes: c.allocation.nodes, Machines: c.allocation.findMachines(ctx),
			Memory: readMemoryRequest(), JobIDsAbove: number % slurmJobModulus * idsPerSlurmJob,
			BatchHost: c.batchHost(), Options: c.options, UsesContainers: startcheck.UsesContainers(spec, script),
		}),
	)
}

// readScriptText returns sbatch's arguments, which include the text of --wrap, and then the script.
func readScriptText(spec *apiv1.JobSpec, sbatch []string) string {
	var script []byte
	if at := len(sbatch) - len(spec.GetArgs()) - 1; at >= 0 {
		script, _ = smallfile.Read(sbatch[at], directive.MaxBytes) // With --wrap there is no file.
	}
	return strings.Join(sbatch, "\n") + "\n" + string(script)
}

// batchHost is empty where a person has started the cluster, as under salloc.
func (c *coordinator) batchHost() string {
	if name := os.Getenv("SLURMD_NODENAME"); !c.options.IsInteractive && slices.Contains(c.allocation.nodes, name) {
		return name
	}
	return ""
}

func (c *coordinator) bootControllers(ctx context.Context, s *survey) (err error) {
	ctx, cancel := context.WithTimeoutCause(ctx, readyTimeout, fmt.Errorf("they are not ready after %v", readyTimeout))
	defer cancel()
	if err := errors.Join(s.send(order{Controllers: c.record.Controllers}), c.dir.writeRecord(c.record)); err != nil {
		return err
	}
	addresses := strings.Join(c.record.Controllers, ", ")
	defer time.AfterFunc(progressInterval, func() { say("waiting up to %v for the controllers at %s", readyTimeout, addresses) }).Stop()
	if err := s.watchControllerNodes(ctx, c.awaitVoters); err != nil {
		return fmt.Errorf("start the controllers at %s: %w; see the findings above, and c1.log to c3.log in %s", addresses, err, c.planDir)
	}
	if err := c.closeLastAllocation(ctx); err != nil {
		return err
	}
	return forgetHosts(ctx, c.api)
}

func (c *coordinator) awaitVoters(ctx context.Context) (err error) {
	if c.api, err = c.logIn(ctx, c.record.Controllers); err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	for !c.promoteLearners(ctx) {
		if !wake.Sleep(ctx, pollInterval) {
			return context.Cause(ctx)
		}
	}
	return nil
}

// promoteLearners reports whether all controllers vote. By itself the leader would watch a new one for seconds.
func (c *coordinator) promoteLearners(ctx context.Context) (allVote bool) {
	answer, _ := c.api.Cluster().GetCluster(ctx, &apiv1.GetClusterRequest{})
	voters := 0
	for _, m := range answer.GetMembers() {
		if m.Voter {
			voters++
			continue
		}
		// It is refused until the member has caught up.
		_, _ = c.api.Cluster().ChangeMember(ctx, &apiv1.ChangeMemberRequest{Change: &apiv1.ChangeMemberRequest_Promote{Promote: m.Id}})
	}
	return voters >= controllerCount
}

func (c *coordinator) shutDown() error {
	if c.api != nil {
		c.api.Close()
	}
	if c.step != nil {
		c.step.stop()
		c.keepAgentLog(c.planDir, loginName)
	}
	c.record.SlurmJob, c.record.Controllers = "", nil
	return errors.Join(c.close(), c.dir.writeRecord(c.record))
}
