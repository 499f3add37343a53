package identity

import (
	"context"
	"crypto/x509"
	"encoding/hex"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/identity"
	"github.com/muster-hpc/muster/ops/host/clustertime"
	"github.com/muster-hpc/muster/ops/pki"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/server/internal/intake"
)

const (
	// maxCertificatePoll bounds the long poll of a daemon.
	maxCertificatePoll = 10 * time.Minute
	// wakeSpacing, times the number of nodes, is the span over which a change ends the polls. Each daemon asks again at once, and its
	// answer may cost a signature and a log entry.
	wakeSpacing = 3 * time.Millisecond
	// maxReportedPins bounds the lists in a report, which are stored. A rotation needs two.
	maxReportedPins = 32
	// expiredGrace is how long after its expiry an agent's certificate can still be renewed. A machine that was off for
	// longer may have been discarded with its disk, and must join again.
	expiredGrace = 365 * 24 * time.Hour
	// lifetimeSlack keeps clocks that differ from making a new certificate look longer than the cluster allows.
	lifetimeSlack = 5 * time.Minute
)

// SyncCertificate records what the calling daemon has, and answers when it must change something.
func (s *Service) SyncCertificate(ctx context.Context, request *apiv1.SyncCertificateRequest) (*apiv1.SyncCertificateResponse, error) {
	caller := rpc.PrincipalOf(ctx)
	return s.syncCertificate(ctx, caller.Name, caller.Kind == apiv1.PrincipalKind_PRINCIPAL_KIND_MEMBER, request)
}

// SyncOwnCertificate is SyncCertificate for this controller's own certificate.
func (s *Service) SyncOwnCertificate(ctx context.Context, request *apiv1.SyncCertificateRequest) (*apiv1.SyncCertificateResponse, error) {
	return s.syncCertificate(ctx, s.core.Self.GetName(), true, request)
}

func (s *Service) syncCertificate(ctx context.Context, name string, controller bool, request *apiv1.SyncCertificateRequest) (*apiv1.SyncCertificateResponse, error) {
	if err := checkPins(request); err != nil {
		return nil, err
	}
	changed := s.certificateChanges.next() // before the view, so that no change is missed
	// A stale view could take a daemon back to a list of CAs that it has left behind.
	view, err := s.core.View(ctx, nil)
	if err != nil {
		return nil, err
	}
	held, err := s.verifyHeld(view, request.Certificate)
	if err != nil {
		return nil, err
	}
	if held.name != name || held.controller != controller {
		return nil, rpc.Refuse(connect.CodePermissionDenied, rpc.ReasonNotAllowed, "host "+name,
			fmt.Sprintf("%s may renew only its own certificate, and this one belongs to %s", name, held.cert.Subject))
	}
	if err := s.recordReport(ctx, view, held.report(request)); err != nil {
		return nil, err
	}
	answer := &apiv1.SyncCertificateResponse{}
	if trusted := s.trustedCAs(view); s.isManaged(view) && !slices.Equal(pki.Pins(trusted), request.TrustedPins) {
		answer.CaPem = pki.EncodeCertificates(trusted...)
		return answer, nil
	}
	wait := min(time.Duration(request.WaitMs)*time.Millisecond, maxCertificatePoll)
	if signer := s.signingCA(view); signer != nil {
		untilDue, ever := timeUntilRenewal(view, signer, held, clustertime.Now())
		if ever && untilDue <= 0 {
			answer.CertificatePem, err = signer.Renew(held.cert, certificateLifetime(view))
			return answer, err
		}
		if ever {
			wait = min(wait, untilDue)
		}
	}
	return answer, s.awaitCertificateChange(ctx, wait, changed, view.NodeCount())
}

// awaitCertificateChange holds an empty answer back. The daemon then asks again, which checks it anew.
func (s *Service) awaitCertificateChange(ctx context.Context, wait time.Duration, changed <-chan struct{}, nodes int) error {
	timer := time.NewTimer(wait)
	defer timer.Stop()
	end := time.Now().Add(wait)
	for {
		select {
		case <-timer.C:
			return nil
		case <-changed:
			changed = nil
			timer.Reset(min(time.Until(end), rand.N(time.Duration(nodes)*wakeSpacing+1)))
		case <-s.core.Serving.Done():
			return s.core.RefuseAsLeaving()
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// RenewExpired renews the expired certificate of an agent that the cluster still knows. The caller is anonymous: the
// request proves that it has the certificate's key, and the answer is of no use without that key.
func (s *Service) RenewExpired(ctx context.Context, request *apiv1.RenewExpiredRequest) (*apiv1.RenewExpiredResponse, error) {
	view, err := s.core.View(ctx, nil)
	if err != nil {
		return nil, err
	}
	held, err := s.verifyHeld(view, request.Certificate)
	if err != nil {
		return nil, err
	}
	if err := checkMayReturn(view, held, request.Csr, clustertime.Now()); err != nil {
		return nil, err
	}
	signer := s.signingCA(view)
	if signer == nil {
		return nil, s.refuseWithoutCAKey()
	}
	answer := &apiv1.RenewExpiredResponse{}
	if s.isManaged(view) {
		answer.CaPem = pki.EncodeCertificates(s.trustedCAs(view)...)
	}
	if answer.CertificatePem, err = signer.Renew(held.cert, certificateLifetime(view)); err != nil {
		return nil, err
	}
	s.core.Log.Info("renewed an expired certificate", "host", held.name, "expired", held.cert.NotAfter)
	return answer, nil
}

func checkMayReturn(view *fsm.View, held heldCertificate, csr []byte, now time.Time) error {
	deny := func(cause string) error {
		return rpc.Refuse(connect.CodePermissionDenied, rpc.ReasonNotAllowed, "host "+held.name,
			fmt.Sprintf("the certificate of %s cannot be renewed: %s", held.name, cause))
	}
	request, err := x509.ParseCertificateRequest(csr)
	provesKey := err == nil && request.CheckSignature() == nil && slices.Equal(request.RawSubjectPublicKeyInfo, held.cert.RawSubjectPublicKeyInfo)
	switch {
	case !provesKey:
		return deny("the request is not signed with the certificate's key")
	case held.controller:
		return deny("a controller renews its own; copy ca-key.pem from another controller into its tls directory")
	case held.cert.NotAfter.Sub(now) > lifetimeSlack:
		return deny("it is valid until " + held.cert.NotAfter.Format(time.RFC3339) + "; correct the host's clock")
	case now.Sub(held.cert.NotAfter) > expiredGrace:
		return deny("it expired more than a year ago; remove the host and join it again with `muster join`")
	case !identity.HasAgent(view, held.name):
		return deny("the cluster has no such host; join it with `muster join`")
	}
	return nil
}

// heldCertificate is a certificate from a trusted CA, of a host that was not removed. It may have expired.
type heldCertificate struct {
	cert, issuer *x509.Certificate
	name         string
	controller   bool
}

func (s *Service) verifyHeld(view *fsm.View, der []byte) (heldCertificate, error) {
	cert, err := x509.ParseCertificate(der)
	if err != nil {
		return heldCertificate{}, intake.Malformed("certificate", "the certificate cannot be decoded")
	}
	name, role, err := rpc.PeerOfCertificate(cert)
	if err != nil {
		return heldCertificate{}, intake.Malformed("certificate", "%v", err)
	}
	held := heldCertificate{cert: cert, issuer: pki.FindIssuer(cert, s.trustedCAs(view)), name: name, controller: role == rpc.RoleController}
	if held.issuer == nil {
		return heldCertificate{}, rpc.Refuse(connect.CodePermissionDenied, rpc.ReasonNotAllowed, "certificate",
			"the certificate is not from a CA that this cluster trusts; join the host again with `muster join`")
	}
	return held, rpc.FromDetail(identity.CheckCertificate(view, name, held.controller, rpc.KeyFingerprint(cert)))
}

func checkPins(request *apiv1.SyncCertificateRequest) error {
	for _, pins := range [][]string{request.TrustedPins, request.KeyPins} {
		if err := intake.CheckCount("pins", len(pins), maxReportedPins); err != nil {
			return err
		}
		for _, pin := range pins {
			if hash, err := hex.DecodeString(pin); err != nil || len(hash) != len(pki.Pin{}) {
				return intake.Malformed("pins", "a pin is a SHA-256 hash in hexadecimal")
			}
		}
	}
	return nil
}

func (h heldCertificate) serial() string { return h.cert.SerialNumber.Text(16) }

func (h heldCertificate) report(request *apiv1.SyncCertificateRequest) *apiv1.HostCertificate {
	report := &apiv1.HostCertificate{
		Name:        h.name,
		Controller:  h.controller,
		Serial:      h.serial(),
		ExpireTime:  timestamppb.New(h.cert.NotAfter),
		Issuer:      h.issuer.Subject.CommonName,
		IssuerPin:   pki.PinOf(h.issuer).String(),
		TrustedPins: slices.Sorted(slices.Values(request.TrustedPins)),
		Key:         rpc.KeyFingerprint(h.cert),
	}
	if h.controller {
		report.KeyPins = slices.Sorted(slices.Values(request.KeyPins))
	}
	return report
}

// recordReport stores a report if it differs from the stored one.
func (s *Service) recordReport(ctx context.Context, view *fsm.View, report *apiv1.HostCertificate) error {
	stored := identity.ReportedCertificate(view, report.Name, report.Controller)
	report.RenewalRequested = stored.GetRenewalRequested()
	if !view.Bootstrapped() || proto.Equal(stored, report) {
		return nil
	}
	return s.proposeAsController(ctx, &logv1.ChangeCertificates{Change: &logv1.ChangeCertificates_Report{Report: report}})
}

func (s *Service) proposeAsController(ctx context.Context, change *logv1.ChangeCertificates) error {
	return s.proposeCertificateChange(ctx, &logv1.Command{Principal: s.core.Principal()}, change)
}

func (s *Service) proposeCertificateChange(ctx context.Context, command *logv1.Command, change *logv1.ChangeCertificates) error {
	command.Op = &logv1.Command_ChangeCertificates{ChangeCertificates: change}
	_, err := s.core.Commit(ctx, command, false)
	return err
}

// timeUntilRenewal returns when a certificate is due. ever is false if a renewal would gain nothing.
func timeUntilRenewal(view *fsm.View, signer *pki.CA, held heldCertificate, now time.Time) (until time.Duration, ever bool) {
	stored := identity.ReportedCertificate(view, held.name, held.controller)
	requested := stored.GetRenewalRequested() && stored.Serial == held.serial()
	fromOldCA := identity.NewCASigns(identity.Rotation(view)) && !held.issuer.Equal(signer.Certificate())
	// Only a lifetime that the admin chose shortens certificates: those of a site, or of an older release, run their course.
	chosen := view.Settings().GetCertificateLifetimeS() != 0
	tooLong := chosen && held.cert.NotAfter.Sub(now) > certificateLifetime(view)+lifetimeSlack
	if requested || fromOldCA || tooLong {
		return 0, true
	}
	return pki.RenewalTime(held.cert).Sub(now), signer.CanExtend(held.cert)
}

func certificateLifetime(view *fsm.View) time.Duration {
	if seconds := view.Settings().GetCertificateLifetimeS(); seconds != 0 {
		return time.Duration(seconds) * time.Second
	}
	return pki.DefaultHostLifetime
}
