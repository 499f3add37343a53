package submit

import (
	"fmt"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/muster-hpc/muster/cmd/internal/slurm/option"
	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// Caller is where, by whom and with which command a job is submitted.
type Caller struct {
	// Command is the command that was called.
	Command Command
	// Dir is the working directory.
	Dir string
	// Host is the name of the host.
	Host string
	// Umask is the file mode creation mask.
	Umask uint32
	// UID is the caller.
	UID uint32
	// UserID finds a user.
	UserID func(name string) (uint32, error)
	// Now is the clock's time.
	Now time.Time
	// Hostfile is SLURM_HOSTFILE, which says on which node each rank is; empty if it is not set.
	Hostfile string
	// Getenv returns a variable of the caller, and Variables receives those that options set for the job. Only the Slurm commands have them.
	Getenv    func(name string) string
	Variables map[string]string
	// Warn receives warnings; nil discards them.
	Warn func(message string)
	// Remote is set if this process is not the submitter's. Options that would read its files or limits are refused.
	Remote bool
	// PolicyText, if set, is the contents of the file that --policy names.
	PolicyText string
	// Override, if set, changes the specification after the options are stored and before further values are derived from them.
	Override func(*apiv1.JobSpec)

	// component is the index of the component that is being read.
	component int
}

// CalledIn returns the caller of a Slurm command.
func (c Command) CalledIn(s *session.Session) Caller {
	return Caller{
		Command: c, Dir: s.Dir, Host: s.Host, Umask: s.Umask, UID: s.UID, UserID: s.UserID, Now: s.Now(), Hostfile: s.Get("SLURM_HOSTFILE"),
		Getenv: s.Get, Variables: map[string]string{},
		Warn: func(sentence string) { s.Line("warning: %s", sentence) },
	}
}

// job is a specification under construction.
type job struct {
	*apiv1.JobSpec
	caller  Caller
	options *option.Set
	// arbitrary is set if a host list gives the node of each task.
	arbitrary bool
	// gresPerTask and licensesPerTask are the items of --tres-per-task that the resource request counts per node or per job.
	gresPerTask     []*apiv1.GresRequest
	licensesPerTask []*apiv1.LicenseRequest
	// usesMinNodes is --use-min-nodes.
	usesMinNodes bool
	// role has the component's options of roleRows. It counts only if the job declares roles.
	role *apiv1.JobRole
}

func (j *job) warn(format string, args ...any) {
	if j.caller.Warn != nil {
		j.caller.Warn(fmt.Sprintf(format, args...))
	}
}

// Job turns options into a specification. The command adds the job's kind, its program and its environment. more are the
// options of further components, which Together adds.
func Job(options *option.Set, c Caller, more ...*option.Set) (*apiv1.JobSpec, error) {
	j, err := buildComponent(options, c)
	if err != nil {
		return nil, err
	}
	components := append([]*option.Set{options}, more...)
	if len(j.Roles) == 0 && declaresRoles(components) { // Roles that Override has set replace the script's.
		if err := appendRole(j.JobSpec, j); err != nil {
			return nil, err
		}
	}
	if err := j.applyRules(jobRules); err != nil {
		return nil, err
	}
	if len(more) == 0 {
		if err := checkRoles(j.JobSpec, components); err != nil {
			return nil, err
		}
	}
	return j.JobSpec, nil
}

// buildComponent runs the setters and completes the resource request.
func buildComponent(options *option.Set, c Caller) (*job, error) {
	j := &job{caller: c, options: options, role: &apiv1.JobRole{}, JobSpec: &apiv1.JobSpec{
		WorkDir: c.Dir, SubmitHost: c.Host, Umask: c.Umask, Requeue: true,
		Resources: &apiv1.ResourceRequest{}, TaskOptions: &apiv1.TaskOptions{},
	}}
	if err := j.applyRules(conflictRules); err != nil {
		return nil, err
	}
	for _, r := range c.Command.rows() {
		if r.set == nil || !options.Has(r.name) {
			continue
		}
		text, err := toUTF8(r, options.Text(r.name))
		if err != nil {
			return nil, err
		}
		if err := r.set(argument{job: j, name: r.name, text: text}); err != nil {
			return nil, explain(c.Command, r, text, err)
		}
	}
	if err := j.takeSiteOptions(); err != nil {
		return nil, err
	}
	if c.Override != nil {
		c.Override(j.JobSpec)
	}
	return j, j.applyRules(resourceRules)
}

// toUTF8 converts free text from Latin-1. Other values name something, which a conversion would turn into another name.
func toUTF8(r *row, text string) (string, error) {
	if utf8.ValidString(text) {
		return text, nil
	}
	if !r.freeText {
		return "", refused("--%s=%q is not UTF-8; convert the script, for example with iconv", r.name, text)
	}
	letters := make([]rune, len(text))
	for i := range len(text) {
		letters[i] = rune(text[i])
	}
	return string(letters), nil
}

func (j *job) applyRules(rules []rule) error {
	for _, r := range rules {
		if !j.caller.Command.isIn(r.commands) {
			continue
		}
		if err := r.apply(j); err != nil {
			return err
		}
	}
	return nil
}

// Merge lays the command line over the environment over the script. Of the options of a group (--mem and its relatives), only
// those of the highest layer that has one count.
func Merge(line, env, script *option.Set) *option.Set {
	hideGroups(env, script)
	hideGroups(line, env)
	hideGroups(line, script)
	return line.Over(env.Over(script))
}

// hideGroups drops from lower the options of every group that upper has an option of.
func hideGroups(upper, lower *option.Set) {
	hidden := map[string]bool{}
	for _, r := range table() {
		if r.group != "" && upper.Has(r.name) {
			hidden[r.group] = true
		}
	}
	for _, r := range table() {
		if hidden[r.group] {
			lower.Drop(r.name)
		}
	}
}

// StepDefaults returns the variables by which options of a job become the defaults of its steps.
func (c Command) StepDefaults(options *option.Set, spec *apiv1.JobSpec) map[string]string {
	heterogeneous := len(spec.GetResources().GetComponents()) > 0
	variables := map[string]string{}
	for _, r := range c.rows() {
		if !c.isIn(r.passedToSteps) || !options.Has(r.name) {
			continue
		}
		text := options.Text(r.name)
		// A step cannot turn off an option without a value, so the first component must not impose one on the others.
		if r.arity() == option.None && !heterogeneous {
			text = "1"
		}
		if text != "" {
			variables[r.variables(Srun)] = text
		}
	}
	return variables
}

// Absolute joins a directory and a path that may be relative to it.
func Absolute(dir, path string) string {
	switch {
	case path == "" || path == ".":
		return dir
	case strings.HasPrefix(path, "/"):
		return path
	}
	return strings.TrimSuffix(dir, "/") + "/" + strings.TrimPrefix(path, "./")
}

// Pattern makes the filename pattern of an output file absolute; percent signs of the directory stay what they are.
func Pattern(dir, pattern string) string {
	if pattern == "" || strings.HasPrefix(pattern, "/") {
		return pattern
	}
	return Absolute(EscapePattern(dir), pattern)
}
