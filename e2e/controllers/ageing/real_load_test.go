package ageing

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	"github.com/muster-hpc/muster/e2e/harness/registry"
	"github.com/muster-hpc/muster/node/image/imagespec"
	"github.com/muster-hpc/muster/node/run/container/oci"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// imageSpacing keeps the registry, which deletes nothing, at about 400 MB in half an hour.
const imageSpacing = 10 * time.Second

// patience bounds every wait.
var patience = cluster.Slack(time.Minute)

// site is the cluster as one client sees it.
type site struct {
	*cluster.Cluster
	t *testing.T
	// endlessJob prints for the whole test, so that what a follower leaves behind is not freed by the end of a job.
	endlessJob string
}

// loads are the clients, which run side by side. Each function sets one up and returns a round of its work.
var loads = map[string]func(site) (round func()){
	"short jobs":        site.shortJobs,
	"steps with output": site.stepsWithOutput,
	"log followers":     site.logFollowers,
	"API readers":       site.apiReaders,
	"console readers":   site.consoleReaders,
	"container images":  site.containerImages,
}

func startEndlessJob(c *cluster.Cluster) string {
	id := c.Must(c.Dir, "sbatch", "--parsable", "--mem=1G", "--wrap", "while date; do sleep 1; done")
	c.WaitState(patience, id, "RUNNING")
	return id
}

// shortJobs names the nodes, so that both spools fill up.
func (s site) shortJobs() func() {
	return func() {
		for _, node := range []string{"n1", "n2"} {
			s.Must(s.Dir, "sbatch", "--wait", "--array=1-16", "--nodelist="+node, "--mem=1G", "--output=/dev/null", "--wrap", "true")
		}
	}
}

func (s site) stepsWithOutput() func() {
	const lines = 5000
	return func() {
		output := s.Must(s.Dir, "srun", "--nodes=2", "--mem=1G", "seq", fmt.Sprint(lines))
		if got := strings.Count(output, "\n") + 1; got != 2*lines {
			s.t.Fatalf("two tasks printed %d lines, want %d", got, 2*lines)
		}
	}
}

// logFollowers kills `muster logs --follow` once it has printed a line.
func (s site) logFollowers() func() {
	return func() {
		ctx, kill := context.WithTimeout(s.t.Context(), patience)
		defer kill()
		follower := exec.CommandContext(ctx, filepath.Join(cluster.Bin(s.t), "muster"), "logs", "--follow", s.endlessJob)
		var stderr strings.Builder
		follower.Env, follower.Stderr = s.Env, &stderr
		output, err := follower.StdoutPipe()
		check(s.t, err)
		check(s.t, follower.Start())
		_, err = bufio.NewReader(output).ReadString('\n')
		kill()
		_ = follower.Wait() // It reports the kill.
		if err != nil {
			s.t.Fatalf("muster logs --follow printed no line: %v\n%s", err, &stderr)
		}
	}
}

// apiReaders lists the state and the history, and abandons a watch.
func (s site) apiReaders() func() {
	api := s.Client()
	return func() {
		s.Must(s.Dir, "squeue")
		s.Must(s.Dir, "sinfo")
		s.Must(s.Dir, "sacct", "--starttime=now-30seconds")
		ctx, abandon := context.WithTimeout(s.t.Context(), patience)
		defer abandon()
		watch, err := api.Jobs().WatchJobs(ctx, &apiv1.WatchJobsRequest{})
		check(s.t, err)
		defer watch.Close()
		_, err = watch.Receive()
		check(s.t, err)
	}
}

// consoleReaders loads pages over a new connection in each round. It logs in when asked to, because a login lasts at most an hour.
func (s site) consoleReaders() func() {
	origin, _, _ := strings.Cut(s.consoleLink(), "/login#")
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(s.Vouch().CaPem)
	jar, err := cookiejar.New(nil)
	check(s.t, err)
	browser := &http.Client{
		Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}, Jar: jar, Timeout: patience,
		// A redirect to the login page must not pass for the page that was asked for.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	return func() {
		defer browser.CloseIdleConnections()
		for _, path := range []string{"/", "/jobs", "/nodes", "/jobs/" + s.endlessJob, "/jobs/" + s.endlessJob + "/log"} {
			_, err := fetch(browser, origin+path)
			if errors.Is(err, errNotLoggedIn) {
				s.logIn(browser, origin)
				_, err = fetch(browser, origin+path)
			}
			check(s.t, err)
		}
	}
}

func (s site) consoleLink() string {
	var link struct{ URL string }
	check(s.t, json.Unmarshal([]byte(s.Must(s.Dir, "muster", "--json", "console")), &link))
	return link.URL
}

func (s site) logIn(browser *http.Client, origin string) {
	login, err := http.NewRequest(http.MethodPost, origin+"/login", strings.NewReader(url.Values{"link": {s.consoleLink()}}.Encode()))
	check(s.t, err)
	login.Header = http.Header{"Origin": {origin}, "Content-Type": {"application/x-www-form-urlencoded"}}
	response, err := browser.Do(login)
	check(s.t, err)
	check(s.t, response.Body.Close())
}

// containerImages runs a new image in each round, so that the caches must evict.
func (s site) containerImages() func() {
	if err := oci.Check(""); err != nil {
		s.t.Skipf("this machine runs no containers: %v", err)
	}
	images, content, credentials := registry.Start(s.t), registry.BusyboxRoot(s.t), s.t.TempDir()
	check(s.t, os.WriteFile(filepath.Join(credentials, ".credentials"), []byte(images.Credentials(registry.Password)), 0o600))
	version := 0
	return func() {
		version++
		tag := fmt.Sprint("v", version)
		check(s.t, os.WriteFile(filepath.Join(content, "version"), []byte(tag), 0o644))
		images.Push(s.t, "ageing:"+tag, content, imagespec.Config{})
		outcome := s.RunWith(cluster.Command{
			Dir: s.Dir, Env: []string{"ENROOT_CONFIG_PATH=" + credentials}, Name: "srun",
			Args: []string{"--nodes=2", "--mem=1G", "--container-image=" + images.Host + "#ageing:" + tag, "/bin/cat", "/version"},
		})
		if outcome.Code != 0 || strings.Count(outcome.Stdout, tag) != 2 {
			s.t.Fatalf("image %s: %+v", tag, outcome)
		}
		time.Sleep(imageSpacing)
	}
}
