package apiscript

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/slurm/directive"
	"github.com/muster-hpc/muster/cmd/internal/slurm/option"
	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	"github.com/muster-hpc/muster/cmd/internal/slurm/submit"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// maxWords bounds the work that one script causes; sbatch has fewer than 200 options.
const maxWords = 10_000

// scriptName stands for the script in messages.
const scriptName = "script"

// Directives is server.Directives.
type Directives struct{}

// Present reports whether a script has #SBATCH lines that sbatch would read.
func (Directives) Present(script []byte) bool { return directive.Present(script) }

// Apply completes the specification and the environment of a job from its script.
func (d Directives) Apply(job *apiv1.JobSubmission, owner *apiv1.Principal, cluster, defaultDir string) ([]string, error) {
	return d.ApplyAtSite(job, owner, &apiv1.Configuration{ClusterName: cluster}, defaultDir)
}

// ApplyAtSite also accepts the options that a cluster declares.
func (Directives) ApplyAtSite(job *apiv1.JobSubmission, owner *apiv1.Principal, cluster *apiv1.Configuration, defaultDir string) ([]string, error) {
	warnings, err := apply(job, owner, cluster, defaultDir)
	if err != nil {
		text := strings.TrimPrefix(err.Error(), "Batch job submission failed: ")
		return nil, fmt.Errorf("%.500s", strings.ReplaceAll(text, "\n", " "))
	}
	return warnings, nil
}

func apply(job *apiv1.JobSubmission, owner *apiv1.Principal, cluster *apiv1.Configuration, defaultDir string) ([]string, error) {
	explicit := job.Spec
	if explicit.Kind != apiv1.JobKind_JOB_KIND_UNSPECIFIED && explicit.Kind != apiv1.JobKind_JOB_KIND_BATCH {
		return nil, errors.New("only a batch job has a script; leave out apply_directives")
	}
	asked, err := readDirectives(job)
	if err != nil {
		return nil, err
	}
	options, components, err := parse(asked, cluster.GetSettings().GetJobOptions())
	if err != nil {
		return nil, err
	}
	warnings, err := checkCommandOptions(options, cluster.GetClusterName())
	if err != nil {
		return nil, err
	}
	dir := cmp.Or(explicit.WorkDir, defaultDir)
	if dir == "" && !strings.HasPrefix(options.Text("chdir"), "/") {
		return nil, errors.New("the job has no working directory; set spec.work_dir")
	}
	caller := submit.Caller{
		Command: submit.Sbatch, Dir: dir, UID: owner.Uid, UserID: submit.OwnIDOnly(owner), Now: time.Now().UTC(), Remote: true,
		Warn: func(message string) { warnings = append(warnings, message) },
	}
	// Values that are derived from several options must follow from the request's, too.
	first := caller
	first.PolicyText = job.PolicyText
	first.Override = func(spec *apiv1.JobSpec) { overlay(spec, explicit) }
	options = submit.Sbatch.GatherJobOptions(options, components)
	spec, err := submit.Job(options, first, components...)
	if err != nil {
		return nil, submit.Locate(err, scriptName, asked.Lines)
	}
	overlayRecovery(spec, explicit)
	if len(explicit.GetResources().GetComponents()) == 0 {
		if err := submit.Together(spec, options, components, caller); err != nil {
			return nil, submit.Locate(err, scriptName, asked.Lines)
		}
	}
	variables := submit.Sbatch.StepDefaults(options, spec)
	variables["SLURM_SUBMIT_DIR"] = cmp.Or(dir, spec.WorkDir)
	environ := strings.Split(string(job.Environment), "\x00")
	if job.Environment, err = submit.JobEnvironment(environ, options, variables); err != nil {
		return nil, err
	}
	job.Spec = spec
	return warnings, nil
}

func readDirectives(job *apiv1.JobSubmission) (directive.Options, error) {
	if err := directive.Check(job.Script); err != nil {
		return directive.Options{}, err
	}
	asked, err := directive.Parse(scriptName, job.Script, false)
	if job.PolicyText != "" { // The option has effects of its own, and its value names the text in errors.
		asked.Words = append(asked.Words, "--policy=policy")
	}
	return asked, err
}

// parse returns the options of a script's first component, and those of the others.
func parse(asked directive.Options, site []*apiv1.SiteOption) (first *option.Set, more []*option.Set, err error) {
	table := submit.DirectiveTable(site)
	var sets []*option.Set
	total := 0
	for _, words := range append([][]string{asked.Words}, asked.More...) {
		total += len(words) + 1
		if total > maxWords {
			return nil, nil, fmt.Errorf("they have more than %d words; remove repeated options", maxWords)
		}
		set, stray, err := table.Parse(words)
		if err != nil {
			return nil, nil, err
		}
		if len(stray) > 0 {
			return nil, nil, fmt.Errorf("%q is not an option", stray[0])
		}
		sets = append(sets, set)
	}
	return sets[0], sets[1:], nil
}

// checkCommandOptions deals with the options that sbatch acts on itself.
func checkCommandOptions(options *option.Set, cluster string) (warnings []string, err error) {
	if options.Has("test-only") {
		return nil, errors.New("--test-only is an option of sbatch; remove it, and set validate_only")
	}
	if options.Has("clusters") && !session.NamesCluster(options.Text("clusters"), cluster) {
		return nil, fmt.Errorf("--clusters=%q does not name this cluster, %s", options.Text("clusters"), cluster)
	}
	if options.Has("wait") {
		warnings = append(warnings, "#SBATCH --wait has no effect through the API; call WaitJob")
	}
	if options.Has("wrap") {
		warnings = append(warnings, "#SBATCH --wrap has no effect; the script runs")
	}
	return warnings, nil
}
