package sbatch

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/muster-hpc/muster/cmd/internal/job/scriptcheck"
	"github.com/muster-hpc/muster/cmd/internal/slurm/directive"
	"github.com/muster-hpc/muster/cmd/internal/slurm/option"
	"github.com/muster-hpc/muster/cmd/internal/slurm/outer"
	"github.com/muster-hpc/muster/cmd/internal/slurm/request"
	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	"github.com/muster-hpc/muster/cmd/internal/slurm/submit"
	"github.com/muster-hpc/muster/proto/lazyregexp"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// operands is the usage line after the options.
const operands = "[SCRIPT [ARGUMENTS...]]"

// Run is the command. It returns the exit code: 0 after submission, 255 for words that cannot be parsed, 1 for refusals,
// and the job's own with --wait.
func Run(ctx context.Context, s *session.Session) int {
	table := request.Table(ctx, s, submit.Sbatch)
	line, words, code, done := request.Parse(ctx, s, table, operands, "Submits a batch script; without SCRIPT it is read from standard input.", request.Batch)
	if done {
		return code
	}
	job, err := prepare(s, table, line, words)
	if err != nil {
		return request.Batch.Say(s, err)
	}
	if job.evaluation, err = readEvaluation(s, table, job); err != nil {
		return request.Batch.Say(s, err)
	}
	job.addLoginEnvironment(ctx, s)
	return send(ctx, s, job)
}

// Spec returns what a command line asks for, without asking a cluster. Of a script that is not there only the options on the line count.
func Spec(s *session.Session) (*apiv1.JobSpec, error) {
	table := submit.Sbatch.Table()
	outer.Adapt(context.Background(), s, table)
	line, words, err := table.Parse(s.Args)
	if err != nil {
		return nil, err
	}
	if _, operands, err := submit.Cut(table, words); err == nil && len(operands) > 0 {
		if _, err := find(s, operands[0]); err != nil {
			words = words[:len(words)-len(operands)] // The standard input stands for it.
		}
	}
	job, err := prepare(s, table, line, words)
	if err != nil {
		return nil, err
	}
	if _, err := readEvaluation(s, table, job); err != nil {
		return nil, err
	}
	return job.spec, nil
}

// batch is a job ready to be sent.
type batch struct {
	options *option.Set
	spec    *apiv1.JobSpec
	script  []byte
	env     []byte
	// evaluation is the job of --evaluate, or nil.
	evaluation *batch
	// stepAsksToResume is set if the job has --auto-resume only because an srun of its script has it.
	stepAsksToResume bool
}

// addLoginEnvironment does so if the options ask for it.
func (b *batch) addLoginEnvironment(ctx context.Context, s *session.Session) {
	if b.options.Has("get-user-env") || submit.ImpliesLoginEnvironment(b.options.Text("export")) {
		b.env = withLoginEnvironment(ctx, s, b.env, loginTimeout(b.options.Text("get-user-env")))
	}
}

// Call is what a call of sbatch asks for, before any value is interpreted.
type Call struct {
	// Options are merged from the command line, the variables and the script.
	Options *option.Set
	// Components are those of a heterogeneous job after the first.
	Components []*option.Set
	source     source
	// stray are the words of directives that are no options.
	stray []string
	lines []directive.Line
}

// Script returns the script's text.
func (c *Call) Script() string { return string(c.source.text) }

// Read reads the script and merges all options. line and words are the parsed command line.
func Read(s *session.Session, table *option.Table, line *option.Set, words []string) (*Call, error) {
	more, words, err := submit.Cut(table, words)
	if err != nil {
		return nil, err
	}
	if err := submit.HoistCallOptions(table, line, more); err != nil {
		return nil, err
	}
	environment, err := table.Environment(s.Lookup)
	if err != nil {
		return nil, err
	}
	source, err := load(s, line, words)
	if err != nil {
		return nil, err
	}
	if err := directive.Check(source.text); err != nil {
		return nil, err
	}
	ignorePBS := line.Has("ignore-pbs") || environment.Has("ignore-pbs")
	asked, err := directive.Parse(source.name, source.text, ignorePBS)
	if err != nil {
		return nil, err
	}
	script, stray, err := table.ForDirectives().Parse(asked.Words)
	if err != nil {
		return nil, err
	}
	o := submit.Merge(line, environment, script)
	components, others, err := further(table, s, more, asked.More)
	if err != nil {
		return nil, err
	}
	return &Call{submit.Sbatch.GatherJobOptions(o, components), components, source, append(stray, others...), asked.Lines}, nil
}

// prepare turns a command line into a job.
func prepare(s *session.Session, table *option.Table, line *option.Set, words []string) (*batch, error) {
	call, err := Read(s, table, line, words)
	if err != nil {
		return nil, err
	}
	o, components, source, stray := call.Options, call.Components, call.source, call.stray
	if err := outer.AdaptMainScript(table, o); err != nil {
		return nil, err
	}
	hasChosen := o.Has("auto-resume") || o.Has("policy") || o.Text("requeue") == "no" || o.Has("no-kill")
	stepAsksToResume := !hasChosen && autoResumedStep.Match(source.text)
	if stepAsksToResume {
		if err := o.Add(table, "auto-resume", "1"); err != nil {
			return nil, err
		}
	}
	caller := submit.Sbatch.CalledIn(s)
	if caller.Umask, err = jobUmask(s); err != nil {
		return nil, err
	}
	spec, err := submit.Job(o, caller, components...)
	if err == nil {
		err = submit.Together(spec, o, components, caller)
	}
	// As in Slurm, a stray word is found before what a controller says of the values.
	if refused := (*submit.Error)(nil); len(stray) > 0 && (err == nil || errors.As(err, &refused) && strings.HasPrefix(refused.Text, string(request.Batch))) {
		return nil, &submit.Error{Text: "Invalid directive found in batch script: " + stray[0], Code: submit.CodeUsage}
	}
	if err != nil {
		return nil, submit.Locate(err, source.name, call.lines)
	}
	for _, warning := range scriptcheck.Warnings(spec, string(source.text), o.Has("wrap")) {
		caller.Warn(warning)
	}
	spec.Kind = apiv1.JobKind_JOB_KIND_BATCH
	if !o.Has("job-name") {
		spec.Name = source.jobName
	}
	spec.Args, spec.CommandLine = source.args, source.command
	set := submit.Sbatch.StepDefaults(o, spec)
	maps.Copy(set, caller.Variables)
	set["SLURM_SUBMIT_DIR"], set["SLURM_SUBMIT_HOST"] = s.Dir, s.Host
	environ, err := exportedEnvironment(s, o)
	if err != nil {
		return nil, err
	}
	env, err := submit.JobEnvironment(environ, o, set)
	if err != nil {
		return nil, err
	}
	return &batch{options: o, spec: spec, script: source.text, env: env, stepAsksToResume: stepAsksToResume}, nil
}

// further merges the options of the components after the first. Stray are words of the script that are no options.
func further(table *option.Table, s *session.Session, line []*option.Set, script [][]string) (all []*option.Set, stray []string, err error) {
	for i := range max(len(line), len(script)) {
		own, asked := &option.Set{}, &option.Set{}
		if i < len(line) {
			own = line[i]
		}
		if i < len(script) {
			var words []string
			if asked, words, err = table.ForDirectives().Parse(script[i]); err != nil {
				return nil, nil, err
			}
			stray = append(stray, words...)
		}
		env, err := table.Environment(s.Lookup)
		if err != nil {
			return nil, nil, err
		}
		all = append(all, submit.Merge(own, env, asked))
	}
	return all, stray, nil
}

// source is a script and what is known of it.
type source struct {
	text    []byte
	name    string // in messages
	jobName string
	command string // as scontrol shows it
	args    []string
}

// load reads the script from --wrap, a file or standard input.
func load(s *session.Session, line *option.Set, words []string) (source, error) {
	if v, ok := line.Get("wrap"); ok {
		if len(words) > 0 {
			return source{}, &submit.Error{Text: "Script arguments not permitted with --wrap option", Code: submit.CodeRefused}
		}
		text := "#!/bin/sh\n# Made by sbatch --wrap.\n\n" + v.Text + "\n"
		return source{text: []byte(text), name: "wrap", jobName: "wrap", command: "(null)"}, nil
	}
	if len(words) == 0 {
		text, err := readAll(s.Stdin)
		if err != nil {
			return source{}, &submit.Error{Text: fmt.Sprintf("Unable to read the script from standard input: %v", err), Code: submit.CodeRefused}
		}
		return source{text: text, name: "stdin", jobName: "stdin", command: "(null)"}, nil
	}
	path, err := find(s, words[0])
	if err != nil {
		return source{}, err
	}
	file, err := os.Open(path)
	if err != nil {
		return source{}, &submit.Error{Text: "Unable to open file " + words[0], Code: submit.CodeRefused}
	}
	defer file.Close()
	text, err := readAll(file)
	if err != nil {
		return source{}, &submit.Error{Text: fmt.Sprintf("Unable to read file %s: %v", words[0], err), Code: submit.CodeRefused}
	}
	command := strings.Join(append([]string{path}, words[1:]...), " ")
	return source{text: text, name: words[0], jobName: filepath.Base(path), command: command, args: words[1:]}, nil
}

// find looks for a script in the working directory, and for a name without a slash then in PATH.
func find(s *session.Session, name string) (string, error) {
	path := submit.Absolute(s.Dir, name)
	if _, err := os.Stat(path); err == nil || strings.Contains(name, "/") {
		return path, nil
	}
	if found, err := exec.LookPath(name); err == nil {
		return found, nil
	}
	return "", &submit.Error{Text: "Unable to open file " + name, Code: submit.CodeRefused}
}

// readAll reads a script, but not much more than what is accepted.
func readAll(from io.Reader) ([]byte, error) {
	return io.ReadAll(io.LimitReader(from, directive.MaxBytes+1))
}

// autoResumedStep matches --auto-resume=1 among the options of a script's srun, as SageMaker HyperPod has it. The job needs the option before it starts.
var autoResumedStep = lazyregexp.New(`(?m)^[^#\n]*\bsrun(([ \t]|\\\r?\n)+(-\w[ \t]+[^-\s]\S*|["$-]\S*))*([ \t]|\\\r?\n)+--auto-resume=1\b`)
