package webhooks

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	standardwebhooks "github.com/standard-webhooks/standard-webhooks/libraries/go"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// patience bounds every wait; it is far above what a loaded machine needs.
const patience = time.Minute

// private is in every job's script, arguments and environment.
const private = "not-for-the-receiver"

// receiver keeps each event once by its id, as a real one would.
type receiver struct {
	t      *testing.T
	url    string
	secret string
	// stalled is closed when a delivery is being held.
	stalled chan struct{}

	mu       sync.Mutex
	verifier *standardwebhooks.Webhook
	status   int
	// stallAt is the sequence number whose first delivery gets no answer and is forgotten; 0 for none.
	stallAt uint64
	bodies  map[string]string
	events  []*apiv1.WebhookEvent
}

// addWebhook starts a receiver and adds its webhook for the rest of the test.
func addWebhook(t *testing.T, c *cluster.Cluster, name string, flags ...string) *receiver {
	r := &receiver{t: t, stalled: make(chan struct{}), status: http.StatusNoContent, bodies: map[string]string{}}
	server := httptest.NewServer(r)
	t.Cleanup(server.Close)
	t.Cleanup(server.CloseClientConnections)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.url = server.URL + "/events"
	r.secret = c.Must(c.Dir, "muster", append([]string{"webhook", "add", name, "--url", r.url}, flags...)...)
	t.Cleanup(func() { c.Must(c.Dir, "muster", "webhook", "remove", name) })
	var err error
	if r.verifier, err = standardwebhooks.NewWebhook(r.secret); err != nil {
		t.Fatal(err)
	}
	return r
}

func (r *receiver) ServeHTTP(w http.ResponseWriter, request *http.Request) {
	body, err := io.ReadAll(request.Body)
	if err != nil {
		return
	}
	status, isAnswered := r.receive(request.Header, body)
	if !isAnswered {
		close(r.stalled)
		<-request.Context().Done()
		return
	}
	w.WriteHeader(status)
}

func (r *receiver) receive(header http.Header, body []byte) (status int, isAnswered bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	event := &apiv1.WebhookEvent{}
	if err := errors.Join(r.verifier.Verify(body, header), protojson.Unmarshal(body, event)); err != nil {
		r.t.Errorf("%s: %v", body, err)
	}
	if strings.Contains(string(body), private) {
		r.t.Errorf("an event has a job's script, arguments or environment: %s", body)
	}
	if r.stallAt != 0 && event.Data.GetSequence() == r.stallAt {
		r.stallAt = 0
		return 0, false
	}
	id := header.Get(standardwebhooks.HeaderWebhookID)
	known, isRepeated := r.bodies[id]
	switch {
	case isRepeated && known != string(body):
		r.t.Errorf("event %s was %s and is now %s", id, known, body)
	case !isRepeated && r.status == http.StatusNoContent:
		r.bodies[id] = string(body)
		r.events = append(r.events, event)
	}
	return r.status, true
}

func (r *receiver) answerWith(status int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.status = status
}

func (r *receiver) stallOnceAt(sequence uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.stallAt = sequence
}

func (r *receiver) eventsOf(eventType string) []*apiv1.WebhookEvent {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(r.events), func(e *apiv1.WebhookEvent) bool { return !strings.HasPrefix(e.Type, eventType) })
}

func submit(c *cluster.Cluster, jobs int, flags ...string) (ids []string) {
	script := c.Script("job.sh", "#!/bin/sh\n# "+private+"\n")
	for range jobs {
		args := slices.Concat([]string{"--parsable", "-o", "/dev/null", "--export", "ALL,TOKEN=" + private}, flags, []string{script, private})
		ids = append(ids, c.Must(c.Dir, "sbatch", args...))
	}
	return ids
}

func TestWebhooks(t *testing.T) {
	c := cluster.Up(t, "--nodes", "1")
	t.Run("an admin can test a webhook and never sees its secret again", func(t *testing.T) { testCommands(t, c.For(t)) })
	t.Run("a chat hears of a job that needs a person", func(t *testing.T) { testChat(t, c.For(t)) })
	t.Run("an overflow is reported to the receiver and to operators", func(t *testing.T) { testOverflow(t, c.For(t)) })
	t.Run("no event is lost when the leader is killed during a delivery", func(t *testing.T) { testFailover(t, c.For(t)) })
}

func testCommands(t *testing.T, c *cluster.Cluster) {
	r := addWebhook(t, c, "nodes", "--events", "node.*")
	c.Must(c.Dir, "muster", "webhook", "test", "nodes")
	if n := len(r.eventsOf("webhook.test")); n != 1 {
		t.Errorf("%d test events arrived", n)
	}
	c.Must(c.Dir, "muster", "nodes", "drain", "n1", "--reason", "new fan")
	c.Must(c.Dir, "muster", "nodes", "resume", "n1")
	c.Eventually(patience, "the node's events", func() bool { return len(r.eventsOf("node.resumed")) == 1 })
	if drains := r.eventsOf("node.drained"); len(drains) != 1 || drains[0].Data.Node.Message != "new fan" {
		t.Errorf("drains: %v", drains)
	}

	r.answerWith(http.StatusForbidden)
	for line, want := range map[string]string{
		"test nodes": "403 Forbidden", "test other": "no webhook", "remove other": "no webhook",
		"add nodes --url " + r.url: "--replace", "add other --events job.done --url " + r.url: "job.ended",
		"add other --url http://ann:pw@localhost/": "password",
	} {
		if out := c.Run(c.Dir, "muster", strings.Fields("webhook "+line)...); out.Code != 1 || !strings.Contains(out.Stderr, want) || out.Stdout != "" {
			t.Errorf("muster webhook %s: exit %d, want a failure with %q:\n%s%s", line, out.Code, want, out.Stdout, out.Stderr)
		}
	}

	key := strings.TrimPrefix(r.secret, "whsec_")
	for _, line := range []string{"webhook list", "webhook list --json", "cluster status --json", "audit --json"} {
		if out := c.Must(c.Dir, "muster", strings.Fields(line)...); strings.Contains(out, key) {
			t.Errorf("muster %s shows the secret:\n%s", line, out)
		}
	}
	logs, err := filepath.Glob(filepath.Join(c.Dir, "logs", "*.log"))
	if err != nil || len(logs) == 0 {
		t.Fatalf("no logs in %s: %v", c.Dir, err)
	}
	for _, path := range logs {
		if text, err := os.ReadFile(path); err != nil || strings.Contains(string(text), key) {
			t.Errorf("%s has the secret or cannot be read: %v", path, err)
		}
	}
}

func testOverflow(t *testing.T, c *cluster.Cluster) {
	r := addWebhook(t, c, "small", "--events", "job.submitted", "--max-backlog", "10")
	r.answerWith(http.StatusServiceUnavailable)
	submit(c, 13, "--hold")
	c.Eventually(patience, "the overflow and its cause in the list", func() bool {
		list := strings.Join(strings.Fields(c.Must(c.Dir, "muster", "webhook", "list")), " ")
		return strings.Contains(list, "small overflowing 10/10 0 3") && strings.Contains(list, "503 Service Unavailable")
	})
	if out := c.Run(c.Dir, "muster", "cluster", "status"); !strings.Contains(out.Stdout, "webhook small overflowed, and 3 events") {
		t.Errorf("no alarm:\n%s%s", out.Stdout, out.Stderr)
	}
	r.answerWith(http.StatusNoContent)
	c.Eventually(patience, "the overflow event", func() bool { return len(r.eventsOf("webhook.overflow")) == 1 })
	if report := r.eventsOf("webhook.overflow")[0].Data; report.Dropped != 3 || len(r.eventsOf("job.")) != 10 {
		t.Errorf("%d events arrived, and then %v", len(r.eventsOf("job.")), report)
	}
}

func testFailover(t *testing.T, c *cluster.Cluster) {
	r := addWebhook(t, c, "jobs", "--events", "job.*")
	r.stallOnceAt(12)
	ids := submit(c, 12)
	select {
	case <-r.stalled:
	case <-time.After(patience):
		t.Fatal("event 12 was never posted")
	}
	c.Dev("kill", "leader")
	ids = append(ids, submit(c, 4)...)
	c.Eventually(patience, "the end of every job", func() bool { return len(r.eventsOf("job.ended")) == len(ids) })

	byJob := map[string][]string{}
	for i, event := range r.eventsOf("") {
		if event.Data.Sequence != uint64(i+1) {
			t.Fatalf("event %d arrived in place %d", event.Data.Sequence, i+1)
		}
		id := fmt.Sprint(event.Data.Job.GetId())
		byJob[id] = append(byJob[id], event.Type)
	}
	want := []string{"job.submitted", "job.placed", "job.started", "job.completing", "job.ended"}
	for _, id := range ids {
		if !slices.Equal(byJob[id], want) {
			t.Errorf("job %s has the events %v", id, byJob[id])
		}
	}
}
