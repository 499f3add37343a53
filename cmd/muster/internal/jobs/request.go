package jobs

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/pflag"

	"github.com/muster-hpc/muster/cmd/internal/job/submission"
	"github.com/muster-hpc/muster/cmd/internal/slurm/option"
	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	"github.com/muster-hpc/muster/cmd/internal/slurm/submit"
	"github.com/muster-hpc/muster/cmd/muster/internal/cli"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/login"
)

// request holds the job options of `submit` or `run`. They are declared in the table of package submit.
type request struct {
	option.Set
	command submit.Command
}

// newRequest adds the command's job options to flags. Where sbatch's name for an option differs, it is a hidden alias.
func newRequest(command submit.Command, flags *pflag.FlagSet) *request {
	r := &request{command: command}
	for _, f := range command.Flags(&r.Set) {
		addFlag(flags, f)
	}
	return r
}

func addFlag(flags *pflag.FlagSet, f *submit.Flag) {
	flag := flags.VarPF(f, f.Name, f.Short, f.Help)
	if f.Boolean {
		flag.NoOptDefVal = "true"
	}
	if f.SlurmName != f.Name {
		flags.AddFlag(&pflag.Flag{Name: f.SlurmName, Value: f, NoOptDefVal: flag.NoOptDefVal, Hidden: true})
	}
}

// spec turns the options into a job specification, and prints warnings to errOut.
func (r *request) spec(errOut io.Writer) (*apiv1.JobSpec, error) {
	dir, err := os.Getwd()
	if err != nil && !filepath.IsAbs(r.Text("chdir")) {
		return nil, fmt.Errorf("find the working directory: %w", err)
	}
	host, err := os.Hostname()
	if err != nil {
		return nil, fmt.Errorf("find this host's name: %w", err)
	}
	spec, err := submit.Job(&r.Set, submit.Caller{
		Command: r.command, Dir: dir, Host: host, Umask: session.Umask(), Now: time.Now(),
		Warn: func(message string) { fmt.Fprintln(errOut, "muster: note:", message) },
	})
	if err != nil {
		return nil, cli.Usagef("%v", err)
	}
	spec.CommandLine = "(null)"
	return spec, nil
}

// number returns the value of a numeric option that is not part of the specification.
func (r *request) number(name string, fallback uint32) (uint32, error) {
	if !r.Has(name) {
		return fallback, nil
	}
	n, err := submit.Unsigned(r.Text(name))
	if err != nil {
		return 0, cli.Usagef("--%s %q: %v", name, r.Text(name), err)
	}
	return n, nil
}

// submission adds the caller's environment and mounts to a specification. A host outside the cluster has other mounts.
func (r *request) submission(spec *apiv1.JobSpec, script []byte) (*apiv1.JobSubmission, error) {
	environ := os.Environ()
	if login.IsActive() {
		environ = login.WithoutHostVariables(environ)
	} else {
		spec.SubmitMounts = submission.Mounts(spec)
	}
	environment, err := submit.JobEnvironment(environ, &r.Set, nil)
	if err != nil {
		return nil, err
	}
	return &apiv1.JobSubmission{Spec: spec, Script: script, Environment: environment, ZeroUmask: spec.GetUmask() == 0}, nil
}
