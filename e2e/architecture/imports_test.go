package architecture

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const module = "github.com/muster-hpc/muster/"

type pkg struct {
	ImportPath string
	Name       string
	Dir        string
	Standard   bool
	GoFiles    []string
	Imports    []string
	Deps       []string
}

// packages returns ours by path without the module's prefix.
func packages(t *testing.T) map[string]pkg {
	t.Helper()
	cmd := exec.Command("go", "list", "-json=ImportPath,Name,Dir,Standard,GoFiles,Imports,Deps", module+"...")
	cmd.Dir = root(t)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("go list: %v\n%s", err, stderr.String())
	}
	all := map[string]pkg{}
	for dec := json.NewDecoder(bytes.NewReader(out)); ; {
		var p pkg
		if err := dec.Decode(&p); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			t.Fatal(err)
		}
		all[strings.TrimPrefix(p.ImportPath, module)] = p
	}
	return all
}

func root(t *testing.T) string {
	t.Helper()
	dir, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

// rule says what the packages under a path may import of ours. Patterns are path prefixes at a slash; the first match counts.
type rule struct {
	path string
	ours []string
}

// rules are the layering that CONTRIBUTING.md describes.
var rules = []rule{
	{"proto/internal/lazyproto", nil},
	{"proto/internal/copygen", []string{"proto/muster"}}, // It must run while its output in fsm/state does not compile.
	{"proto/internal/openapigen", nil},
	{"proto/notation", nil},
	{"proto/textfmt", nil},
	{"proto/steptree", nil},
	{"proto/lazyregexp", nil},
	{"proto/wiring", nil},
	{"proto/cpushare", []string{"proto/notation"}},
	{"proto/constraint", nil},
	{"proto/fabric", []string{"proto/notation"}},
	{"proto/indexes", nil},
	{"proto/imageref", nil},
	{"proto/tracecontext", nil},
	{"proto/dependency", []string{"proto/muster/api"}},
	{"proto/inventory", []string{"proto/muster/api", "proto/notation"}},
	{"proto/roles", []string{"proto/muster/api"}},
	{"proto/jobroles", []string{"proto/muster/api"}},
	{"proto/containerspec", []string{"proto/muster/api", "proto/imageref"}},
	{"proto/jobmail", []string{"proto/muster/api"}},
	{"proto/adoption", []string{"proto/muster/api", "proto/outage"}},
	{"proto/outage", []string{"proto/muster/api"}},
	{"proto/nodestatus", []string{"proto/muster", "proto/notation", "proto/outage"}},
	{"proto/jobmemory", []string{"proto/muster/api"}},
	{"proto/suspension", []string{"proto/muster/api"}},
	{"proto/frameworks", []string{"proto/muster/api"}},
	{"proto/policy", []string{"proto/muster/api", "proto/jobroles"}},
	{"proto/publication", []string{"proto/muster/api"}},
	{"proto/dropped", []string{"proto/muster/api"}},
	{"proto/losses", []string{"proto/muster/api"}},
	{"proto/reserved", []string{"proto/muster/api"}},
	{"proto/resumecheck", []string{"proto/muster/api", "proto/muster/log"}},
	{"proto/filepattern", []string{"proto/muster/api", "proto/notation"}},
	{"proto/stepbinding", nil},
	{"proto/orderlists", []string{"proto/muster"}},
	{"proto/muster/api", []string{"proto/muster/api", "proto/internal/lazyproto"}},
	{"proto/muster", []string{"proto/muster"}},
	{"fsm/replica", []string{"proto", "fsm", "ops/host"}},
	{"fsm/history", []string{"proto/muster/api"}},
	{"fsm/internal/txn", []string{"proto", "fsm/state", "fsm/reserve"}},
	{"fsm/access", []string{"proto", "fsm/level", "fsm/state", "fsm/quota", "fsm/accounts", "fsm/internal/txn", "fsm/records"}},
	{"fsm", []string{"proto", "fsm", "checkpoint"}},
	{"sched/control", []string{"proto", "fsm", "sched", "checkpoint", "ops/host"}},
	{"sched/simulate", []string{"proto", "fsm", "sched", "checkpoint", "ops/pool/lifecycle"}},
	{"sched", []string{"sched", "proto/wiring", "proto/cpushare", "proto/constraint", "proto/fabric", "proto/notation", "proto/textfmt"}},
	{"checkpoint/store", []string{"proto/muster/api", "proto/frameworks", "proto/indexes", "proto/notation", "proto/suspension", "checkpoint", "ops/host"}},
	{"checkpoint", []string{"proto/muster/api", "proto/indexes", "proto/jobroles", "proto/notation", "proto/policy", "proto/suspension", "checkpoint"}},
	{"rpc/server/internal/core", []string{"proto", "fsm", "rpc", "ops/telemetry/jobtrace", "ops/host/wake"}},
	{"rpc/server/internal/desired", []string{"proto", "fsm", "checkpoint"}},
	{"rpc/server", []string{"proto", "rpc", "fsm", "checkpoint", "ops/archive", "ops/host", "ops/pki", "ops/telemetry", "ops/version"}},
	{"rpc/internal/joblog", []string{"proto", "rpc", "fsm"}},
	{"rpc/internal/admission", []string{"ops/host/wake"}},
	{"rpc/internal/budget", nil},
	{"rpc/internal/explanations", []string{"proto/muster/api"}},
	{"rpc/internal/privacy", []string{"proto", "fsm"}},
	{"rpc/internal/nodeindex", []string{"proto", "fsm", "rpc/internal/privacy"}},
	{"rpc/internal/summary", []string{"proto", "fsm", "rpc/internal/privacy"}},
	{"rpc/internal/jobsearch", []string{"proto", "fsm", "rpc/internal/fairqueue", "ops/archive/store"}},
	{"rpc/internal/auditquery", []string{"proto", "fsm"}},
	{"rpc/internal/jobsteps", []string{"proto", "rpc/jobreport"}},
	{"rpc/internal/jobwait", []string{"proto", "fsm/state"}},
	{"rpc/jobreport", []string{"proto", "checkpoint"}},
	{"rpc/client", []string{"proto", "rpc", "ops/host"}},
	{"rpc/login", []string{"rpc/agentsocket", "rpc/tokentext", "rpc/internal/jwtform", "ops/host"}},
	{"rpc/agentsocket", []string{"proto", "rpc/errdetail", "ops/host/hostlayout"}},
	{"rpc/internal/oidcauth", []string{"proto", "ops/pki/oidcclient"}},
	{"rpc", []string{"proto", "rpc", "ops/host/clustertime"}},
	{"node/run", []string{"proto/muster/supervisor", "proto/muster/api", "proto/notation", "proto/steptree", "ops/host", "node/run", "node/internal/procowner"}},
	{"node/gpu", []string{"proto/muster/node", "proto/muster/api", "proto/notation", "proto/wiring", "ops/host", "node/gpu"}},
	{"node/image/imagespec", []string{"proto/muster/api", "proto/muster/supervisor"}},
	{"node/image", []string{"proto", "node/image", "node/rights", "ops/host"}},
	{"node/container", []string{"proto", "node", "ops/host", "ops/deploy/slurmnames"}},
	{"node/workorder", []string{"proto", "node/environ"}},
	{"node/reconcile", []string{"proto", "node/workorder", "node/environ", "node/notice"}},
	{"node/internal/runner", []string{"proto", "node/workorder", "node/reconcile", "node/environ", "node/notice", "node/run", "node/lease/handover",
		"node/internal/mpi", "node/internal/supervisors", "ops/host"}},
	{"node/watch/faults", []string{"proto", "node/workorder", "node/environ", "node/lease/peers", "node/internal/outcome", "ops/host"}},
	{"node/watch", []string{"proto", "checkpoint", "node/watch", "node/workorder", "node/internal", "node/environ", "node/health", "node/notice", "node/rights", "node/run", "ops/host"}},
	{"node", []string{"proto", "checkpoint", "rpc", "node", "ops/telemetry/jobtrace", "ops/host"}},
	{"ops/console/internal/session", []string{"proto", "rpc", "ops/console", "ops/pki/oidcclient"}},
	{"ops/pki/oidcclient", nil},
	// Pages get their data from the public API alone. fsm/reserve has the pure rule for recurring reservations.
	{"ops/console/internal", []string{"proto", "ops/console/internal", "rpc/errdetail", "rpc/requestid", "checkpoint", "fsm/reserve", "rpc/jobreport"}},
	{"ops/host", []string{"ops/host/filelock", "ops/host/procstat"}},
	{"ops/archive", []string{"proto", "fsm", "checkpoint", "ops/archive", "ops/host"}},
	{"ops", []string{"proto", "rpc", "fsm", "ops"}},
	{"cmd/muster-supervisor", []string{"proto/muster/supervisor", "proto/muster/api", "node/run", "ops/host/sysmon", "ops/version"}},
	{"cmd/muster-pmix", []string{"proto/muster/supervisor", "proto/notation", "node/run/pmix", "ops/version"}},
	{"cmd/muster-container", []string{"node/container", "node/image", "ops/version"}},
	{"cmd/muster-gpu", []string{"proto/muster/node", "ops/host/procstat", "ops/version"}},
	{"cmd/muster-agent", []string{"proto", "node", "rpc", "ops", "cmd/internal", "checkpoint"}},
	{"cmd/muster-controller", []string{"proto", "fsm", "sched", "rpc", "ops", "cmd/internal", "checkpoint"}},
	// It checks its output with the state machine's own rules.
	{"cmd/internal/slurm/slurmimport", []string{"proto", "rpc", "fsm", "node/gpu", "ops/host/fspath", "cmd/internal"}},
	{"cmd/internal/slurm", []string{"proto", "rpc", "ops/deploy/slurmnames", "ops/version", "ops/host", "cmd/internal"}},
	{"cmd/internal/job/launch", []string{"proto", "rpc", "cmd/internal/job/launch", "cmd/internal/job/wholelines", "ops/host/wake"}},
	{"cmd/muster-bench/request", nil},
	{"cmd/muster-bench", []string{"proto", "rpc", "ops", "checkpoint", "fsm", "sched", "node/simulated", "cmd"}},
	{"cmd/internal/daemon/controllermetrics", []string{"proto", "ops", "fsm", "checkpoint"}},
	{"cmd/internal/host/qualify", []string{"proto", "rpc", "ops", "checkpoint", "fsm/recovery", "cmd"}},
	{"cmd/internal/host/disaster", []string{"proto", "rpc", "ops", "fsm"}},
	// These check files with the state machine's own rules, or write a controller's directory, while no cluster runs.
	{"cmd/internal/config/clusterfile", []string{"proto", "rpc", "fsm", "cmd/internal"}},
	{"cmd/internal/host/hostsetup", []string{"proto", "rpc", "ops", "fsm", "cmd/internal"}},
	// What the commands of muster share imports no command.
	{"cmd/muster/internal/cli", []string{"proto", "rpc", "cmd/internal/slurm/value", "cmd/internal/job/noanswer", "cmd/internal/spool"}},
	{"cmd/muster/internal/describe", []string{"proto", "rpc/jobreport", "cmd/internal/slurm"}},
	{"cmd/muster/internal/jobselect", []string{"proto", "rpc", "ops/host/nss", "cmd/internal", "cmd/muster/internal/cli", "cmd/muster/internal/describe"}},
	{"cmd/muster/internal/policies", []string{"proto", "rpc", "checkpoint", "node/watch/progress", "cmd/internal", "cmd/muster/internal"}},
	{"cmd/muster/internal/containers/inventory", []string{"proto", "node/run/container/named", "cmd/internal"}},
	{"cmd/muster", []string{"proto", "rpc", "ops", "checkpoint", "fsm", "sched/simulate", "cmd/internal", "cmd/muster/internal", "cmd/muster-bench/request"}},
	{"cmd", []string{"proto", "rpc", "ops", "checkpoint", "sched/simulate", "node/image/squashfs", "cmd"}},
	{"examples/submit", []string{"proto/muster/api", "rpc/client"}},
	{"examples", []string{"examples"}},
	{"e2e", []string{""}},
}

func within(path string, prefixes []string) bool {
	return slices.ContainsFunc(prefixes, func(p string) bool {
		return p == "" || path == p || strings.HasPrefix(path, p+"/")
	})
}

func TestPackagesImportOnlyWhatTheRulesAllow(t *testing.T) {
	for path, p := range packages(t) {
		i := slices.IndexFunc(rules, func(r rule) bool { return within(path, []string{r.path}) })
		if i < 0 {
			t.Errorf("%s has no import rule; add one", path)
			continue
		}
		for _, imp := range p.Imports {
			// Every package may import lazyregexp, as it may regexp.
			if our, ok := strings.CutPrefix(imp, module); ok && our != "proto/lazyregexp" && !within(our, rules[i].ours) {
				t.Errorf("%s imports %s; %s may import only %v", path, our, rules[i].path, rules[i].ours)
			}
		}
	}
}

// outside lists libraries that only certain packages may import.
var outside = []struct {
	library string
	allowed []string
}{
	{"github.com/hashicorp/raft", []string{"fsm/replica"}},
	{"github.com/hashicorp/raft-boltdb", []string{"fsm/replica"}},
	{"modernc.org/sqlite", []string{"ops/archive/store"}},
	{"go.etcd.io/bbolt", []string{"fsm/replica", "fsm/history"}},
	{"connectrpc.com/connect", []string{"rpc", "node/serve", "node/lease/extension", "ops/console", "proto/muster", "e2e", "cmd"}},
	{"maragu.dev/gomponents", []string{"ops/console"}},
	{"github.com/chromedp", []string{"e2e", "cmd/muster-bench/chromium"}},
	{"github.com/hanwen/go-fuse", []string{"e2e"}},
	{"github.com/NVIDIA/go-nvml", []string{"node/gpu", "cmd/muster-gpu"}},
	{"github.com/coreos/go-oidc", []string{"rpc/internal/oidcauth", "ops/console/internal/session", "e2e"}},
	{"github.com/google/go-containerregistry", []string{"node/image", "ops/deploy/image", "e2e"}},
	{"tags.cncf.io/container-device-interface", []string{"node/container"}},
	{"github.com/cenkalti/backoff", []string{"ops/host/wake"}},
	{"github.com/google/renameio", []string{"ops/host/atomicfile"}},
	{module + "fsm/judge", []string{"sched/control"}}, // In Apply, each change of a rule would need a feature level.
	{"github.com/spf13/cobra", []string{"cmd/muster", "cmd/internal", "cmd/muster-controller"}},
}

func TestLibrariesStayInTheirPackages(t *testing.T) {
	for path, p := range packages(t) {
		for _, o := range outside {
			for _, imp := range p.Imports {
				if within(imp, []string{o.library}) && !within(path, o.allowed) {
					t.Errorf("%s imports %s; only %v may", path, imp, o.allowed)
				}
			}
		}
	}
}

func TestPurePackagesHaveNoClockNoRandomnessNoIO(t *testing.T) {
	forbidden := []string{"os", "net", "net/http", "log", "log/slog", "context", "math/rand", "math/rand/v2", "crypto/rand", "sync", "io/fs", "syscall"}
	pure := []string{"fsm", "sched", "checkpoint"}
	except := []string{"fsm/replica", "fsm/history", "sched/control", "sched/simulate", "checkpoint/store"}
	clock := regexp.MustCompile(`\btime\.(Now|Since|Until|After|Sleep|NewTimer|NewTicker|Tick|AfterFunc)\(`)
	goroutine := regexp.MustCompile(`(?m)^\s*go (func|\w)`)
	float := regexp.MustCompile(`\b(float32|float64)\b`)
	for path, p := range packages(t) {
		if !within(path, pure) || within(path, except) {
			continue
		}
		for _, imp := range p.Imports {
			// A lock is no clock: views and checkpoint's memo are read by many goroutines. Layouts of checkpoints are judged through io/fs's
			// interfaces; who gives them the files does the I/O.
			isAllowedLock := imp == "sync" && (within(path, []string{"fsm"}) || path == "checkpoint")
			if slices.Contains(forbidden, imp) && !isAllowedLock && !(imp == "io/fs" && path == "checkpoint/layout") {
				t.Errorf("%s imports %s; pure packages must not", path, imp)
			}
		}
		for _, file := range p.GoFiles {
			text, err := os.ReadFile(filepath.Join(p.Dir, file))
			if err != nil {
				t.Fatal(err)
			}
			for what, re := range map[string]*regexp.Regexp{"a clock": clock, "a goroutine": goroutine} {
				if m := re.Find(text); m != nil {
					t.Errorf("%s/%s uses %s (%s)", path, file, what, m)
				}
			}
			if path == "checkpoint" && file != "memo.go" && strings.Contains(string(text), `"sync"`) {
				t.Errorf("%s/%s imports sync; only the memo of pure results may", path, file)
			}
			if m := float.Find(text); m != nil && within(path, []string{"fsm"}) {
				t.Errorf("%s/%s uses floating point (%s)", path, file, m)
			}
		}
	}
}

func TestAgentAndControllerAreApart(t *testing.T) {
	for path, p := range packages(t) {
		for _, dep := range p.Deps {
			our, ok := strings.CutPrefix(dep, module)
			switch {
			case !ok:
			case within(path, []string{"node", "cmd/muster-agent", "cmd/muster-supervisor"}) && within(our, []string{"fsm", "sched"}):
				t.Errorf("%s depends on %s: the agent never imports the state machine or the planner", path, our)
			case within(path, []string{"cmd/muster-controller", "rpc/server", "sched", "fsm"}) && within(our, []string{"node"}):
				t.Errorf("%s depends on %s: the controller never imports the agent", path, our)
			case within(path, []string{"cmd/muster-controller", "cmd/muster-agent"}) && within(our, []string{"cmd/internal/tools"}):
				t.Errorf("%s depends on %s: a daemon links no development tool", path, our)
			}
		}
	}
}

func TestSmallProgramsStaySmall(t *testing.T) {
	heavy := map[string][]string{
		"cmd/muster":            {"modernc.org/sqlite"},
		"cmd/muster-supervisor": {"net/http", "connectrpc.com/connect/v2", "github.com/spf13/cobra", "go.opentelemetry.io/otel"},
		"cmd/muster-srun":       {"github.com/spf13/cobra", "go.opentelemetry.io/otel"},
		"cmd/muster-slurm": {"net/http", "crypto/tls", "crypto/rand", "google.golang.org/protobuf/encoding/protojson",
			"github.com/muster-hpc/muster/proto/muster/node", "github.com/spf13/cobra", "go.opentelemetry.io/otel"},
	}
	all := packages(t)
	for path, libraries := range heavy {
		for _, dep := range all[path].Deps {
			if within(dep, libraries) {
				t.Errorf("%s depends on %s, which makes it slow to start", path, dep)
			}
		}
	}
}

func TestMusterLinksLittleOfTheAgent(t *testing.T) {
	const limit = 10 // enough for the formats that commands share with the agent
	linked := slices.DeleteFunc(packages(t)["cmd/muster"].Deps, func(dep string) bool { return !within(dep, []string{module + "node"}) })
	if len(linked) > limit {
		t.Errorf("muster links %d packages of node, more than %d; run that code in another program, as muster bench does: %v", len(linked), limit, linked)
	}
}

func TestEveryPackageSaysWhatItIsFor(t *testing.T) {
	for path, p := range packages(t) {
		if within(path, []string{"proto/muster"}) || len(p.GoFiles) == 0 {
			continue
		}
		found := false
		for _, file := range p.GoFiles {
			text, err := os.ReadFile(filepath.Join(p.Dir, file))
			if err != nil {
				t.Fatal(err)
			}
			if regexp.MustCompile(`(?m)^//.*\npackage \w+`).Match(text) {
				found = true
			}
		}
		if !found {
			t.Errorf("%s has no package documentation", path)
		}
		for _, bad := range []string{"util", "utils", "common", "helper", "helpers", "misc"} {
			if filepath.Base(path) == bad {
				t.Errorf("%s: a package is named after what it is about", path)
			}
		}
	}
}

func TestTopLevelHasOnlyTheAgreedEntries(t *testing.T) {
	allowed := strings.Fields("cmd fsm rpc proto node sched checkpoint ops e2e buf.yaml buf.gen.yaml go.mod go.sum tools.mod tools.sum " +
		"Makefile docs examples README.md CHANGELOG.md CONTRIBUTING.md LICENSE bin")
	entries, err := os.ReadDir(root(t))
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range entries {
		if !strings.HasPrefix(e.Name(), ".") && !slices.Contains(allowed, e.Name()) {
			t.Errorf("%s does not belong at the top level; see CONTRIBUTING.md", e.Name())
		}
	}
}
