package renewal

import (
	"context"
	"crypto/tls"
	"log/slog"
	"math/rand/v2"
	"sync"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/muster-hpc/muster/ops/host/clustertime"
	"github.com/muster-hpc/muster/ops/host/wake"
	"github.com/muster-hpc/muster/ops/pki"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

const (
	// reloadInterval is how soon files that a site replaced take effect.
	reloadInterval = 2 * time.Second
	// pollWait bounds a long poll, and so how long a controller that is cut off from the leader can hide a change.
	pollWait = 2 * time.Minute
	// answerTimeout is how long a controller may take beyond the wait.
	answerTimeout = 30 * time.Second
	// firstRetry is the pause after a failure. It doubles up to maxRetry.
	firstRetry = 100 * time.Millisecond
	maxRetry   = time.Minute
	// brokenPollSpread bounds the random pause after a poll that was held for longer than heldAfter and then failed. Its controller
	// has probably stopped, so thousands of daemons are in the same position, and their Syncs must get through first.
	brokenPollSpread = 10 * time.Second
	heldAfter        = time.Second
	// refusedRetry is the pause after an answer that will not change soon, such as that of an older release.
	refusedRetry = time.Minute
)

// Issuer answers a daemon's reports.
type Issuer interface {
	SyncCertificate(context.Context, *apiv1.SyncCertificateRequest) (*apiv1.SyncCertificateResponse, error)
}

// Renewer keeps one tls directory current.
type Renewer struct {
	Identity *pki.Live
	Issuer   Issuer
	Log      *slog.Logger

	mu sync.Mutex
	// open has the connections of the daemon's server.
	open map[*tls.Conn]struct{}
}

// Run works until ctx ends.
func (r *Renewer) Run(ctx context.Context) {
	var group sync.WaitGroup
	group.Go(func() { r.watchFiles(ctx) })
	group.Go(func() { r.watchTrust(ctx) })
	r.Poll(ctx)
	group.Wait()
}

func (r *Renewer) watchFiles(ctx context.Context) {
	reloads := failureLog{log: r.Log, message: "the changed files in the tls directory are not used"}
	renewals := failureLog{log: r.Log, message: "the controller cannot renew its own certificate"}
	for wake.Sleep(ctx, reloadInterval) {
		reloads.note(r.Identity.Reload())
		if r.isOverdue(clustertime.Now()) {
			renewals.note(RenewLocally(r.Identity, r.Log))
		}
	}
}

// isOverdue reports whether the poll should have brought a new certificate by now. It does not without a quorum.
func (r *Renewer) isOverdue(now time.Time) bool {
	leaf := r.Identity.Current().Certificate.Leaf
	due := pki.RenewalTime(leaf)
	return now.After(due.Add(leaf.NotAfter.Sub(due) / 4))
}

// RenewLocally renews a controller's certificate with its own copy of the CA's key, if the certificate is due. A
// controller calls it before it opens a connection.
func RenewLocally(identity *pki.Live, log *slog.Logger) error {
	renewed, err := identity.RenewLocally(clustertime.Now())
	if renewed {
		logRenewal(identity, log)
	}
	return err
}

// Poll is the part of Run that calls the Issuer. It returns when ctx ends.
func (r *Renewer) Poll(ctx context.Context) {
	var warned string
	retry := firstRetry
	for ctx.Err() == nil {
		changed := r.Identity.Changed()
		began := time.Now()
		err := r.syncOnce(ctx, changed)
		if err == nil || ctx.Err() != nil {
			retry, warned = firstRetry, ""
			continue
		}
		if cause := errdetail.Sentence(err); cause != warned && r.isOverdue(clustertime.Now()) {
			warned = cause
			r.warnOverdue(cause)
		}
		r.Log.Debug("the certificate could not be checked with a controller", "error", err)
		took := time.Since(began)
		wake.SleepOrWake(ctx, pauseAfter(err, took, retry), changed)
		if took > heldAfter {
			retry = max(retry, brokenPollSpread)
		}
		retry = min(2*retry, maxRetry)
	}
}

// pauseAfter returns the random pause after a poll that failed. retry is the present back-off.
func pauseAfter(err error, took, retry time.Duration) time.Duration {
	switch {
	case isLasting(err):
		return refusedRetry/2 + rand.N(refusedRetry/2)
	case took > heldAfter:
		return rand.N(max(brokenPollSpread, 2*retry))
	}
	return retry/2 + rand.N(retry/2)
}

func (r *Renewer) warnOverdue(cause string) {
	remedy := "the daemon keeps trying; see `muster certs` on another host"
	if r.Identity.Current().Role() == rpc.RoleController && r.Identity.Signer() == nil {
		remedy = "copy the CA's key to ca-key.pem in " + r.Identity.Dir() + ", or replace cert.pem there"
	}
	r.Log.Warn("the certificate is overdue for renewal", "expires", r.Identity.Current().Certificate.Leaf.NotAfter, "cause", cause, "remedy", remedy)
}

func isLasting(err error) bool {
	code := connect.CodeOf(err)
	return code == connect.CodeUnimplemented || code == connect.CodePermissionDenied
}

// syncOnce makes one long poll and installs its answer. A change of the directory ends the poll early and without an
// error, so that the change is reported at once.
func (r *Renewer) syncOnce(ctx context.Context, changed <-chan struct{}) error {
	ctx, cancel := context.WithCancel(ctx)
	var group sync.WaitGroup
	defer group.Wait()
	defer cancel()
	group.Go(func() {
		wake.SleepOrWake(ctx, pollWait+answerTimeout, changed)
		cancel()
	})
	answer, err := r.Issuer.SyncCertificate(ctx, r.report())
	select {
	case <-changed:
		return nil
	default:
	}
	if err != nil {
		return err
	}
	return r.install(answer)
}

func (r *Renewer) report() *apiv1.SyncCertificateRequest {
	request := &apiv1.SyncCertificateRequest{
		Certificate: r.Identity.Current().Certificate.Leaf.Raw,
		TrustedPins: pki.Pins(r.Identity.Trusted()),
		WaitMs:      uint32(pollWait.Milliseconds()),
	}
	for _, ca := range r.Identity.HeldCAs() {
		request.KeyPins = append(request.KeyPins, ca.Pin().String())
	}
	return request
}

func (r *Renewer) install(answer *apiv1.SyncCertificateResponse) error {
	if len(answer.CaPem) > 0 {
		if err := r.Identity.ReplaceTrusted(answer.CaPem); err != nil {
			r.Log.Error("the cluster's list of CAs could not be installed", "error", err)
			return err
		}
		r.Log.Info("installed the cluster's list of CAs", "pins", pki.Pins(r.Identity.Trusted()))
	}
	if len(answer.CertificatePem) > 0 {
		if err := r.Identity.ReplaceCertificate(answer.CertificatePem); err != nil {
			r.Log.Error("the renewed certificate could not be installed", "error", err)
			return err
		}
		logRenewal(r.Identity, r.Log)
	}
	return nil
}

func logRenewal(identity *pki.Live, log *slog.Logger) {
	leaf := identity.Current().Certificate.Leaf
	log.Info("renewed the certificate", "name", leaf.Subject.CommonName, "expires", leaf.NotAfter, "issuer", leaf.Issuer.CommonName)
}

// failureLog logs a repeated failure once.
type failureLog struct {
	log     *slog.Logger
	message string
	last    string
}

func (f *failureLog) note(err error) {
	if err == nil {
		f.last = ""
		return
	}
	if err.Error() != f.last {
		f.last = err.Error()
		f.log.Warn(f.message, "error", err)
	}
}
