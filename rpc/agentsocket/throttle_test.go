package agentsocket_test

import (
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"connectrpc.com/connect/v2/connecthttp"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/agentsocket"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

func TestAThrottledCallIsRepeatedThroughTheAgentAfterItsHint(t *testing.T) {
	const hint = 200 * time.Millisecond
	var hintMs atomic.Uint32
	hintMs.Store(uint32(hint.Milliseconds()))
	arrivals := make(chan time.Time, 3)
	client, _ := serve(t, func(w http.ResponseWriter, r *http.Request) {
		arrivals <- time.Now()
		if len(arrivals) == 1 {
			refusal := &apiv1.ErrorDetail{Reason: rpc.ReasonBusy, RetryAfterMs: hintMs.Load()}
			connecthttp.NewErrorWriter().Write(w, r, rpc.FromDetail(refusal))
		}
	})
	if _, outcome, err := client.Forward(t.Context(), submit, nil); outcome != agentsocket.Answered || err != nil || len(arrivals) != 2 {
		t.Fatalf("outcome %d after %d tries: %v", outcome, len(arrivals), err)
	}
	if first, second := <-arrivals, <-arrivals; second.Sub(first) < hint {
		t.Errorf("the call was repeated after %v", second.Sub(first))
	}

	hintMs.Store(25_000)
	t.Setenv(agentsocket.TimeoutVariable, "20s")
	if _, outcome, err := client.Forward(t.Context(), submit, nil); outcome != agentsocket.Answered || !errdetail.IsThrottled(err) {
		t.Errorf("with a timeout below the hint: outcome %d, %v", outcome, err)
	}
}
