package srun

import (
	"cmp"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/job/recovery"
	"github.com/muster-hpc/muster/cmd/internal/slurm/fetch"
	"github.com/muster-hpc/muster/cmd/internal/slurm/option"
	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	"github.com/muster-hpc/muster/cmd/internal/slurm/submit"
	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func refused(format string, args ...any) error {
	return &submit.Error{Text: fmt.Sprintf(format, args...), Code: submit.CodeRefused}
}

func fatal(format string, args ...any) error {
	return &submit.Error{Text: fmt.Sprintf(format, args...), Code: submit.CodeRefused, Fatal: true}
}

// preserveVariable passes --preserve-env to the nodes.
const preserveVariable = "MUSTER_PRESERVE_ENV"

// prepare merges options and reads all values.
func prepare(s *session.Session, table *option.Table, line *option.Set, words []string) (*run, error) {
	pieces, err := split(table, line, words)
	if err != nil {
		return nil, err
	}
	for _, piece := range pieces {
		if err := submit.CheckProgram(piece.words[0]); err != nil {
			return nil, err
		}
	}
	words = pieces[0].words
	r := &run{s: s, table: table, variables: map[string]string{}}
	if err := r.enclosing(line); err != nil {
		return nil, err
	}
	if len(pieces) == 1 {
		if err := r.chooseRole(line); err != nil {
			return nil, err
		}
	}
	if r.options, r.spec, err = r.part(line, words); err != nil {
		return nil, err
	}
	if !r.options.Has("job-name") {
		r.spec.Name = filepath.Base(words[0])
	}
	if err := r.readRun(words); err != nil {
		return nil, err
	}
	r.streams.differsByPart = slices.ContainsFunc(pieces[1:], r.namesOwnFiles)
	if err := r.readStreams(); err != nil {
		return nil, err
	}
	set := r.variables
	if r.job == 0 {
		set["SLURM_SUBMIT_DIR"], set["SLURM_SUBMIT_HOST"] = s.Dir, s.Host
	}
	if err := r.readMPI(); err != nil {
		return nil, err
	}
	if err := r.onFurther(line, words); err != nil {
		return nil, err
	}
	if err := r.readParts(pieces[1:]); err != nil {
		return nil, err
	}
	if r.job == 0 {
		if err := r.alone(); err != nil {
			return nil, err
		}
	}
	if r.job != 0 && r.options.Has("preserve-env") {
		set[preserveVariable] = "1"
	}
	if r.needsMPISecret() {
		set[secretVariable] = r.newMPISecret()
	}
	r.env, err = submit.Environment(s.Environ, r.options.Text("export"), set)
	return r, err
}

// piece is what the command line says of one part of the step: its options, and its program with the arguments.
type piece struct {
	line  *option.Set
	words []string
}

// split cuts what follows the first options at ":", which begins another part of the step. There is at least one piece. One without a program has
// that of the next one (srun -n1 : -n4 hostname).
func split(table *option.Table, line *option.Set, words []string) (pieces []piece, err error) {
	for {
		end := slices.Index(words, ":")
		if end < 0 {
			pieces = append(pieces, piece{line, words})
			break
		}
		pieces = append(pieces, piece{line, words[:end]})
		if line, words, err = table.Parse(words[end+1:]); err != nil {
			return nil, err
		}
	}
	switch {
	case len(words) == 0 && len(pieces) == 1:
		return nil, fatal("No command given to execute.")
	case len(words) == 0:
		return nil, fatal("No command given to execute in part %d of the step.", len(pieces))
	}
	for i := len(pieces) - 2; i >= 0; i-- {
		if len(pieces[i].words) == 0 {
			pieces[i].words = pieces[i+1].words
		}
	}
	return pieces, nil
}

// enclosing finds the job to run in.
func (r *run) enclosing(line *option.Set) error {
	word := cmp.Or(r.s.Get("SLURM_JOB_ID"), r.s.Get("SLURM_JOBID"))
	if v, ok := line.Get("jobid"); ok {
		word = v.Text
	}
	if word == "" {
		return nil
	}
	id, known, err := fetch.JobID(word)
	if err != nil || !known {
		return refused("Invalid job id specified: %s", word)
	}
	r.job, r.attempt = id, recovery.Find(r.s.Get).AttemptOf(id)
	return nil
}

// part reads the options of one part of the step, and what variables add to them.
func (r *run) part(line *option.Set, words []string) (*option.Set, *apiv1.JobSpec, error) {
	env, err := r.table.Environment(r.s.Lookup)
	if err != nil {
		return nil, nil, err
	}
	for _, o := range []*option.Set{line, env} {
		if size := r.s.Get("SLURM_DIST_PLANESIZE"); size != "" && strings.EqualFold(o.Text("distribution"), "plane") {
			if err := o.Add(r.table, "distribution", "plane="+size); err != nil {
				return nil, nil, err
			}
		}
	}
	if err := r.nameComponent(line); err != nil {
		return nil, nil, err
	}
	elsewhere, err := r.onComponent(line, env) // nodes of the job that this part does not use
	if err != nil {
		return nil, nil, err
	}
	if r.job != 0 {
		if err := r.within(line, env, words[0]); err != nil {
			return nil, nil, err
		}
	}
	options := submit.Merge(line, env, &option.Set{})
	caller := submit.Srun.CalledIn(r.s)
	caller.Variables = r.variables
	spec, err := submit.Job(options, caller)
	if err != nil {
		return nil, nil, err
	}
	if r.role == nil { // The controllers know a role's nodes, also after they have changed.
		spec.Resources.Exclude = append(spec.Resources.Exclude, elsewhere...)
	}
	spec.Kind, spec.Args, spec.CommandLine = apiv1.JobKind_JOB_KIND_RUN, words, words[0]
	if r.job != 0 && (submit.NoGres(line) || submit.NoGres(options)) {
		none := spec.Resources // none of what the job has; what the line says goes before what the job's variables say
		none.GpusPerNode, none.GpusTotal, none.GpusPerTask, none.GpusOption = 0, 0, 0, ""
		none.Gres = []*apiv1.GresRequest{{Name: "gpu"}}
	}
	if n := spec.Resources.NtasksPerGpu; n > 0 && spec.TaskOptions.GpuBind == "" {
		spec.TaskOptions.GpuBind = fmt.Sprintf("single:%d", n)
	}
	return options, spec, nil
}

// readRun reads what concerns srun itself.
func (r *run) readRun(words []string) error {
	if v, ok := r.options.Get("wait"); ok {
		n, err := strconv.ParseUint(v.Text, 10, 31)
		if err != nil {
			return refused("Invalid numeric value \"%s\" for --wait.", v.Text)
		}
		r.wait = time.Duration(n) * time.Second
	}
	if v, ok := r.options.Get("immediate"); ok {
		n, err := value.Count(v.Text, 0)
		if err != nil {
			return &submit.Error{Text: "Invalid --immediate specification", Code: submit.CodeUsage}
		}
		r.immediate = new(time.Duration(n) * time.Second)
	}
	var err error
	if r.prolog, err = submit.FindProgram(r.s.Dir, "prolog", r.options.Text("prolog")); err != nil {
		return err
	}
	if r.epilog, err = submit.FindProgram(r.s.Dir, "epilog", r.options.Text("epilog")); err != nil {
		return err
	}
	if r.options.Has("bcast") && r.options.Has("multi-prog") {
		return refused("--bcast sends one program, and --multi-prog names several; send them with sbcast")
	}
	if r.options.Has("multi-prog") {
		r.multiProg = submit.Absolute(r.s.Dir, words[0])
	}
	if v, ok := r.options.Get("pty"); ok {
		return r.readPty(v)
	}
	return nil
}

// readParts reads the further parts of the step.
func (r *run) readParts(pieces []piece) error {
	for i, p := range pieces {
		line, words := p.line, p.words
		if err := r.checkPartOptions(line, i+2); err != nil {
			return err
		}
		if err := r.onOwn(line, i+1); err != nil {
			return err
		}
		if err := r.addPart(line, words); err != nil {
			return err
		}
		if err := r.onFurther(line, words); err != nil {
			return err
		}
	}
	return nil
}

// addPart reads a further part of the step.
func (r *run) addPart(line *option.Set, words []string) error {
	_, spec, err := r.part(line, words)
	if err != nil {
		return err
	}
	if r.job == 0 { // The part is a component of a new job.
		if err := submit.KeepOwnProperties(spec, r.spec); err != nil {
			return err
		}
	}
	spec.TaskOptions.Mpi = r.spec.GetTaskOptions().GetMpi()
	spec.TaskOptions.StdinRank, spec.TaskOptions.StdinAll = r.spec.GetTaskOptions().GetStdinRank(), r.spec.GetTaskOptions().GetStdinAll()
	if err := r.addPartFiles(line); err != nil {
		return err
	}
	if words, err = r.withOwnVariables(line, words); err != nil {
		return err
	}
	r.parts = append(r.parts, &apiv1.StepSpec{Args: words, Resources: spec.GetResources(), TaskOptions: spec.GetTaskOptions()})
	return nil
}

// asks returns what each part of the step asks for.
func (r *run) asks() []*apiv1.ResourceRequest {
	asks := []*apiv1.ResourceRequest{r.spec.GetResources()}
	for _, part := range r.parts {
		asks = append(asks, part.GetResources())
	}
	return asks
}

// alone checks and completes what is asked for outside of an allocation.
func (r *run) alone() error {
	for _, ask := range r.asks() {
		switch {
		case len(ask.GetTaskNodes()) > 0:
			return refused("Only a step in an allocation can say on which node each task is (--distribution=arbitrary, SLURM_HOSTFILE): make one with salloc or sbatch")
		case ask.GetExclusive() && ask.GetExact():
			return refused("--exact with --exclusive is for steps in an allocation: make one with salloc or sbatch")
		}
		ask.Exact, ask.Overlap = false, false // it is the only step
	}
	if r.needsAllocation() {
		return r.checkTogether()
	}
	ask := r.spec.GetResources()
	r.killByDefault(r.options, r.spec.GetTaskOptions(), ask)
	if r.multiProg == "" {
		return nil
	}
	tasks, fixed := submit.RankCount(ask)
	if !fixed {
		return fatal("--multi-prog needs --ntasks, to say how many ranks there are")
	}
	var err error
	r.spec.TaskOptions.Programs, err = submit.Programs(r.multiProg, tasks, r.spec.GetArgs()[1:]...)
	return err
}

// killByDefault makes the first bad exit end a step with GPUs on several nodes, unless the user said what to do: its other tasks would wait
// for ever for the one that is gone.
func (r *run) killByDefault(o *option.Set, t *apiv1.TaskOptions, ask *apiv1.ResourceRequest) {
	if !o.Has("kill-on-bad-exit") && ask.GetNodesMin() > 1 && (submit.RequestsGPUs(ask) || r.bindsGPUs && len(ask.GetGres()) == 0) {
		t.KillOnBadExit = true
	}
}
