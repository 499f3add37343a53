package monitoring

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	"github.com/muster-hpc/muster/ops/host/subprocess"
)

// prometheus is a running Prometheus server.
type prometheus struct{ address string }

// startPrometheus runs the shipped sample configuration, with the cluster's addresses and a short interval.
func startPrometheus(t *testing.T, s *site, token string) *prometheus {
	t.Helper()
	var controllers, agents []string
	for _, process := range s.processes() {
		if process.Role == "controller" {
			controllers = append(controllers, strconv.Quote(process.Address))
		} else {
			agents = append(agents, strconv.Quote(process.Metrics))
		}
	}
	dir := filepath.Join(s.Dir, "prometheus")
	must(t, os.Mkdir(dir, 0o700))
	for name, text := range map[string]string{
		"prometheus.yml": strings.NewReplacer(
			`"c1:7800", "c2:7800", "c3:7800"`, strings.Join(controllers, ", "),
			`"n1:7804", "n2:7804"`, strings.Join(agents, ", "),
			"15s", "1s",
		).Replace(readFile(t, filepath.Join(shipped, "prometheus.yml"))),
		"alerts.yml":    readFile(t, filepath.Join(shipped, "alerts.yml")),
		"muster-ca.pem": string(s.Vouch().CaPem),
		"muster-token":  token + "\n",
	} {
		if regexp.MustCompile(`"[cn]\d+:`).MatchString(text) {
			t.Fatalf("%s still names a host of the sample", name)
		}
		must(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
	}
	log, err := os.Create(filepath.Join(dir, "log"))
	must(t, err)
	defer log.Close()
	p := &prometheus{address: subprocess.MustFreeAddress(t).String()}
	server := exec.Command("prometheus", "--config.file=prometheus.yml", "--storage.tsdb.path=data", "--web.listen-address="+p.address)
	server.Dir, server.Stderr = dir, log
	server.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	must(t, server.Start())
	t.Cleanup(func() {
		_ = server.Process.Kill()
		_ = server.Wait() // reports the kill
	})
	return p
}

// get calls Prometheus's HTTP API.
func get[T any](p *prometheus, path string, parameters url.Values) (data T, err error) {
	response, err := http.Get("http://" + p.address + "/api/v1/" + path + "?" + parameters.Encode())
	if err != nil {
		return data, err
	}
	defer response.Body.Close()
	var answer struct {
		Error string
		Data  T
	}
	if err := json.NewDecoder(response.Body).Decode(&answer); err != nil {
		return data, err
	}
	if answer.Error != "" {
		return data, fmt.Errorf("the server says: %s", answer.Error)
	}
	return answer.Data, nil
}

// query returns the values of an instant query, without those that a graph would not show.
func (p *prometheus) query(expression string) ([]string, error) {
	type vector struct {
		Result []struct{ Value [2]json.RawMessage }
	}
	data, err := get[vector](p, "query", url.Values{"query": {expression}})
	var values []string
	for _, sample := range data.Result {
		if value := strings.Trim(string(sample.Value[1]), `"`); value != "NaN" {
			values = append(values, value)
		}
	}
	return values, err
}

// await waits until a query has a result, and returns its values.
func (p *prometheus) await(t *testing.T, expression string) []string {
	t.Helper()
	values, err := p.queryUntil(time.Now().Add(cluster.Slack(20*time.Second)), expression)
	if len(values) == 0 {
		t.Fatalf("no result for %s: %v", expression, err)
	}
	return values
}

func (p *prometheus) queryUntil(deadline time.Time, expression string) ([]string, error) {
	for ; ; time.Sleep(100 * time.Millisecond) {
		values, err := p.query(expression)
		if len(values) > 0 || time.Now().After(deadline) {
			return values, err
		}
	}
}
