package webhook

import (
	"context"
	"encoding/pem"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	standardwebhooks "github.com/standard-webhooks/standard-webhooks/libraries/go"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/muster-hpc/muster/fsm/replica/replicatest"
	"github.com/muster-hpc/muster/ops/host/wake/waketest"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

const testSecret = "whsec_MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTIzNDU2Nzg5MDE="

// testCluster is a real state machine without Raft.
type testCluster struct {
	*replicatest.Log
	t *testing.T
	// hasLostQuorum makes acknowledgements fail.
	hasLostQuorum    atomic.Bool
	acknowledgements atomic.Int32
}

func newTestCluster(t *testing.T) *testCluster {
	c := &testCluster{t: t, Log: replicatest.NewLog()}
	configuration := &apiv1.Configuration{ClusterName: "test", Partitions: []*apiv1.Partition{{Name: "main", Nodes: "ALL", IsDefault: true}}}
	c.mustApply(&logv1.Command{Op: &logv1.Command_Bootstrap{Bootstrap: &logv1.Bootstrap{Configuration: configuration, Incarnation: 1, ClusterId: "c"}}})
	return c
}

func (c *testCluster) mustApply(command *logv1.Command) {
	c.t.Helper()
	if _, err := c.Apply(command); err != nil {
		c.t.Fatal(err)
	}
}

func (c *testCluster) Acknowledge(_ context.Context, report *logv1.AcknowledgeWebhook) error {
	c.acknowledgements.Add(1)
	if c.hasLostQuorum.Load() {
		return errors.New("no quorum")
	}
	_, err := c.Apply(&logv1.Command{Op: &logv1.Command_AcknowledgeWebhook{AcknowledgeWebhook: report}})
	return err
}

var admin = &apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_USER, Name: "root"}

// setWebhook adds or replaces a webhook.
func (c *testCluster) setWebhook(name, url string, maxBacklog uint32) {
	add := &apiv1.AddWebhookRequest{Webhook: &apiv1.Webhook{Name: name, Url: url, Secret: testSecret, MaxBacklog: maxBacklog}, Replace: true}
	c.mustApply(&logv1.Command{Principal: admin, Op: &logv1.Command_ChangeWebhook{
		ChangeWebhook: &logv1.ChangeWebhook{Change: &logv1.ChangeWebhook_Add{Add: add}},
	}})
}

func (c *testCluster) submit(jobs int) {
	spec := &apiv1.JobSpec{Name: "job", Kind: apiv1.JobKind_JOB_KIND_RUN, WorkDir: "/", Args: []string{"true"}}
	for range jobs {
		c.mustApply(&logv1.Command{Principal: admin, Op: &logv1.Command_SubmitJobs{SubmitJobs: &logv1.SubmitJobs{Specs: []*apiv1.JobSpec{spec}}}})
	}
}

// lead delivers until the returned function is called or the test ends.
func (c *testCluster) lead() (stepDown func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var group sync.WaitGroup
	group.Go(func() { Deliver(ctx, c, slog.New(slog.DiscardHandler)) })
	stepDown = func() {
		cancel()
		group.Wait()
	}
	c.t.Cleanup(stepDown)
	return stepDown
}

func (c *testCluster) status(name string) *apiv1.WebhookStatus { return c.View().Webhook(name).Status }

func (c *testCluster) awaitDelivered(name string, count uint64) {
	c.t.Helper()
	waketest.Eventually(c.t, "the deliveries to "+name, func() bool { return c.status(name).Delivered == count })
}

// receiver checks signatures with the library of the Standard Webhooks project, and records what it accepts.
type receiver struct {
	*httptest.Server
	isBroken atomic.Bool

	mu        sync.Mutex
	ids       []string
	sequences []uint64
}

func newReceiver(t *testing.T) *receiver {
	verifier, err := standardwebhooks.NewWebhook(testSecret)
	if err != nil {
		t.Fatal(err)
	}
	r := &receiver{}
	r.Server = serve(t, func(w http.ResponseWriter, request *http.Request) {
		body, err := io.ReadAll(request.Body)
		if err != nil {
			return
		}
		event := &apiv1.WebhookEvent{}
		if err := errors.Join(verifier.Verify(body, request.Header), protojson.Unmarshal(body, event)); err != nil {
			t.Errorf("%s: %v", body, err)
		}
		if r.isBroken.Load() {
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		r.mu.Lock()
		defer r.mu.Unlock()
		r.ids = append(r.ids, request.Header.Get(standardwebhooks.HeaderWebhookID))
		r.sequences = append(r.sequences, event.Data.GetSequence())
	})
	return r
}

func (r *receiver) accepted() (ids []string, sequences []uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.ids), slices.Clone(r.sequences)
}

func serve(t *testing.T, handler http.HandlerFunc) *httptest.Server {
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	return server
}

// neverAnswer holds a request until its sender gives up.
func neverAnswer(_ http.ResponseWriter, request *http.Request) {
	_, _ = io.Copy(io.Discard, request.Body)
	<-request.Context().Done()
}

func countTo(last uint64) []uint64 {
	var numbers []uint64
	for n := uint64(1); n <= last; n++ {
		numbers = append(numbers, n)
	}
	return numbers
}

func TestEventsArriveSignedAndInOrderBesideAStuckWebhook(t *testing.T) {
	c, r := newTestCluster(t), newReceiver(t)
	c.setWebhook("a-stuck", serve(t, neverAnswer).URL, 0)
	c.setWebhook("healthy", r.URL, 0)
	c.submit(600)
	c.lead()
	c.awaitDelivered("healthy", 600)
	if _, sequences := r.accepted(); !slices.Equal(sequences, countTo(600)) {
		t.Errorf("the receiver got %v", sequences)
	}
	if n := c.acknowledgements.Load(); n > 60 {
		t.Errorf("600 events took %d log entries", n)
	}
}

func TestTheNextLeaderRepeatsUnacknowledgedEventsWithTheirIDs(t *testing.T) {
	c, r := newTestCluster(t), newReceiver(t)
	c.setWebhook("hook", r.URL, 12) // batches of 3
	c.submit(5)
	c.hasLostQuorum.Store(true)
	stepDown := c.lead()
	waketest.Eventually(t, "a retried acknowledgement", func() bool { return c.acknowledgements.Load() >= 2 })
	stepDown()
	first, _ := r.accepted()
	if len(first) == 0 || len(first) > 3 {
		t.Fatalf("a leader without a quorum sent %d events, want at most one batch", len(first))
	}

	c.hasLostQuorum.Store(false)
	c.lead()
	c.awaitDelivered("hook", 5)
	ids, sequences := r.accepted()
	if !slices.Equal(sequences[len(first):], countTo(5)) || !slices.Equal(ids[len(first):][:len(first)], first) {
		t.Errorf("the receiver got %v with the ids %v", sequences, ids)
	}
	if distinct := slices.Compact(slices.Sorted(slices.Values(ids))); len(distinct) != 5 {
		t.Errorf("5 events have the ids %v", distinct)
	}
}

func TestAFailingReceiverRaisesAlarmsAndCatchesUp(t *testing.T) {
	c, r := newTestCluster(t), newReceiver(t)
	r.isBroken.Store(true)
	c.setWebhook("hook", r.URL, 10)
	c.lead()
	c.submit(12)
	waketest.Eventually(t, "the failure", func() bool { return strings.Contains(c.status("hook").FailureMessage, "503") })
	if alarms := Alarms(c.View(), time.Now().Add(2*failureAlarmAfter)); len(alarms) != 2 || !strings.Contains(alarms[0], "2 events") {
		t.Errorf("alarms: %q", alarms)
	}

	r.isBroken.Store(false)
	c.awaitDelivered("hook", 11) // with the report of the overflow
	if _, sequences := r.accepted(); !slices.Equal(sequences, countTo(11)) {
		t.Errorf("the receiver got %v", sequences)
	}
	if alarms := Alarms(c.View(), time.Now().Add(dropAlarmFor)); len(alarms) != 0 {
		t.Errorf("alarms an hour later: %q", alarms)
	}
}

func TestAReplacedWebhookGetsTheBacklogAtItsNewURL(t *testing.T) {
	c, r := newTestCluster(t), newReceiver(t)
	var isInFlight atomic.Bool
	c.setWebhook("hook", serve(t, func(w http.ResponseWriter, request *http.Request) {
		isInFlight.Store(true)
		neverAnswer(w, request)
	}).URL, 0)
	c.submit(3)
	c.lead()
	waketest.Eventually(t, "a delivery to the old URL", isInFlight.Load)
	c.setWebhook("hook", r.URL, 0)
	c.awaitDelivered("hook", 3)
	if _, sequences := r.accepted(); !slices.Equal(sequences, countTo(3)) {
		t.Errorf("the receiver got %v", sequences)
	}
}

// Two clusters with the same id and the same log stand for two restores of one backup.
func TestEventsWithTheSameRevisionAndSequenceHaveDifferentIDs(t *testing.T) {
	var ids []string
	for range 2 {
		c := newTestCluster(t)
		c.setWebhook("hook", "http://localhost/", 0)
		c.submit(1)
		ids = append(ids, eventID("hook", c.View().WebhookEvent("hook", 1)))
	}
	if ids[0] == ids[1] {
		t.Errorf("both events have the id %s", ids[0])
	}
}

func post(t *testing.T, url, caPEM string) error {
	t.Helper()
	endpoint, err := NewEndpoint(&apiv1.Webhook{Url: url, Secret: testSecret, CaPem: caPEM})
	if err != nil {
		t.Fatal(err)
	}
	defer endpoint.Close()
	return endpoint.Post(t.Context(), Message{ID: "evt_1", Body: []byte("{}")})
}

func TestRedirectsAreFailuresAndAreNotFollowed(t *testing.T) {
	target := serve(t, func(http.ResponseWriter, *http.Request) { t.Error("a redirect was followed") })
	for _, code := range []int{http.StatusFound, http.StatusTemporaryRedirect, http.StatusPermanentRedirect} {
		err := post(t, serve(t, http.RedirectHandler(target.URL, code).ServeHTTP).URL, "")
		if err == nil || !strings.Contains(err.Error(), "redirects are not followed") {
			t.Errorf("status %d: %v", code, err)
		}
	}
}

func TestAnEndlessResponseIsCutOff(t *testing.T) {
	var sent atomic.Int64
	endless := serve(t, func(w http.ResponseWriter, _ *http.Request) {
		for {
			n, err := w.Write(make([]byte, 32<<10))
			if err != nil || sent.Add(int64(n)) > 1<<30 {
				return
			}
		}
	})
	if err := post(t, endless.URL, ""); err != nil || sent.Load() > 100<<20 {
		t.Errorf("after %d bytes of response: %v", sent.Load(), err)
	}
	hugeHeader := serve(t, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Filler", strings.Repeat("x", 2*maxResponseBytes))
	})
	if err := post(t, hugeHeader.URL, ""); err == nil {
		t.Error("a huge header is accepted")
	}
}

func TestAPrivateCAIsTrustedOnlyIfGivenAndErrorsOmitTheURL(t *testing.T) {
	server := httptest.NewTLSServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer server.Close()
	err := post(t, server.URL+"/hook?token=hunter2", "")
	if err == nil || !strings.Contains(err.Error(), "certificate") || strings.Contains(err.Error(), "hunter2") {
		t.Errorf("without the CA: %v", err)
	}
	if err := post(t, server.URL, string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}))); err != nil {
		t.Errorf("with the CA: %v", err)
	}
}

func TestUnusableSettingsAreRefused(t *testing.T) {
	for _, c := range []struct{ url, ca, want string }{
		{"https://", "", "malformed"},
		{"https://localhost:port/", "", "malformed"},
		{"https://ann:hunter2@localhost/", "", "password"},
		{"http://localhost/", "CA", "https"},
		{"https://localhost/", "CA", "no PEM certificate"},
		{"https://localhost/", "-----BEGIN EC PRIVATE KEY-----", "private key"},
	} {
		if _, err := NewEndpoint(&apiv1.Webhook{Url: c.url, Secret: testSecret, CaPem: c.ca}); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s with CA %q: got %v, want %q", c.url, c.ca, err, c.want)
		}
	}
}

func TestRetryAfterLengthensThePauseWithinItsBound(t *testing.T) {
	for header, want := range map[string]time.Duration{
		"": time.Second, "soon": time.Second, "0": time.Second, "30": 30 * time.Second,
		"86400": maxRetryAfter, "Fri, 01 Jan 2100 00:00:00 GMT": maxRetryAfter,
	} {
		err := post(t, serve(t, func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Retry-After", header)
			w.WriteHeader(http.StatusTooManyRequests)
		}).URL, "")
		if got := retryDelay(time.Second, err); got != want {
			t.Errorf("Retry-After %q: %s, want %s", header, got, want)
		}
	}
}
