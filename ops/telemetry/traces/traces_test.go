package traces

import (
	"bytes"
	"log/slog"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"
	"unicode/utf8"

	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	"github.com/muster-hpc/muster/ops/telemetry/jobtrace"
	"github.com/muster-hpc/muster/proto/tracecontext"
)

var (
	noCaller        tracecontext.Context
	sampledCaller   = tracecontext.Parse("00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01")
	unsampledCaller = tracecontext.Parse("00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-00")
)

func countSampled(s sampler, caller tracecontext.Context, calls int) (sampled int) {
	for range calls {
		if _, isSampled := s.Sample(caller); isSampled {
			sampled++
		}
	}
	return sampled
}

func TestByDefaultAFloodIsSampledAtABoundedRateAndLeavesCallersTheirShare(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSampler()
		check := func(caller tracecontext.Context, want int) {
			t.Helper()
			if got := countSampled(s, caller, 9000); got != want {
				t.Errorf("caller %q: %d calls are traced, want %d", caller, got, want)
			}
		}
		check(noCaller, newTraceBurst)
		check(unsampledCaller, 0)
		check(sampledCaller, continuedTraceBurst)
		time.Sleep(time.Second)
		check(noCaller, newTraceRate)
		check(sampledCaller, continuedTraceRate)
	})
}

func TestTheSitesSamplerReplacesTheRateLimit(t *testing.T) {
	for _, test := range []struct {
		sampler string
		caller  tracecontext.Context
		want    int
	}{
		{"always_on", unsampledCaller, 2000},
		{"always_off", sampledCaller, 0},
		{"parentbased_traceidratio", noCaller, 0},
		{"parentbased_traceidratio", sampledCaller, 2000},
	} {
		t.Setenv("OTEL_TRACES_SAMPLER", test.sampler)
		t.Setenv("OTEL_TRACES_SAMPLER_ARG", "0")
		if got := countSampled(newSampler(), test.caller, 2000); got != test.want {
			t.Errorf("%s, caller %q: %d calls are traced, want %d", test.sampler, test.caller, got, test.want)
		}
	}
}

func TestLongAndInvalidTextIsMadeFitForExport(t *testing.T) {
	recorder := tracetest.NewSpanRecorder()
	provider := sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(recorder), sdktrace.WithIDGenerator(givenIDs{}))
	text := "\xff" + strings.Repeat("é", maxTextBytes)
	newTracer(provider).Record(jobtrace.Span{ID: sampledCaller, Failure: text, Attributes: []slog.Attr{slog.String("name", text)}})
	span := recorder.Ended()[0]
	for _, got := range []string{span.Status().Description, span.Attributes()[0].Value.AsString()} {
		if got == "" || len(got) > maxTextBytes || !utf8.ValidString(got) {
			t.Errorf("exported %q", got)
		}
	}
}

func TestWithoutAUsableEndpointThereIsNoTracer(t *testing.T) {
	for endpoint, complains := range map[string]bool{"": false, "collector:4318": true} {
		t.Setenv("OTEL_EXPORTER_OTLP_ENDPOINT", endpoint)
		var log bytes.Buffer
		tracer, stop := Start(t.Context(), "test", "t1", slog.New(slog.NewTextHandler(&log, nil)))
		stop()
		if tracer != nil || (log.Len() > 0) != complains {
			t.Errorf("endpoint %q: tracer %v, log %q", endpoint, tracer, &log)
		}
	}
}

func TestASilentCollectorBlocksNeitherRecordingNorStopping(t *testing.T) {
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	t.Setenv("OTEL_EXPORTER_OTLP_ENDPOINT", "http://"+silent.Addr().String())
	// With these timeouts, anything that waits for the collector hangs until the test times out.
	t.Setenv("OTEL_EXPORTER_OTLP_TIMEOUT", "86400000")
	t.Setenv("OTEL_BSP_EXPORT_TIMEOUT", "86400000")
	for _, protocol := range []string{"http/protobuf", "grpc"} {
		t.Setenv("OTEL_EXPORTER_OTLP_PROTOCOL", protocol)
		var log bytes.Buffer
		tracer, stop := Start(t.Context(), "test", "t1", slog.New(slog.NewTextHandler(&log, nil)))
		for range 3 * sdktrace.DefaultMaxQueueSize {
			tracer.Record(jobtrace.Span{Name: "submit", ID: sampledCaller})
		}
		stop()
		if !strings.Contains(log.String(), "the last spans were not exported") {
			t.Errorf("%s: the loss is not logged: %q", protocol, &log)
		}
	}
}
