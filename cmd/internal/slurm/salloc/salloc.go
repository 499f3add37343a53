package salloc

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/slurm/option"
	"github.com/muster-hpc/muster/cmd/internal/slurm/request"
	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	"github.com/muster-hpc/muster/cmd/internal/slurm/submit"
	"github.com/muster-hpc/muster/cmd/internal/slurm/value"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const operands = "[COMMAND [ARGUMENTS...]]"

// run is one call of salloc.
type run struct {
	// variables are those that options set for the job.
	variables map[string]string
	s         *session.Session
	options   *option.Set
	spec      *apiv1.JobSpec
	words     []string
	immediate time.Duration // 0: wait as long as it takes
	kill      killing
	heard     <-chan os.Signal // nil hears nothing
}

// killing is what --kill-command asks for; signal 0 means the usual one.
type killing struct {
	asked  bool
	signal syscall.Signal
}

// Run is the command; its exit code is in the package's documentation.
func Run(ctx context.Context, s *session.Session) int {
	table := request.Table(ctx, s, submit.Salloc)
	line, words, code, done := request.Parse(ctx, s, table, operands,
		"Allocates nodes and runs a command (or a shell) on this host while it has them.", request.Interactive)
	if done {
		return code
	}
	s.Environ = submit.ForNewJob(s.Environ)
	r, err := prepare(s, table, line, words)
	if err != nil {
		return request.Interactive.Say(s, err)
	}
	cluster, ok := request.Interactive.Open(ctx, s, r.options)
	if !ok {
		return request.ErrorCode(s)
	}
	if s.Signals != nil { // only now, so that Ctrl-C ends a wait for the agent
		heard, silence := s.Signals(signalsHeard...)
		defer silence()
		r.heard = heard
	}
	return r.allocate(ctx, cluster)
}

// signalsHeard are the signals that salloc handles; others act as usual.
var signalsHeard = []os.Signal{
	syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT, syscall.SIGUSR1, syscall.SIGUSR2,
}

// prepare merges options and reads all values.
func prepare(s *session.Session, table *option.Table, line *option.Set, words []string) (*run, error) {
	more, words, err := submit.Cut(table, words)
	if err != nil {
		return nil, err
	}
	env, err := table.Environment(s.Lookup)
	if err != nil {
		return nil, err
	}
	r := &run{s: s, options: submit.Merge(submit.Salloc.GatherJobOptions(line, more), env, &option.Set{}), words: words}
	caller := submit.Salloc.CalledIn(s)
	if r.spec, err = submit.Job(r.options, caller); err != nil {
		return nil, err
	}
	for i := range more {
		more[i] = submit.Merge(more[i], env, &option.Set{})
	}
	if err := submit.Together(r.spec, r.options, more, caller); err != nil {
		return nil, err
	}
	r.variables = caller.Variables
	r.spec.Kind = apiv1.JobKind_JOB_KIND_ALLOCATION
	if r.options.Has("no-shell") && len(words) > 0 {
		return nil, &submit.Error{Text: "--no-shell starts no command, and " + words[0] + " was given", Code: submit.CodeRefused}
	}
	switch {
	case len(words) > 0:
		if err := submit.CheckProgram(words[0]); err != nil {
			return nil, err
		}
		r.spec.CommandLine = strings.Join(words, " ")
	case !r.options.Has("no-shell"):
		r.words = []string{cmp.Or(s.Get("SHELL"), "/bin/sh")}
	}
	if !r.options.Has("job-name") {
		if r.spec.Name = "interactive"; len(words) > 0 {
			r.spec.Name = filepath.Base(words[0])
		}
	}
	if v, ok := r.options.Get("immediate"); ok {
		n, err := strconv.ParseUint(v.Text, 10, 31)
		if err != nil {
			return nil, &submit.Error{Text: fmt.Sprintf("Invalid --immediate specification: %s", v.Text), Code: submit.CodeUsage}
		}
		r.immediate = max(1, time.Duration(n)) * time.Second
	}
	if v, ok := r.options.Get("kill-command"); ok {
		r.kill.asked = true
		if v.Given {
			n, err := value.Signal(v.Text)
			if err != nil {
				return nil, &submit.Error{Text: fmt.Sprintf("Invalid --kill-command specification: %s", v.Text), Code: submit.CodeUsage}
			}
			r.kill.signal = syscall.Signal(n)
		}
	}
	return r, nil
}

// say prints a line about the allocation, unless --quiet.
func (r *run) say(format string, args ...any) {
	if !r.options.Has("quiet") {
		r.s.Line(format, args...)
	}
}
