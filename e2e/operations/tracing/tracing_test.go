package tracing

import (
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	"github.com/muster-hpc/muster/ops/telemetry/jobtrace"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

// newCaller returns the span of a program that submits a job.
func newCaller() span {
	var id [24]byte
	rand.Read(id[:])
	return span{trace: hex.EncodeToString(id[:16]), id: hex.EncodeToString(id[16:])}
}

// run runs a command with the given TRACEPARENT, and returns its output.
func run(t *testing.T, c *cluster.Cluster, traceparent, name string, args ...string) string {
	t.Helper()
	out := c.RunWith(cluster.Command{Dir: c.Dir, Name: name, Args: args, Env: []string{"TRACEPARENT=" + traceparent}})
	if out.Code != 0 {
		t.Fatalf("%s %v: exit %d\n%s%s", name, args, out.Code, out.Stdout, out.Stderr)
	}
	return strings.TrimSpace(out.Stdout)
}

func awaitOutput(c *cluster.Cluster, job string, lines int) (output []string) {
	c.Eventually(cluster.Slack(20*time.Second), fmt.Sprintf("job %s has printed %d lines", job, lines), func() bool {
		text, _ := os.ReadFile(filepath.Join(c.Dir, "slurm-"+job+".out"))
		output = slices.DeleteFunc(strings.Fields(string(text)), func(word string) bool { return !strings.HasPrefix(word, "00-") })
		return len(output) >= lines
	})
	return output
}

// submitHeld makes one API call with a traceparent header, and returns the ids of its jobs.
func submitHeld(t *testing.T, api *client.Client, traceparent string, count int) (jobs []uint32) {
	t.Helper()
	ctx, info := connect.NewClientContext(t.Context())
	info.RequestHeader().Set("traceparent", traceparent)
	request := &apiv1.SubmitJobsRequest{RequestId: client.NewRequestID()}
	for range count {
		spec := &apiv1.JobSpec{Kind: apiv1.JobKind_JOB_KIND_RUN, Args: []string{"/bin/true"}, WorkDir: "/", Hold: true}
		request.Jobs = append(request.Jobs, &apiv1.JobSubmission{Spec: spec})
	}
	response, err := api.Jobs().SubmitJobs(ctx, request)
	if err != nil || response.Results[0].Refusal != nil {
		t.Fatal(response, err)
	}
	for _, result := range response.Results {
		jobs = append(jobs, result.JobId)
	}
	return jobs
}

const batchTree = `
submit
  commit
  place
    launch
      exec batch n1
      prepare batch n1
    run
`

func TestTracesOverHTTP(t *testing.T) {
	spans := listenHTTP(t)
	t.Setenv("MUSTER_LOG_FORMAT", "json")
	t.Setenv("MUSTER_LOG_LEVEL", "debug")
	site := cluster.Up(t, "--nodes", "3")
	for _, test := range []struct {
		name string
		run  func(*testing.T, *cluster.Cluster, *collector)
	}{
		{"one trace follows a job and its steps", testJobAndSteps},
		{"srun and muster continue the caller's trace", testOtherCommands},
		{"a malformed context is ignored", testMalformedContext},
		{"an unsampled context is only passed on", testUnsampledContext},
		{"each call on a stream has its own trace", testCallStream},
		{"a failed exec is an error", testFailedExec},
		{"a recovery is a linked trace", testRecovery},
		{"a new leader continues the trace", testLeaderChange},
	} {
		t.Run(test.name, func(t *testing.T) { test.run(t, site.For(t), spans) })
	}
}

func testJobAndSteps(t *testing.T, c *cluster.Cluster, spans *collector) {
	caller, term := newCaller(), c.Status().Term
	job := run(t, c, caller.traceparent(), "sbatch", "--parsable", "-N2", "-w", "n[1-2]", "--wrap", "printenv TRACEPARENT; srun printenv TRACEPARENT")
	spans.awaitTree(t, caller.trace, caller.id, `
submit
  commit
  place
    launch
      exec batch n1
      launch 0
        exec 0 n1
        exec 0 n2
        prepare 0 n1
        prepare 0 n2
        run 0
      prepare batch n1
    run
`)
	launches := map[string]string{}
	for _, s := range spans.inTrace(caller.trace) {
		wantService := "muster-controller"
		if s.Name == "prepare" || s.Name == "exec" {
			wantService = "muster-agent"
		}
		isNeedlesslyRepeated := s.copies > 1 && c.Status().Term == term
		if valueOf(s.resource, "service.name") != wantService || isNeedlesslyRepeated {
			t.Errorf("%s came %d times from %v", s.Name, s.copies, s.resource)
		}
		if age := time.Since(time.Unix(0, int64(s.StartTimeUnixNano))); age < 0 || age > time.Hour || s.EndTimeUnixNano <= s.StartTimeUnixNano {
			t.Errorf("%s lasts from %d to %d", s.Name, s.StartTimeUnixNano, s.EndTimeUnixNano)
		}
		if s.Name == "launch" {
			launches[s.attribute("muster.step")] = s.traceparent()
		}
	}
	if got, want := awaitOutput(c, job, 3), []string{launches[""], launches["0"], launches["0"]}; !slices.Equal(got, want) {
		t.Errorf("the tasks got %v, want %v", got, want)
	}
	if shown := c.Must(c.Dir, "muster", "show", "job", job); !strings.Contains(shown, caller.trace) {
		t.Errorf("muster show job lacks the trace id:\n%s", shown)
	}
	for _, daemon := range []string{c.Leader(), "n2"} {
		c.Eventually(cluster.Slack(5*time.Second), daemon+" has logged the trace id", func() bool {
			return slices.Contains(loggedTraces(t, c.Process(daemon).Log), caller.trace)
		})
	}
}

// loggedTraces returns the trace ids in a JSON log.
func loggedTraces(t *testing.T, path string) (traces []string) {
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(text)) {
		if strings.HasPrefix(line, "ready ") || !strings.HasSuffix(line, "\n") { // stdout goes to the same file
			continue
		}
		var record struct {
			TraceID string `json:"trace_id"`
		}
		if err := json.Unmarshal([]byte(line), &record); err != nil {
			t.Fatalf("%s has a line that is not JSON: %s", path, line)
		}
		traces = append(traces, record.TraceID)
	}
	return traces
}

func testOtherCommands(t *testing.T, c *cluster.Cluster, spans *collector) {
	for _, command := range [][]string{{"srun"}, {"muster", "run"}} {
		caller := newCaller()
		output := run(t, c, caller.traceparent(), command[0], append(command[1:], "printenv", "TRACEPARENT")...)
		c.Eventually(cluster.Slack(10*time.Second), "the task of "+command[0]+" has a parent in the caller's trace", func() bool {
			trace := spans.inTrace(caller.trace)
			hasSubmit := slices.ContainsFunc(trace, func(s span) bool { return s.Name == "submit" && s.parent == caller.id })
			return hasSubmit && slices.ContainsFunc(trace, func(s span) bool { return s.Name == "launch" && s.traceparent() == output })
		})
	}
}

func testMalformedContext(t *testing.T, c *cluster.Cluster, spans *collector) {
	fromCommand := run(t, c, "00-\xff\r\nx: y", "sbatch", "--parsable", "-w", "n1", "--wrap", "printenv TRACEPARENT")
	root := spans.await(c, fromCommand, "submit")
	spans.awaitTree(t, root.trace, "", batchTree)
	if got, want := awaitOutput(c, fromCommand, 1)[0], spans.await(c, fromCommand, "launch").traceparent(); got != want {
		t.Errorf("the task got %q, want %q", got, want)
	}
	fromAPI := fmt.Sprint(submitHeld(t, c.Client(), "00-\xff", 1)[0])
	c.Must(c.Dir, "scancel", fromAPI)
	spans.awaitTree(t, spans.await(c, fromAPI, "submit").trace, "", "\nsubmit\n  commit\n  place ERROR\n")
}

func testUnsampledContext(t *testing.T, c *cluster.Cluster, spans *collector) {
	caller := newCaller()
	unsampled := strings.TrimSuffix(caller.traceparent(), "1") + "0"
	job := run(t, c, unsampled, "sbatch", "--parsable", "-w", "n1", "--export=NONE", "--wait", "--wrap", "printenv TRACEPARENT")
	if got := awaitOutput(c, job, 1)[0]; got != unsampled {
		t.Errorf("the task got %q", got)
	}
	// Exports are in order, so a later job's spans show that there were none.
	later := newCaller()
	run(t, c, later.traceparent(), "sbatch", "-w", "n1", "--wrap", "true")
	spans.awaitTree(t, later.trace, later.id, batchTree)
	spans.awaitTree(t, caller.trace, caller.id, "\n")
}

func testCallStream(t *testing.T, c *cluster.Cluster, spans *collector) {
	api := c.Client()
	callers := map[uint32]span{}
	for i := range 60 { // the client opens a stream at its 16th call
		caller, header := newCaller(), ""
		t.Setenv("TRACEPARENT", caller.traceparent())
		if i%2 == 0 { // a header overrides the variable
			caller = newCaller()
			header = caller.traceparent()
		}
		callers[submitHeld(t, api, header, 1)[0]] = caller
	}
	for job, caller := range callers {
		if got := spans.await(c, fmt.Sprint(job), "submit"); got.trace != caller.trace || got.parent != caller.id {
			t.Errorf("job %d is below %s %s, want %s", job, got.trace, got.parent, caller.traceparent())
		}
	}
}

func testFailedExec(t *testing.T, c *cluster.Cluster, spans *collector) {
	job := run(t, c, "", "sbatch", "--parsable", c.Script("broken.sh", "#!/no/such/shell\n"))
	spans.await(c, job, "run")
	c.Eventually(cluster.Slack(10*time.Second), "a span of the node names the cause", func() bool {
		return len(spans.find(func(s span) bool {
			return s.attribute("muster.job.id") == job && s.attribute("muster.node") != "" && strings.Contains(s.Status.GetMessage(), "No such file")
		})) > 0
	})
}

func testRecovery(t *testing.T, c *cluster.Cluster, spans *collector) {
	caller := newCaller()
	script := `printenv TRACEPARENT; [ $MUSTER_ATTEMPT = 2 ] || sleep 1000`
	job := run(t, c, caller.traceparent(), "sbatch", "--parsable", "--requeue", "-x", "n[1-2]", "--wrap", script)
	spans.await(c, job, "exec")
	awaitOutput(c, job, 1)
	c.Dev("kill", "n3")
	c.Must(c.Dir, "scontrol", "update", "nodename=n3", "state=down", "reason=test")
	c.Dev("start", "n3")
	c.Run(c.Dir, "scontrol", "update", "nodename=n3", "state=resume")

	recovery := spans.await(c, job, "recover")
	failed := spans.await(c, job, "run")
	if recovery.trace == caller.trace || !recovery.linksTo(spans.await(c, job, "submit")) || !failed.linksTo(recovery) {
		t.Errorf("the traces are not linked:\n%v\n%v", failed.Span, recovery.Span)
	}
	if recovery.attribute("muster.failure.class") != "hardware" || recovery.attribute("muster.failure.node") != "n3" {
		t.Errorf("the recovery has the attributes %v", recovery.Attributes)
	}
	onLostNode := strings.ReplaceAll(batchTree, "n1", "n3")
	spans.awaitTree(t, caller.trace, caller.id, strings.Replace(onLostNode, "run", "run ERROR", 1))
	spans.awaitTree(t, recovery.trace, "", strings.Replace(onLostNode, "submit\n  commit", "recover", 1))
	if got := awaitOutput(c, job, 2)[1]; !strings.Contains(got, recovery.trace) {
		t.Errorf("the second attempt got %q", got)
	}
}

func testLeaderChange(t *testing.T, c *cluster.Cluster, spans *collector) {
	finished, waiting := newCaller(), newCaller()
	early := run(t, c, finished.traceparent(), "sbatch", "--parsable", "-w", "n1", "--wrap", "true")
	job := run(t, c, waiting.traceparent(), "sbatch", "--parsable", "--hold", "-w", "n1", "--wrap", "true")
	spans.await(c, job, "submit")
	spans.await(c, early, "run")
	former := c.Leader()
	c.Dev("kill", former)
	c.Must(c.Dir, "scontrol", "release", job)
	spans.awaitTree(t, waiting.trace, waiting.id, batchTree)
	if place := spans.await(c, job, "place"); place.instance() == former || place.instance() == "" {
		t.Errorf("the placement was recorded by %q", place.instance())
	}
	// The former leader might have died before it exported these.
	if last := spans.await(c, early, "run"); last.copies < 2 {
		t.Error("the new leader has not repeated the last spans of its predecessor")
	}
	spans.awaitTree(t, finished.trace, finished.id, batchTree)
}

func TestTracesOverGRPC(t *testing.T) {
	spans, stopCollector := listenGRPC(t)
	t.Setenv("OTEL_EXPORTER_OTLP_HEADERS", keyHeader+"=open%20sesame")
	t.Setenv("OTEL_SERVICE_NAME", "hpc")
	t.Setenv("OTEL_RESOURCE_ATTRIBUTES", "site=north")
	nodes := fmt.Sprint(jobtrace.MaxNodes + 2)
	c := cluster.Up(t, "--controllers", "1", "--nodes", nodes)

	wide, array, many, last := newCaller(), newCaller(), newCaller(), newCaller()
	run(t, c, wide.traceparent(), "srun", "-N", nodes, "true")
	run(t, c, array.traceparent(), "sbatch", "--wait", "--array", fmt.Sprint("0-", jobtrace.MaxElements+3), "--wrap", "true")
	submitHeld(t, c.Client(), many.traceparent(), 100)
	c.Must(c.Dir, "scancel", "--state=PENDING")
	run(t, c, last.traceparent(), "sbatch", "-w", "n1", "--wrap", "true")
	spans.awaitTree(t, last.trace, last.id, batchTree)
	for _, bound := range []struct {
		caller span
		name   string
		want   int
	}{{wide, "exec", jobtrace.MaxNodes}, {array, "exec", jobtrace.MaxElements}, {array, "run", jobtrace.MaxElements}, {many, "place", 16}} {
		count := func() int {
			return len(spans.find(func(s span) bool { return s.trace == bound.caller.trace && s.Name == bound.name }))
		}
		c.Eventually(cluster.Slack(10*time.Second), "the spans have arrived", func() bool { return count() >= bound.want })
		if got := count(); got != bound.want {
			t.Errorf("%d spans %s, want %d", got, bound.name, bound.want)
		}
	}
	for _, s := range spans.find(func(span) bool { return true }) {
		if !slices.Contains([]string{wide.trace, array.trace, many.trace, last.trace}, s.trace) {
			t.Fatalf("span %s belongs to no job", s.Name)
		}
		if s.key != "open sesame" || valueOf(s.resource, "service.name") != "hpc" || valueOf(s.resource, "site") != "north" {
			t.Fatalf("span %s came with the key %q from %v", s.Name, s.key, s.resource)
		}
	}

	stopCollector()
	if got := run(t, c, last.traceparent(), "srun", "echo", "still running"); got != "still running" {
		t.Errorf("without the collector the job printed %q", got)
	}
}

func TestWithoutAnEndpointTheCallersContextReachesTheTasks(t *testing.T) {
	c := cluster.Up(t, "--controllers", "1", "--nodes", "1")
	caller := newCaller()
	for _, traceparent := range []string{caller.traceparent(), ""} {
		if got := run(t, c, traceparent, "srun", "--export=NONE", "/bin/sh", "-c", "echo $TRACEPARENT"); got != traceparent {
			t.Errorf("the task got %q, want %q", got, traceparent)
		}
	}
}
