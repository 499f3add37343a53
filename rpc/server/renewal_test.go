package server

import (
	"crypto/x509"
	"log/slog"
	"strings"
	"testing"
	"time"

	fsmidentity "github.com/muster-hpc/muster/fsm/identity"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/ops/pki"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/errdetail"
	"github.com/muster-hpc/muster/rpc/server/internal/identity"
)

// issuer is a controller with the CA's key, whose handlers the tests call directly. The cluster has a node n1.
type issuer struct {
	*cluster
	service *identity.Service
}

func newIssuer(t *testing.T, featureLevel uint32) issuer {
	c := newClusterAt(t, 1, featureLevel)
	c.join("n1")
	dir := t.TempDir()
	if err := c.issue("c1", rpc.RoleController).Save(dir); err != nil {
		t.Fatal(err)
	}
	if err := c.ca.Save(dir); err != nil {
		t.Fatal(err)
	}
	live, err := pki.Open(dir, "c1", rpc.RoleController)
	if err != nil {
		t.Fatal(err)
	}
	r := c.members[0]
	s := New(Config{Replica: r, Control: r.control, Self: r.self(), Peers: r.config.Peers, Identity: live, Log: slog.New(slog.DiscardHandler)})
	return issuer{c, s.identity}
}

// certify returns an agent's certificate and a signing request for its key. A negative lifetime makes an expired one.
func (i issuer) certify(ca *pki.CA, name string, lifetime time.Duration) (cert *x509.Certificate, csr []byte) {
	i.t.Helper()
	key, err := pki.NewHostKey()
	if err != nil {
		i.t.Fatal(err)
	}
	if csr, err = key.CSR(); err != nil {
		i.t.Fatal(err)
	}
	certPEM, err := ca.Sign(csr, pki.Subject{Name: name, Role: rpc.RoleNode, Lifetime: lifetime})
	if err != nil {
		i.t.Fatal(err)
	}
	return i.parse(certPEM), csr
}

func (i issuer) parse(certPEM []byte) *x509.Certificate {
	i.t.Helper()
	certs, err := pki.ParseCertificates(certPEM)
	if err != nil {
		i.t.Fatal(err)
	}
	return certs[0]
}

func (i issuer) syncAs(name string, cert *x509.Certificate) (*apiv1.SyncCertificateResponse, error) {
	ctx := rpc.WithPrincipal(i.t.Context(), &apiv1.Principal{Kind: apiv1.PrincipalKind_PRINCIPAL_KIND_NODE, Name: name})
	return i.service.SyncCertificate(ctx, &apiv1.SyncCertificateRequest{Certificate: cert.Raw, TrustedPins: []string{i.ca.Pin().String()}})
}

func (i issuer) removeHost(name string) {
	remove := &apiv1.ChangeHostsRequest{Names: []string{name}, UnknownOk: true, Change: &apiv1.ChangeHostsRequest_Remove{Remove: true}}
	i.apply(memberPrincipal, &logv1.Command{Op: &logv1.Command_ChangeHosts{ChangeHosts: &logv1.ChangeHosts{Request: remove}}})
}

func TestOnlyADueCertificateIsRenewedAtEveryLevel(t *testing.T) {
	for _, featureLevel := range []uint32{level.Min, level.Max} {
		i := newIssuer(t, featureLevel)
		fresh, _ := i.certify(i.ca, "n1", pki.CertificateLifetime)
		if answer, err := i.syncAs("n1", fresh); err != nil || len(answer.CertificatePem)+len(answer.CaPem) > 0 {
			t.Errorf("level %d, a fresh certificate: %v, %v", featureLevel, answer, err)
		}
		if fsmidentity.ReportedCertificate(i.members[0].View(), "n1", false) == nil {
			t.Errorf("level %d: the certificate is not recorded", featureLevel)
		}
		due, _ := i.certify(i.ca, "n1", -time.Second)
		answer, err := i.syncAs("n1", due)
		if err != nil {
			t.Fatal(err)
		}
		renewed := i.parse(answer.CertificatePem)
		if rpc.KeyFingerprint(renewed) != rpc.KeyFingerprint(due) || pki.LifetimeOf(renewed) != pki.DefaultHostLifetime {
			t.Errorf("level %d: the renewed certificate has another key, or lasts %v", featureLevel, pki.LifetimeOf(renewed))
		}
	}
}

func TestHostRenewsOnlyItsOwnCertificateAndNotAfterItsRemoval(t *testing.T) {
	i := newIssuer(t, level.Min)
	cert, csr := i.certify(i.ca, "login", -time.Second)
	if _, err := i.syncAs("n1", cert); errdetail.Reason(err) != rpc.ReasonNotAllowed {
		t.Errorf("another host's certificate: %v", err)
	}
	if _, err := i.syncAs("login", cert); err != nil {
		t.Fatal(err)
	}
	i.removeHost("login")
	if _, err := i.syncAs("login", cert); errdetail.Reason(err) != "HOST_REMOVED" {
		t.Errorf("after the removal: %v", err)
	}
	if _, err := i.service.RenewExpired(t.Context(), &apiv1.RenewExpiredRequest{Certificate: cert.Raw, Csr: csr}); errdetail.Reason(err) != "HOST_REMOVED" {
		t.Errorf("expired, after the removal: %v", err)
	}
}

func TestExpiredCertificateIsRenewedOnlyForAKnownHostThatHasItsKey(t *testing.T) {
	i := newIssuer(t, level.Min)
	foreign, err := pki.NewCA("test")
	if err != nil {
		t.Fatal(err)
	}
	request := func(cert *x509.Certificate, csr []byte) *apiv1.RenewExpiredRequest {
		return &apiv1.RenewExpiredRequest{Certificate: cert.Raw, Csr: csr}
	}
	good := request(i.certify(i.ca, "n1", -200*24*time.Hour))
	if answer, err := i.service.RenewExpired(t.Context(), good); err != nil || time.Now().After(i.parse(answer.CertificatePem).NotAfter) {
		t.Fatalf("a node that was off for months: %v", err)
	}
	_, otherCSR := i.certify(i.ca, "n1", time.Hour)
	for want, bad := range map[string]*apiv1.RenewExpiredRequest{
		"not signed with":      {Certificate: good.Certificate, Csr: otherCSR},
		"cannot be decoded":    {},
		"not from a CA":        request(i.certify(foreign, "n1", -time.Hour)),
		"no such host":         request(i.certify(i.ca, "n9", -time.Hour)),
		"more than a year ago": request(i.certify(i.ca, "n1", -365*24*time.Hour-time.Hour)),
		"is valid until":       request(i.certify(i.ca, "n1", time.Hour)),
	} {
		if _, err := i.service.RenewExpired(t.Context(), bad); err == nil || !strings.Contains(errdetail.Sentence(err), want) {
			t.Errorf("want a refusal with %q, got %v", want, err)
		}
	}
}

func TestOverdueCertificatesAndAnExpiringCAAreReported(t *testing.T) {
	i := newIssuer(t, level.Min)
	cert, _ := i.certify(i.ca, "n1", pki.DefaultHostLifetime)
	if _, err := i.syncAs("n1", cert); err != nil {
		t.Fatal(err)
	}
	warningsAt := func(now time.Time) string {
		return strings.Join(i.service.CertificateWarnings(i.members[0].View(), now), "\n")
	}
	if got := warningsAt(pki.RenewalTime(cert)); got != "" {
		t.Errorf("a warning about a certificate that has just become due: %s", got)
	}
	if got := warningsAt(cert.NotAfter.Add(-time.Hour)); !strings.Contains(got, "certificates of n1 are overdue") {
		t.Errorf("an hour before the certificate expires: %q", got)
	}
	if got := warningsAt(i.ca.Certificate().NotAfter.Add(-time.Hour)); !strings.Contains(got, "rotate-ca") {
		t.Errorf("an hour before the CA expires: %q", got)
	}
}
