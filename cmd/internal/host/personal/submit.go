package personal

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/host/startcheck"
	"github.com/muster-hpc/muster/cmd/internal/slurm/option"
	"github.com/muster-hpc/muster/cmd/internal/slurm/outer"
	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	"github.com/muster-hpc/muster/node/image/squashfs"
	"github.com/muster-hpc/muster/proto/lazyregexp"
)

// SubmitOptions are those that only Submit takes.
type SubmitOptions struct {
	// Flags are passed on to the muster start in the allocation.
	Flags []string
	// IsDryRun prints the command instead of running it.
	IsDryRun bool
	// MaxAllocations bounds the cost of a script that starts from the beginning each time.
	MaxAllocations int
}

// outerJob is the Slurm job that Submit queues.
type outerJob struct {
	submission
	// asked are the script's options, and firstOptions those for Slurm that later allocations do not repeat.
	asked        *option.Set
	firstOptions []string
	dir          runDir
	// file is where the submission is kept.
	file string
}

// Submit queues a Slurm job that runs Start for a script. The exit code is that of Slurm's sbatch.
func Submit(ctx context.Context, o Options, so SubmitOptions) (exitCode int, _ error) {
	if err := checkSubmitOptions(o, so); err != nil {
		return 0, err
	}
	job, err := planOuterJob(o, so)
	if err != nil {
		return 0, err
	}
	isDryRun := so.IsDryRun || job.asked.Has("test-only")
	if isDryRun {
		fmt.Println("sbatch", value.ShellLine(slices.Concat(job.Sbatch, job.firstOptions)...))
	}
	verdict, err := job.askWhetherItFits(ctx)
	if err != nil {
		return 0, err
	}
	if _, err := os.Stat(string(job.dir)); !isDryRun || !errors.Is(err, fs.ErrNotExist) {
		if err := job.checkDir(ctx); err != nil {
			return 0, err
		}
	}
	if isDryRun {
		say("nothing was submitted; Slurm's estimate: %s", verdict)
		return 0, nil
	}
	return job.queue(ctx)
}

func checkSubmitOptions(o Options, so SubmitOptions) error {
	switch {
	case len(o.Sbatch) == 0:
		return errors.New("--submit needs a script, as in: muster start --submit train.sbatch")
	case so.MaxAllocations < 1:
		return errors.New("--max-allocations must be at least 1")
	case o.ClusterFile == "-":
		return errors.New("the allocation cannot read this standard input; give --config a file")
	}
	if _, err := startcheck.ParsePorts(o.Ports); err != nil {
		return err
	}
	_, err := readConfiguration(o.ClusterFile)
	return err
}

var callsSbatch = lazyregexp.New(`(?m)^([^#\n]*[^\w.#\n-])?sbatch[ \t]`)

func planOuterJob(o Options, so SubmitOptions) (*outerJob, error) {
	call, err := readSiteCall(o.Sbatch, os.Environ())
	if err != nil {
		return nil, err
	}
	if len(call.Components) > 0 {
		return nil, errors.New("the job is heterogeneous; request all its nodes in one component")
	}
	inner := slices.Concat(outer.Inner(call.given), call.operands)
	spec, err := describeScript(inner)
	if err != nil {
		return nil, err
	}
	if startcheck.UsesContainers(spec, call.Script()) && squashfs.HasRisk() {
		say("warning: on this host, %s; %s", squashfs.Risk, squashfs.Remedy)
	}
	if callsSbatch.MatchString(call.Script()) {
		say("warning: the script calls sbatch; such jobs run inside this allocation and must fit it. Submit larger ones from the login host")
	}
	dir, dirErr := filepath.Abs(cmp.Or(o.Dir, nameDir(spec)))
	workDir, workErr := os.Getwd()
	program, programErr := os.Executable()
	if err := errors.Join(dirErr, workErr, programErr); err != nil {
		return nil, err
	}
	job := &outerJob{asked: call.Options, dir: runDir(dir), submission: submission{
		WorkDir: workDir, Environ: environmentWithout(call.isSpelledOut), IsArray: call.Options.Has("array"), MaxAllocations: so.MaxAllocations,
	}}
	job.file = job.dir.path(fmt.Sprintf("submission-%d.json", time.Now().UnixMilli()))
	if job.Sbatch, job.firstOptions, err = outer.Request(call.table, call.Options, spec); err != nil {
		return nil, err
	}
	start := []string{program, "start", "--submission=" + job.file, "--dir=" + dir}
	if job.IsArray { // Slurm runs the array, and each element is a run of its own.
		start[len(start)-1] += "/%a"
		start = append(start, "--array=")
	}
	job.Sbatch = append(job.Sbatch, "--wrap=exec "+value.ShellLine(slices.Concat(start, so.Flags, inner)...))
	return job, nil
}

// isSpelledOut reports whether a variable has become an option. Slurm must not read it, because that option may be
// meant for Muster.
func (c *siteCall) isSpelledOut(variable string) bool {
	givesIt := func(o option.Option) bool { return slices.Contains(strings.Split(o.Env, ","), variable) }
	return variable == "PYXIS_CONTAINER_IMAGE" || strings.HasPrefix(variable, "SBATCH_") && slices.ContainsFunc(c.table.Options, givesIt)
}

// passingObstacle matches the answers of --test-only for a job that Slurm would queue and start later.
var passingObstacle = lazyregexp.New(`not available \((down|inactive)|not available now|nodes are busy|not usable now`)

// askWhetherItFits is needed because many sites queue a job that exceeds its partition's limits, and never start it.
func (j *outerJob) askWhetherItFits(ctx context.Context) (verdict string, _ error) {
	command, err := j.sbatch(ctx, "--test-only")
	if err != nil {
		return "", err
	}
	output, err := command.CombinedOutput()
	verdict = strings.TrimSpace(string(output))
	if err != nil && !passingObstacle.MatchString(verdict) {
		request := value.ShellLine(j.Sbatch[:len(j.Sbatch)-1]...)
		return "", fmt.Errorf("nothing was submitted, because Slurm refuses the request (spares included):\n  %s\n%s", request, cmp.Or(verdict, err.Error()))
	}
	_, chosen, _ := strings.Cut(verdict, " in partition ")
	return verdict, j.checkTimeLimit(ctx, cmp.Or(j.asked.Text("partition"), chosen))
}

// checkTimeLimit covers what --test-only lets pass unless the site has EnforcePartLimits. A QOS may lift a partition's limit.
func (j *outerJob) checkTimeLimit(ctx context.Context, partitions string) error {
	text := cmp.Or(j.asked.Text("time-min"), j.asked.Text("time"))
	wanted, err := value.TimeLimit(text)
	if err != nil || partitions == "" || j.asked.Has("qos") || j.asked.Has("clusters") {
		return nil
	}
	output, _ := askSlurm(ctx, "sinfo", "--noheader", "--partition="+partitions, "--format=%l") // Sites may hide partitions.
	limits := strings.Fields(output)
	allows := func(limit string) bool {
		seconds, err := value.TimeLimit(limit)
		return err != nil || limit == "infinite" || wanted <= seconds
	}
	if len(limits) == 0 || slices.ContainsFunc(limits, allows) {
		return nil
	}
	return fmt.Errorf("--time=%s exceeds the time limit of %s, so the job would never start; give --time=%s, since the run continues "+
		"across limits, or name a --qos that allows more", text, partitions, limits[0])
}

// checkDir creates the run directory, and refuses one that another Slurm job uses or waits for, unless this job has a
// dependency.
func (j *outerJob) checkDir(ctx context.Context) error {
	record, _ := j.dir.readRecord() // A new directory has neither file.
	queued, _ := os.ReadFile(j.dir.path(queuedFile))
	if known := append(strings.Fields(string(queued)), strings.Fields(record.SlurmJob)...); len(known) > 0 {
		listed, err := askSlurm(ctx, "squeue", "--noheader", "--all", fmt.Sprint("--user=", os.Getuid()), "--states=PD,CF,R,S", "--format=%F %A")
		if err != nil {
			return err
		}
		for id := range strings.FieldsSeq(listed) {
			switch {
			case !slices.Contains(known, id):
			case j.asked.Has("dependency"):
				return nil
			default:
				return fmt.Errorf("the Slurm job %s already has %s; end it with scancel %[1]s, or give this run its own --dir", id, j.dir)
			}
		}
	}
	unlock, err := j.dir.claim()
	if err != nil {
		return err
	}
	return unlock()
}

func (j *outerJob) queue(ctx context.Context) (exitCode int, _ error) {
	if err := j.write(j.file); err != nil {
		return 0, err
	}
	command, err := j.sbatch(ctx, j.firstOptions...)
	if err != nil {
		return 0, err
	}
	var output bytes.Buffer
	command.Stdout, command.Stderr = io.MultiWriter(os.Stdout, &output), os.Stderr
	err = command.Run()
	if exit, hasFailed := errors.AsType[*exec.ExitError](err); hasFailed { // sbatch has said why, or has waited for the job.
		return exit.ExitCode(), nil
	} else if err != nil {
		return 0, err
	}
	id, err := noteQueued(j.file, output.String())
	if id != "" && !j.asked.Has("parsable") && !j.asked.Has("wait") {
		file := strings.NewReplacer("%j", id, "%A", id, "%a", "*").Replace(outer.OutputPattern(j.asked))
		say("follow the run in %s, and end it with scancel %s; its run directory is %s", file, id, j.dir)
	}
	return 0, err
}
