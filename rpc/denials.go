package rpc

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"connectrpc.com/connect/v2"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

// Bounds of the log lines about denied calls, which must neither fill the disk nor hide those of another caller.
const (
	denialWindow        = time.Minute
	maxDenialsPerCaller = 10
	maxDenials          = 200
)

// denialLog writes a bounded number of log lines about denied calls. The zero value is ready for use, and safe for concurrent use.
type denialLog struct {
	mu sync.Mutex
	// The lines of the window that began at since.
	since    time.Time
	lines    int
	byCaller map[string]int
	// suppressed counts the denials since the last line.
	suppressed int
}

// noteDenial logs a call if it was denied. A released machine of a pool calls with its revoked certificate until it is gone, which is
// expected and must not use up the lines of other callers.
func (g *Guard) noteDenial(ctx context.Context, procedure string, caller *apiv1.Principal, credential Credential, err error) {
	if err == nil || g.Log == nil {
		return
	}
	if errdetail.Reason(err) == ReasonHostRemoved && g.IsStopping != nil && g.IsStopping(credential.Name) {
		g.Log.DebugContext(ctx, "a released machine still calls", "node", credential.Name, "procedure", procedure)
		return
	}
	g.denials.note(ctx, g.Log, procedure, caller, err)
}

// note logs a call if it was denied. caller is nil if the credential was not accepted.
func (d *denialLog) note(ctx context.Context, log *slog.Logger, procedure string, caller *apiv1.Principal, err error) {
	if code := connect.CodeOf(err); code != connect.CodePermissionDenied && code != connect.CodeUnauthenticated {
		return
	}
	name := Caller(caller)
	suppressed, isLogged := d.admit(time.Now(), name)
	if !isLogged {
		return
	}
	var address string
	if info, ok := connect.CallInfoForServerContext(ctx); ok {
		address = info.PeerAddr
	}
	log.WarnContext(ctx, "call denied", "caller", name, "credential", DescribeCredential(caller), "address", address,
		"procedure", procedure, "reason", errdetail.Reason(err), "suppressed", suppressed)
}

// admit reports whether a denial gets a line, and how many have not since the last line.
func (d *denialLog) admit(now time.Time, caller string) (suppressed int, isLogged bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if now.Sub(d.since) >= denialWindow {
		d.since, d.lines, d.byCaller = now, 0, map[string]int{}
	}
	if d.lines == maxDenials || d.byCaller[caller] == maxDenialsPerCaller {
		d.suppressed++
		return 0, false
	}
	d.lines++
	d.byCaller[caller]++
	suppressed, d.suppressed = d.suppressed, 0
	return suppressed, true
}

// DescribeCredential names what authenticated a principal: "token ID", "oidc SUBJECT", "host NAME", "certificate" or "none".
func DescribeCredential(p *apiv1.Principal) string {
	switch {
	case p.GetTokenId() != "":
		return "token " + p.TokenId
	case p.GetOidcSubject() != "":
		return "oidc " + p.OidcSubject
	case p.GetVouchedBy() != "":
		return "host " + p.VouchedBy
	case p.GetKind() == node || p.GetKind() == member:
		return "certificate"
	}
	return "none"
}
