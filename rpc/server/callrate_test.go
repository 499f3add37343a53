package server

import (
	"context"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/level"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/errdetail"
	"github.com/muster-hpc/muster/rpc/server/internal/jobquery"
)

// post calls a procedure as ann with plain HTTP, which retries nothing.
func (g guarded) post(procedure, body string) *http.Response {
	g.t.Helper()
	roots, err := rpc.Roots(g.ca.PEM())
	if err != nil {
		g.t.Fatal(err)
	}
	transport := &http.Transport{DialContext: g.dialer(), TLSClientConfig: rpc.CheckingTLS(roots, rpc.RoleController, "")}
	defer transport.CloseIdleConnections()
	request, err := http.NewRequestWithContext(g.t.Context(), http.MethodPost, "https://"+g.members[0].address+procedure, strings.NewReader(body))
	if err != nil {
		g.t.Fatal(err)
	}
	request.Header.Set("Authorization", "Bearer "+g.token(1000, "ann"))
	request.Header.Set("Content-Type", "application/json")
	response, err := transport.RoundTrip(request)
	if err != nil {
		g.t.Fatal(err)
	}
	response.Body.Close()
	return response
}

func TestAListingCostsByItsSizeAndStarvesNobodyElse(t *testing.T) {
	for name, request := range map[string]string{"small": `{"page":{"size":400}}`, "large": `{}`} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				g := guard(newVirtualClusterAt(t, 1, level.Min))
				g.changeSettings(func(s *apiv1.Settings) { s.UserCallsPerS = proto.Uint32(1) })
				many := &apiv1.SubmitJobsRequest{RequestId: client.NewRequestID()}
				for range 2 * jobquery.SmallListingJobs {
					many.Jobs = append(many.Jobs, batch("job"))
				}
				if _, err := g.root.Jobs().SubmitJobs(t.Context(), many); err != nil {
					t.Fatal(err)
				}
				if first := g.post(apiv1connect.JobServiceListJobsProcedure, request); first.StatusCode != http.StatusOK {
					t.Fatalf("the first listing: %s", first.Status)
				}
				second := g.post(apiv1connect.JobServiceListJobsProcedure, request)
				if second.StatusCode != http.StatusTooManyRequests || second.Header.Get("Retry-After") == "" {
					t.Errorf("the second listing: %s, Retry-After %q", second.Status, second.Header.Get("Retry-After"))
				}
				if other := g.post(apiv1connect.JobServiceGetJobProcedure, `{"jobId":1}`); other.StatusCode != http.StatusOK {
					t.Errorf("another call of the same user: %s", other.Status)
				}

				ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
				defer cancel()
				if _, err := g.ann.Jobs().ListJobs(ctx, &apiv1.ListJobsRequest{}); !errdetail.IsThrottled(err) || ctx.Err() != nil {
					t.Errorf("a client whose deadline comes before the hint got %v", err)
				}
				for _, caller := range []*client.Client{g.bea, g.otto, g.otto} {
					if _, err := caller.Jobs().ListJobs(ctx, &apiv1.ListJobsRequest{}); err != nil {
						t.Errorf("another user, or an operator: %v", err)
					}
				}
			})
		})
	}
}

func TestThrottledCallsAndStreamsSucceedAfterTheirWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const perSecond = 100
		g := guard(newVirtualClusterAt(t, 1, level.Min))
		g.changeSettings(func(s *apiv1.Settings) { s.UserCallsPerS = proto.Uint32(perSecond) })
		rates := &g.members[0].server.rates
		const burstAndHalfASecond = 10*perSecond + perSecond/2

		rates.others.Charge(time.Now(), 1000, perSecond, burstAndHalfASecond)
		submitOne(t, g.ann, "patient")
		if jobs := g.members[0].View().JobCount(); jobs != 1 {
			t.Errorf("one throttled submission made %d jobs", jobs)
		}

		rates.listings.Charge(time.Now(), 1000, perSecond, burstAndHalfASecond)
		stream, err := g.ann.Jobs().WatchJobs(t.Context(), &apiv1.WatchJobsRequest{})
		if err != nil {
			t.Fatal(err)
		}
		defer stream.Close()
		if first, err := stream.Receive(); err != nil || len(first.Jobs) != 1 {
			t.Errorf("a throttled watch: %v, %v", first, err)
		}
	})
}

func TestFullStorageIsRefusedWithRetryAfter(t *testing.T) {
	g := newGuarded(t, level.Min)
	g.changeSettings(func(s *apiv1.Settings) { s.UserMaxStoredMb = proto.Uint32(1) })
	response := g.post(apiv1connect.ClusterServicePutBlobProcedure, `{"sha256":"`+strings.Repeat("a", 64)+`","size":2000000,"data":"AA=="}`)
	if response.StatusCode != http.StatusTooManyRequests || response.Header.Get("Retry-After") != "60" {
		t.Errorf("%s, Retry-After %q", response.Status, response.Header.Get("Retry-After"))
	}
}

func TestALimitWithoutEnforcementGivesAWarning(t *testing.T) {
	g := newGuarded(t, level.Min)
	limited := []*apiv1.Account{{Name: "chem", UserLimits: &apiv1.Limits{Submitted: proto.Uint32(5)}}}
	for _, isEnforced := range []bool{true, false} {
		configured, err := g.configure(g.root, func(c *apiv1.Configuration) { c.Settings.EnforceAccounts = isEnforced })
		if err != nil {
			t.Fatal(err)
		}
		changed, err := g.root.Accounts().ChangeAccounts(t.Context(), &apiv1.ChangeAccountsRequest{RequestId: client.NewRequestID(), Accounts: limited})
		if err != nil {
			t.Fatal(err)
		}
		for _, warnings := range [][]string{configured.Warnings, changed.Warnings} {
			if strings.Contains(strings.Join(warnings, " "), "limits of account chem have no effect") == isEnforced {
				t.Errorf("with enforce_accounts=%v the warnings are %q", isEnforced, warnings)
			}
		}
	}
}
