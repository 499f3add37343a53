package jobdesc

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/slurm/directive"
	"github.com/muster-hpc/muster/cmd/internal/slurm/option"
	"github.com/muster-hpc/muster/cmd/internal/slurm/session"
	"github.com/muster-hpc/muster/cmd/internal/slurm/submit"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/login"
)

const (
	// maxComponents bounds the work that one request causes; the cluster accepts fewer.
	maxComponents = 128
	// maxMembers is about twice what v0.0.42 has, and bounds the list of errors.
	maxMembers = 256
	// defaultName keeps the name's column from being empty, which would shift the others for programs that read squeue.
	defaultName = "script"
)

// directMembers are read by this file instead of a translator.
var directMembers = []string{"argv", "environment", "group_id", "minimum_cpus", "script"}

// Remark is an error or a warning about a part of the request.
type Remark struct {
	// Source is the part, such as "job.time_limit".
	Source string
	// Text says what is wrong.
	Text string
}

// Result is a submission, or why there is none.
type Result struct {
	// Job is nil if there are errors.
	Job              *apiv1.JobSubmission
	Errors, Warnings []Remark
}

func (r *Result) refuse(source string, err error) {
	text := strings.TrimPrefix(err.Error(), "Batch job submission failed: ")
	r.Errors = append(r.Errors, Remark{Source: fmt.Sprintf("%.100s", source), Text: fmt.Sprintf("%.500s", strings.ReplaceAll(text, "\n", " "))})
}

func (r *Result) warn(source, text string) {
	r.Warnings = append(r.Warnings, Remark{Source: source, Text: text})
}

// component is a description with the options that stand for it.
type component struct {
	source  string
	members description
	options *option.Set
	// origins has the member that gave each option, by the option's name with dashes.
	origins map[string]string
}

// Parse reads the body of POST /job/submit for a caller.
func Parse(body []byte, caller *apiv1.GetCallerResponse, now time.Time) Result {
	var result Result
	var request struct {
		Script string        `json:"script"`
		Job    description   `json:"job"`
		Jobs   []description `json:"jobs"`
	}
	if err := decodeStrictly(body, &request); err != nil {
		result.refuse("request", fmt.Errorf("expected a JSON object with job or jobs, and perhaps script: %w", err))
		return result
	}
	if (request.Job == nil) == (len(request.Jobs) == 0) || len(request.Jobs) > maxComponents {
		result.refuse("request", fmt.Errorf("give either job, or jobs with at most %d components", maxComponents))
		return result
	}
	var components []*component
	if request.Job != nil {
		components = append(components, &component{source: "job", members: request.Job})
	}
	for i, members := range request.Jobs {
		components = append(components, &component{source: fmt.Sprintf("jobs[%d]", i), members: members})
	}
	for _, c := range components {
		c.translate(&result)
		c.checkCaller(caller, &result)
	}
	if len(result.Errors) > 0 {
		return result
	}
	job := &apiv1.JobSubmission{
		Spec:            buildSpec(components, caller.Principal, now, &result),
		Script:          readScript(request.Script, components[0], &result),
		ApplyDirectives: new(false),
	}
	if len(result.Errors) > 0 {
		return result
	}
	addInvocation(job, components, &result)
	if len(result.Errors) == 0 {
		result.Job = job
	}
	return result
}

// translate turns the members into options, and reports every member that cannot become one.
func (c *component) translate(result *Result) {
	c.options, c.origins = &option.Set{}, map[string]string{}
	if len(c.members) > maxMembers {
		result.refuse(c.source, fmt.Errorf("it has more than %d members; remove those that v0.0.42 lacks", maxMembers))
		return
	}
	maps.DeleteFunc(c.members, func(_ string, raw json.RawMessage) bool { return string(raw) == "null" })
	table, known := submit.Sbatch.Table(), translators()
	for _, name := range slices.Sorted(maps.Keys(c.members)) {
		var err error
		if translate := known[name]; translate != nil {
			err = c.addOptions(table, name, translate)
		} else if !slices.Contains(directMembers, name) && !isEmpty(c.members[name]) {
			err = errors.New("this member is unknown or not supported; leave it out")
		}
		if err != nil {
			result.refuse(c.source+"."+name, err)
		}
	}
}

func (c *component) addOptions(table *option.Table, member string, translate translator) error {
	words, err := translate(c.members[member], c.members)
	if err != nil {
		return err
	}
	set, _, err := table.Parse(words)
	if err != nil {
		return err
	}
	if len(set.Names()) < len(words) {
		return errors.New("it gives one setting twice; keep one")
	}
	for _, name := range set.Names() {
		if c.options.Has(name) && c.options.Text(name) != set.Text(name) {
			return fmt.Errorf("it contradicts %s; leave out one of them", c.origins["--"+name])
		}
		c.origins["--"+name] = member
	}
	c.options = set.Over(c.options)
	return nil
}

// checkCaller refuses a description that names another cluster or group. sbatch's table checks the user.
func (c *component) checkCaller(caller *apiv1.GetCallerResponse, result *Result) {
	if c.options.Has("clusters") && !session.NamesCluster(c.options.Text("clusters"), caller.ClusterName) {
		result.refuse(c.source+".clusters", fmt.Errorf("it does not name this cluster, %s", caller.ClusterName))
	}
	ownGroup := fmt.Sprint(caller.Principal.GetGid())
	if group, err := parseText(c.members["group_id"]); err != nil || (group != "" && group != ownGroup) {
		result.refuse(c.source+".group_id", fmt.Errorf("a job runs with the groups of its user; give %s, or leave it out", ownGroup))
	}
}

// sourceOf returns the member whose option a message of sbatch's table names, or else the whole description.
func (c *component) sourceOf(message string) string {
	for _, word := range strings.FieldsFunc(message, func(r rune) bool { return strings.ContainsRune(" =:,;.\n", r) }) {
		if member, isGiven := c.origins[word]; isGiven {
			return c.source + "." + member
		}
	}
	return c.source
}

// findCause returns the source of an error of sbatch's table. If the message names no option, as Slurm's often do not, it is the
// first member without which the error changes.
func (c *component) findCause(failure error, caller submit.Caller) string {
	if source := c.sourceOf(failure.Error()); source != c.source {
		return source
	}
	caller.Warn = nil
	for _, name := range c.options.Names() {
		others := c.options.Over(&option.Set{})
		others.Drop(name)
		if _, err := submit.Job(others, caller); err == nil || err.Error() != failure.Error() {
			return c.source + "." + c.origins["--"+name]
		}
	}
	return c.source
}

func buildSpec(components []*component, owner *apiv1.Principal, now time.Time, result *Result) *apiv1.JobSpec {
	first := components[0]
	dir := first.options.Text("chdir")
	if !strings.HasPrefix(dir, "/") {
		result.refuse(first.source+".current_working_directory", errors.New("give the job's working directory as an absolute path"))
		return nil
	}
	caller := submit.Caller{
		Command: submit.Sbatch, Dir: dir, UID: owner.GetUid(), UserID: submit.OwnIDOnly(owner), Now: now, Remote: true,
		Warn: func(message string) { result.warn(first.sourceOf(message), message) },
	}
	var others []*option.Set
	for _, c := range components[1:] {
		others = append(others, c.options)
	}
	spec, err := submit.Job(first.options, caller, others...)
	if err != nil {
		result.refuse(first.findCause(err, caller), err)
		return nil
	}
	if err := submit.Together(spec, first.options, others, caller); err != nil {
		result.refuse("jobs", err)
		return nil
	}
	for i, c := range components {
		resources := spec.Resources
		if len(others) > 0 {
			resources = resources.Components[i]
		}
		c.checkMinimumCPUs(resources, result)
	}
	spec.Kind = apiv1.JobKind_JOB_KIND_BATCH
	spec.Name = cmp.Or(spec.Name, defaultName)
	return spec
}

// checkMinimumCPUs accepts minimum_cpus if the tasks have that many anyway: Muster has no CPU count apart from tasks.
func (c *component) checkMinimumCPUs(resources *apiv1.ResourceRequest, result *Result) {
	tasks := cmp.Or(int64(resources.GetNtasks()), int64(max(resources.GetNodesMin(), 1))*int64(max(resources.GetNtasksPerNode(), 1)))
	cpus := tasks * int64(max(resources.GetCpusPerTask(), 1))
	minimum, err := parseCount(c.members["minimum_cpus"])
	if minimum > cpus {
		err = fmt.Errorf("it is %d, but the job's tasks have %d CPUs; raise tasks or cpus_per_task", minimum, cpus)
	}
	if err != nil {
		result.refuse(c.source+".minimum_cpus", err)
	}
}

func readScript(outer string, first *component, result *Result) []byte {
	source := first.source + ".script"
	inner, err := parseText(first.members["script"])
	if err == nil && outer != "" && inner != "" && outer != inner {
		err = errors.New("the request's own script is different; leave out one of them")
	}
	script := []byte(cmp.Or(inner, outer))
	if err = cmp.Or(err, directive.Check(script)); err != nil {
		result.refuse(source, err)
	}
	if directive.Present(script) {
		result.warn(source, "the script's #SBATCH lines are ignored, as by slurmrestd; set the members of the job description")
	}
	return script
}

// addInvocation sets the script's arguments and environment.
func addInvocation(job *apiv1.JobSubmission, components []*component, result *Result) {
	first := components[0]
	for _, c := range components[1:] {
		for _, name := range []string{"argv", "environment", "script"} {
			if !isEmpty(c.members[name]) && string(c.members[name]) != string(first.members[name]) {
				result.warn(c.source+"."+name, "only the first component's value is used")
			}
		}
	}
	argv, err := parseList(first.members["argv"])
	if err != nil {
		result.refuse(first.source+".argv", err)
	}
	if len(argv) > 0 {
		job.Spec.Args, job.Spec.CommandLine = argv[1:], strings.Join(argv, " ")
	}
	source := first.source + ".environment"
	environ, err := parseEnvironment(first.members["environment"])
	if err != nil {
		result.refuse(source, err)
		return
	}
	for _, pair := range environ {
		name, text, _ := strings.Cut(pair, "=")
		if login.IsCredential(name, text) {
			result.warn(source, "tokens such as "+name+" are not stored with a job; its commands authenticate through the node's agent")
			break
		}
	}
	variables := submit.Sbatch.StepDefaults(first.options, job.Spec)
	variables["SLURM_SUBMIT_DIR"] = job.Spec.WorkDir
	if job.Environment, err = submit.JobEnvironment(environ, first.options, variables); err != nil {
		result.refuse(source, err)
	}
}
