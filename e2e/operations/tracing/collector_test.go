package tracing

import (
	"context"
	"encoding/hex"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	collectorpb "go.opentelemetry.io/proto/otlp/collector/trace/v1"
	commonpb "go.opentelemetry.io/proto/otlp/common/v1"
	tracepb "go.opentelemetry.io/proto/otlp/trace/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

const keyHeader = "x-api-key"

// collector is an OTLP receiver. It keeps the first copy of each span.
type collector struct {
	collectorpb.UnimplementedTraceServiceServer
	mu    sync.Mutex
	spans []span
}

// span is a received span, with its ids in hexadecimal.
type span struct {
	*tracepb.Span
	trace, id, parent string
	resource          []*commonpb.KeyValue
	// key is the keyHeader of its export.
	key    string
	copies int
}

// listenHTTP starts a collector, to which the clusters that the test starts export.
func listenHTTP(t *testing.T) *collector {
	c := &collector{}
	mux := http.NewServeMux()
	mux.HandleFunc("POST /v1/traces", func(w http.ResponseWriter, r *http.Request) {
		request := &collectorpb.ExportTraceServiceRequest{}
		body, err := io.ReadAll(r.Body)
		if err != nil || proto.Unmarshal(body, request) != nil {
			http.Error(w, "malformed export", http.StatusBadRequest)
			return
		}
		c.store(request, r.Header.Get(keyHeader))
	})
	server := httptest.NewServer(mux)
	t.Cleanup(server.Close)
	exportTo(t, server.URL)
	return c
}

// listenGRPC is listenHTTP for gRPC. It also returns a function that stops the collector.
func listenGRPC(t *testing.T) (*collector, func()) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	c, server := &collector{}, grpc.NewServer()
	collectorpb.RegisterTraceServiceServer(server, c)
	go server.Serve(listener)
	t.Cleanup(server.Stop)
	exportTo(t, "http://"+listener.Addr().String())
	t.Setenv("OTEL_EXPORTER_OTLP_PROTOCOL", "grpc")
	return c, server.Stop
}

func exportTo(t *testing.T, endpoint string) {
	t.Setenv("OTEL_EXPORTER_OTLP_ENDPOINT", endpoint)
	t.Setenv("OTEL_METRICS_EXPORTER", "none")
	t.Setenv("OTEL_BSP_SCHEDULE_DELAY", "100")
}

func (c *collector) Export(ctx context.Context, request *collectorpb.ExportTraceServiceRequest) (*collectorpb.ExportTraceServiceResponse, error) {
	c.store(request, strings.Join(metadata.ValueFromIncomingContext(ctx, keyHeader), ","))
	return &collectorpb.ExportTraceServiceResponse{}, nil
}

func (c *collector) store(request *collectorpb.ExportTraceServiceRequest, key string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, source := range request.ResourceSpans {
		for _, scope := range source.ScopeSpans {
			for _, s := range scope.Spans {
				c.add(span{Span: s, trace: hex.EncodeToString(s.TraceId), id: hex.EncodeToString(s.SpanId),
					parent: hex.EncodeToString(s.ParentSpanId), resource: source.Resource.Attributes, key: key, copies: 1})
			}
		}
	}
}

func (c *collector) add(s span) {
	if i := slices.IndexFunc(c.spans, func(old span) bool { return old.id == s.id }); i >= 0 {
		c.spans[i].copies++
		return
	}
	c.spans = append(c.spans, s)
}

func (c *collector) find(matches func(span) bool) []span {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(c.spans), func(s span) bool { return !matches(s) })
}

func (c *collector) inTrace(trace string) []span {
	return c.find(func(s span) bool { return s.trace == trace })
}

// await waits for a job's first span of a name.
func (c *collector) await(site *cluster.Cluster, job, name string) span {
	var found []span
	site.Eventually(cluster.Slack(20*time.Second), "job "+job+" has a span "+name, func() bool {
		found = c.find(func(s span) bool { return s.Name == name && s.attribute("muster.job.id") == job })
		return len(found) > 0
	})
	return found[0]
}

// awaitTree waits until a trace is exactly the given tree below the span with the id top.
func (c *collector) awaitTree(t *testing.T, trace, top, want string) {
	t.Helper()
	for deadline := time.Now().Add(cluster.Slack(10 * time.Second)); ; time.Sleep(20 * time.Millisecond) {
		spans := c.inTrace(trace)
		got := "\n" + drawTree(spans, top, "")
		if got == want && strings.Count(got, "\n")-1 == len(spans) {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("the trace has %d spans, with this tree:%s\nwant:%s", len(spans), got, want)
		}
	}
}

// drawTree has one line for each descendant of parent, with siblings in alphabetical order.
func drawTree(spans []span, parent, indent string) string {
	var children []string
	for _, s := range spans {
		if s.parent != parent {
			continue
		}
		words := []string{s.Name, s.attribute("muster.step"), s.attribute("muster.node")}
		if s.Status.GetCode() == tracepb.Status_STATUS_CODE_ERROR {
			words = append(words, "ERROR")
		}
		line := strings.Join(strings.Fields(strings.Join(words, " ")), " ")
		children = append(children, fmt.Sprintf("%s%s\n%s", indent, line, drawTree(spans, s.id, indent+"  ")))
	}
	slices.Sort(children)
	return strings.Join(children, "")
}

func (s span) attribute(key string) string { return valueOf(s.Attributes, key) }

func (s span) instance() string { return valueOf(s.resource, "service.instance.id") }

func (s span) traceparent() string { return "00-" + s.trace + "-" + s.id + "-01" }

func (s span) linksTo(other span) bool {
	return slices.ContainsFunc(s.Links, func(link *tracepb.Span_Link) bool {
		return hex.EncodeToString(link.TraceId) == other.trace && hex.EncodeToString(link.SpanId) == other.id
	})
}

func valueOf(attributes []*commonpb.KeyValue, key string) string {
	for _, a := range attributes {
		if a.Key != key {
			continue
		}
		if number, isNumber := a.Value.Value.(*commonpb.AnyValue_IntValue); isNumber {
			return strconv.FormatInt(number.IntValue, 10)
		}
		return a.Value.GetStringValue()
	}
	return ""
}
