package monitoring

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

// trainScript saves two checkpoints in each attempt, so that the job has an interval between them.
const trainScript = `#!/bin/sh
for step in ${MUSTER_ATTEMPT}1 ${MUSTER_ATTEMPT}2; do
	mkdir -p saved/$step && echo $step > saved/$step/weights
	muster checkpoint commit saved/$step --step $step || exit 9
	sleep 0.1
done
exec sleep 600
`

const poolFile = "node_pools: [{name: spare, max_nodes: 1, shape: {cpus: 1, memory: 1G}, local: {}}]\n"

// TestAMonitoredCluster takes one cluster through a backup, a node failure and a leader change while Prometheus scrapes it.
func TestAMonitoredCluster(t *testing.T) {
	requireProgram(t, "prometheus")
	s := startSite(t)
	token := s.Must(s.Dir, "muster", "token", "create", "prometheus", "--user", "nobody", "--role", "read-only", "--ttl", "365d")
	p := startPrometheus(t, s, token)

	webhook := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer webhook.Close()
	s.Must(s.Dir, "muster", "webhook", "add", "ci", "--url", webhook.URL)
	s.Must(s.Dir, "muster", "apply", "-f", s.Script("pool.yaml", poolFile))
	s.Must(s.Dir, "muster", "nodes", "drain", "spare-1", "--reason", "no job may request it")
	s.Must(s.Dir, "muster", "backup", "key", "create")
	s.Must(s.Dir, "muster", "backup", "create", "manual.mbak")
	job := s.Must(s.Dir, "sbatch", "--parsable", "--requeue", "--gpus=2", s.Script("train", trainScript))
	p.await(t, "sum(up) == 6")
	p.await(t, "muster_job_checkpoint_step == 12")

	failed := s.Must(s.Dir, "squeue", "-h", "-j", job, "-o", "%N")
	s.eventually(t, "two GPUs are mapped to the job", func() bool { return slices.Equal(s.gpuJobs(failed), []string{job, job}) })
	s.Dev("kill", failed)
	s.Dev("start", failed)
	p.await(t, "muster_job_checkpoint_step == 22")
	p.await(t, `muster_recoveries_total{class="hardware"} == 1`)

	deposed := s.Leader()
	s.Dev("kill", deposed)
	p.await(t, fmt.Sprintf(`muster_recoveries_total{class="hardware", instance!=%q} == 1`, s.process(deposed).Address))
	s.Dev("start", deposed)
	s.Must(s.Dir, "sbatch", "--gpus=1", "--requeue", "--local-dir=1M", "--service", "--wrap", "sleep 600")
	s.Must(s.Dir, "sbatch", "--nodes=2", "--requeue", "--group-size=1", "--wrap", "sleep 600")
	s.Must(s.Dir, "sbatch", "--nodes=3", "--exclusive", "--wrap", "true")
	p.await(t, "sum(up) == 6 and count(muster_feature_level) == 1 and sum(muster_pending_jobs) == 1")

	t.Run("every dashboard query has a result", func(t *testing.T) { testDashboards(t, p, job) })
	t.Run("every alert reads series that exist", func(t *testing.T) { testAlerts(t, p) })
	t.Run("the reference lists what is exported", func(t *testing.T) { testReference(t, s) })
	t.Run("the API ports need a token", func(t *testing.T) { testTokens(t, s, token) })
	t.Run("private jobs are withheld", func(t *testing.T) { testPrivateJobs(t, s, token) })
	t.Run("a restarted agent corrects the job-to-GPU files", func(t *testing.T) { testJobMapAfterRestart(t, s, job) })
	t.Run("muster dev writes a valid configuration", func(t *testing.T) {
		if output, err := exec.Command("promtool", "check", "config", filepath.Join(s.Dir, "prometheus.yml")).CombinedOutput(); err != nil {
			t.Errorf("%v\n%s", err, output)
		}
	})
	t.Run("a quorum loss shows", func(t *testing.T) { testQuorumLoss(t, s, token) })
}

var labelValues = regexp.MustCompile(`^label_values\((.*), (\w+)\)$`)

func testDashboards(t *testing.T, p *prometheus, job string) {
	chosen := map[string]string{"cluster": "main", "job": job}
	expand := strings.NewReplacer("$cluster", chosen["cluster"], "$job", job, "$__rate_interval", "10m", "$__range", "6h").Replace
	// A recovery and a leader change have happened, and three controllers are scraped.
	expected := map[string]string{
		"Recoveries in this period": "1", "Running jobs": "3", "Pending jobs": "1", "GPUs allocated": "0.125", "Restarts": "1", "Voters": "3",
	}
	deadline := time.Now().Add(cluster.Slack(10 * time.Second))
	for _, board := range readDashboards(t) {
		for _, variable := range board.Templating.List {
			if variable.Type != "query" {
				continue
			}
			parts := labelValues.FindStringSubmatch(expand(variable.Query))
			values, err := get[[]string](p, "label/"+parts[2]+"/values", url.Values{"match[]": {parts[1]}})
			if !slices.Contains(values, chosen[variable.Name]) {
				t.Errorf("%s: the variable %s offers %q: %v", board.Title, variable.Name, values, err)
			}
		}
		for _, panel := range board.Panels {
			for _, target := range panel.Targets {
				expression := expand(target.Expr)
				if value, isKnown := expected[panel.Title]; isKnown {
					expression = "(" + expression + ") == " + value
					delete(expected, panel.Title)
				}
				if values, err := p.queryUntil(deadline, expression); len(values) == 0 {
					t.Errorf("%s, %s: no result for %s: %v", board.Title, panel.Title, expression, err)
				}
			}
		}
	}
	if len(expected) > 0 {
		t.Errorf("there are no such panels: %v", expected)
	}
}

// testAlerts checks selectors, because an alert with a misspelt name or label is valid and never fires.
func testAlerts(t *testing.T, p *prometheus) {
	for _, rule := range readAlerts(t) {
		if _, err := p.query(rule.Expr); err != nil {
			t.Errorf("%s: %v", rule.Alert, err)
		}
		for _, selector := range findAll(`\b((?:muster_\w+|up\b)(?:\{[^}]*\})?)`, rule.Expr) {
			selector = strings.Replace(selector, `code=~"`, `code=~"ok|`, 1) // there may have been no such error
			if values, err := p.query("last_over_time(" + selector + "[10m])"); len(values) == 0 {
				t.Errorf("%s: no series matches %s: %v", rule.Alert, selector, err)
			}
		}
	}
}

// describeFamilies returns "NAME TYPE LABELS" for each metric of Muster in a scrape.
func describeFamilies(page string) []string {
	var families []string
	for _, match := range regexp.MustCompile(`(?m)^# TYPE (muster_\w+) (\w+)\n(.*)`).FindAllStringSubmatch(page, -1) {
		labels := slices.DeleteFunc(findAll(`[{,](\w+)="`, match[3]), func(label string) bool { return label == "le" })
		families = append(families, fmt.Sprint(match[1], " ", match[2], " ", labels))
	}
	return families
}

// onlyOfSlowJobs are metrics that take minutes of a slow or idle job to appear. The tests of controllermetrics produce them.
var onlyOfSlowJobs = []string{"muster_job_straggler_excess_ratio", "muster_job_gpus_idle_seconds"}

func testReference(t *testing.T, s *site) {
	var documented, names, exported []string
	for _, row := range regexp.MustCompile("(?m)^\\| `(muster_\\w+)` \\| (\\w+) \\|([^|]*)\\|").FindAllStringSubmatch(readFile(t, referencePage), -1) {
		if slices.Contains(onlyOfSlowJobs, row[1]) {
			continue
		}
		documented = append(documented, fmt.Sprint(row[1], " ", row[2], " ", findAll("`(\\w+)`", row[3])))
		names = append(names, row[1])
	}
	for _, process := range s.processes() {
		_, page := s.fetch("http://"+process.Metrics+"/metrics", "")
		exported = append(exported, describeFamilies(page)...)
	}
	slices.Sort(exported)
	requireSameSet(t, "the reference", documented, slices.Compact(exported))
	requireSameSet(t, "the OTLP export", s.receiver.awaitNames(names), names)
}

func testTokens(t *testing.T, s *site, serviceToken string) {
	controller, agent := "https://"+s.process("c1").Address, "https://"+s.process("n2").Address
	revoked := s.Must(s.Dir, "muster", "token", "create", "revoked", "--role", "read-only")
	s.Must(s.Dir, "muster", "token", "revoke", "revoked")
	user := s.Vouch()
	for _, request := range []struct {
		what, url, token string
		want             int
	}{
		{"no token", controller + "/metrics", "", http.StatusUnauthorized},
		{"a malformed token", controller + "/metrics", "nonsense", http.StatusUnauthorized},
		{"a revoked token", controller + "/metrics", revoked, http.StatusUnauthorized},
		{"a user's token", controller + "/metrics", user.Token, http.StatusOK},
		{"a read-only token", controller + "/metrics", serviceToken, http.StatusOK},
		{"no token", agent + "/metrics", "", http.StatusUnauthorized},
		{"a user's token for agents", agent + "/metrics", user.AgentToken, http.StatusOK},
		{"no token", agent + "/healthz", "", http.StatusOK},
		{"no token", agent + "/readyz", "", http.StatusOK},
		{"the API on the plain listener", "http://" + s.process("c1").Metrics + "/muster.api.v1.ClusterService/GetCluster", user.Token, http.StatusNotFound},
	} {
		status, body := s.fetch(request.url, request.token)
		showsMetrics := strings.Contains(body, "muster_process_")
		if status != request.want || (showsMetrics && status != http.StatusOK) {
			t.Errorf("%s with %s: status %d, want %d\n%.300s", request.url, request.what, status, request.want, body)
		}
	}
}

func testPrivateJobs(t *testing.T, s *site, readOnlyToken string) {
	must(t, os.WriteFile(filepath.Join(s.Dir, "private.yaml"), []byte("settings:\n  private_jobs: true\n"), 0o644))
	s.For(t).Must(s.Dir, "muster", "apply", "-f", "private.yaml")
	for _, process := range s.processes() {
		s.eventually(t, "the plain listener of "+process.Name+" names no job", func() bool {
			status, page := s.fetch("http://"+process.Metrics+"/metrics", "")
			return status == http.StatusOK && !strings.Contains(page, "job_id")
		})
	}
	leader := "https://" + s.process(s.Leader()).Address + "/metrics"
	if _, page := s.fetch(leader, readOnlyToken); strings.Contains(page, "job_id") || !strings.Contains(page, "muster_jobs{") {
		t.Errorf("a read-only token gets:\n%s", page)
	}
	if _, page := s.fetch(leader, s.Vouch().Token); !strings.Contains(page, "job_id") {
		t.Errorf("an admin gets:\n%s", page)
	}
}

func testJobMapAfterRestart(t *testing.T, s *site, job string) {
	c := s.For(t)
	node := c.Must(s.Dir, "squeue", "-h", "-j", job, "-o", "%N")
	api := c.Direct(s.process("c1").Address) // commands would need the agent that is killed
	c.Dev("kill", node, "--agent-only")
	if !slices.Contains(s.gpuJobs(node), job) {
		t.Errorf("the running job is not in the files of %s", node)
	}
	_, err := api.Jobs().CancelJobs(t.Context(), &apiv1.CancelJobsRequest{
		RequestId: client.NewRequestID(), Filter: &apiv1.JobFilter{Partitions: []string{"main"}},
	})
	must(t, err)
	c.Dev("start", node)
	s.eventually(t, "no GPU of "+node+" has a job", func() bool { return len(s.gpuJobs(node)) == 0 })
}

func testQuorumLoss(t *testing.T, s *site, serviceToken string) {
	survivor, agent := "http://"+s.process("c3").Metrics, "https://"+s.process("n2").Address
	s.For(t).Dev("kill", "c1")
	s.For(t).Dev("kill", "c2")
	s.eventually(t, "the surviving controller reports that there is no leader, and nothing about the cluster", func() bool {
		_, page := s.fetch(survivor+"/metrics", "")
		return strings.Contains(page, "\nmuster_raft_has_leader 0\n") && !strings.Contains(page, "muster_nodes")
	})
	_, page := s.fetch("https://"+s.process("c3").Address+"/metrics", serviceToken)
	if !strings.Contains(page, "\nmuster_raft_has_leader 0\n") {
		t.Errorf("without a quorum a service token gets: %.300s", page)
	}
	s.eventually(t, "the agent is not ready", func() bool {
		status, reason := s.fetch(agent+"/readyz", "")
		return status == http.StatusServiceUnavailable && strings.Contains(reason, "lease")
	})
	if status, body := s.fetch(agent+"/healthz", ""); status != http.StatusOK {
		t.Errorf("an agent without a lease is not healthy: %d %s", status, body)
	}
}
