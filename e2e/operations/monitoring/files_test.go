package monitoring

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v4"
)

const (
	shipped       = "../../../ops/deploy/monitoring"
	runbookPage   = "../../../docs/operator/monitoring.md"
	referencePage = "../../../docs/reference/metrics.md"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func readFile(t testing.TB, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	must(t, err)
	return string(text)
}

func requireProgram(t *testing.T, name string) {
	t.Helper()
	if _, err := exec.LookPath(name); err != nil {
		t.Skipf("%s is not installed: run .ci/install-prometheus", name)
	}
}

type alert struct{ Alert, Expr string }

func readAlerts(t *testing.T) []alert {
	t.Helper()
	var file struct{ Groups []struct{ Rules []alert } }
	must(t, yaml.Unmarshal([]byte(readFile(t, filepath.Join(shipped, "alerts.yml"))), &file))
	var alerts []alert
	for _, group := range file.Groups {
		alerts = append(alerts, group.Rules...)
	}
	if len(alerts) == 0 {
		t.Fatal("there are no alerts")
	}
	return alerts
}

type dashboard struct {
	Title      string
	Templating struct {
		List []struct{ Name, Type, Query string }
	}
	Panels []struct {
		Title   string
		Targets []struct{ Expr string }
	}
}

func readDashboards(t *testing.T) []dashboard {
	t.Helper()
	paths, err := filepath.Glob(filepath.Join(shipped, "dashboards", "*.json"))
	if err != nil || len(paths) == 0 {
		t.Fatalf("there are no dashboards: %v", err)
	}
	dashboards := make([]dashboard, len(paths))
	for i, path := range paths {
		must(t, json.Unmarshal([]byte(readFile(t, path)), &dashboards[i]))
	}
	return dashboards
}

// findAll returns the first group of each match, sorted and without repetitions.
func findAll(pattern, text string) []string {
	var found []string
	for _, match := range regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1) {
		found = append(found, match[1])
	}
	slices.Sort(found)
	return slices.Compact(found)
}

func requireSameSet(t *testing.T, what string, got, want []string) {
	t.Helper()
	for _, element := range want {
		if !slices.Contains(got, element) {
			t.Errorf("missing from %s: %s", what, element)
		}
	}
	for _, element := range got {
		if !slices.Contains(want, element) {
			t.Errorf("unexpected in %s: %s", what, element)
		}
	}
}

func TestEveryAlertHasARunbookEntryAndAUnitTest(t *testing.T) {
	var names []string
	for _, rule := range readAlerts(t) {
		names = append(names, rule.Alert)
	}
	requireSameSet(t, "the runbook", findAll("(?m)^\\| `(Muster\\w+)` \\|", readFile(t, runbookPage)), names)
	requireSameSet(t, "alerts_test.yml", findAll(`alertname="(\w+)"`, readFile(t, filepath.Join(shipped, "alerts_test.yml"))), names)
}

func TestTheAlertsPassTheirUnitTests(t *testing.T) {
	requireProgram(t, "promtool")
	output, err := exec.Command("promtool", "test", "rules", filepath.Join(shipped, "alerts_test.yml")).CombinedOutput()
	if err != nil || !strings.Contains(string(output), "SUCCESS") {
		t.Errorf("%v\n%s", err, output)
	}
}
