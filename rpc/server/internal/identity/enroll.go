package identity

import (
	"bytes"
	"context"
	"crypto/sha256"
	"crypto/subtle"
	"crypto/x509"
	"io"
	"net/http"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/access"
	"github.com/muster-hpc/muster/fsm/identity"
	"github.com/muster-hpc/muster/ops/host/clustertime"
	"github.com/muster-hpc/muster/ops/pki"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/server/internal/intake"
)

// Bounds of enrolment, which anybody who reaches the API port may ask for.
const (
	// maxEnrollments run at a time: enough to share Raft writes when a whole cluster joins, too few to starve other calls.
	maxEnrollments = 32
	// maxEnrollmentBytes bounds a request; a controller's has less than 2 KiB.
	maxEnrollmentBytes = 16 << 10
	// enrollmentWait bounds sending the request, and then waiting for a turn. Clients retry.
	enrollmentWait = 5 * time.Second
	// maxCertificateAddresses bounds the addresses in a controller's certificate.
	maxCertificateAddresses = 16
)

// enrollmentService is apiv1connect.EnrollmentServiceHandler.
type enrollmentService struct{ *Service }

// LimitEnrollments bounds what unauthenticated callers cost. A request takes a turn only when all of it has arrived, so slow
// senders hold none.
func LimitEnrollments(next http.Handler) http.Handler {
	turns := make(chan struct{}, maxEnrollments)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		isEnrollment := strings.HasPrefix(r.URL.Path, "/"+apiv1connect.EnrollmentServiceName+"/")
		if !isEnrollment && r.URL.Path != apiv1connect.RenewalServiceRenewExpiredProcedure {
			next.ServeHTTP(w, r)
			return
		}
		control := http.NewResponseController(w)
		_ = control.SetReadDeadline(time.Now().Add(enrollmentWait)) // fails only without a connection
		body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxEnrollmentBytes))
		if err != nil {
			http.Error(w, "read the enrolment request: "+err.Error(), http.StatusBadRequest)
			return
		}
		_ = control.SetReadDeadline(time.Time{})
		r.Body = io.NopCloser(bytes.NewReader(body))
		waiting, cancel := context.WithTimeout(r.Context(), enrollmentWait)
		defer cancel()
		select {
		case turns <- struct{}{}:
			defer func() { <-turns }()
			next.ServeHTTP(w, r)
		case <-waiting.Done():
			http.Error(w, "too many hosts are joining; try again in a moment", http.StatusServiceUnavailable)
		}
	})
}

// GetAuthority returns the CAs that this controller trusts.
func (s enrollmentService) GetAuthority(context.Context, *apiv1.GetAuthorityRequest) (*apiv1.GetAuthorityResponse, error) {
	if s.live == nil {
		return nil, s.refuseWithoutCAKey()
	}
	return &apiv1.GetAuthorityResponse{CaPem: s.live.Current().CAPEM}, nil
}

// Enroll registers a host and returns its certificates. Everything that can fail comes before the registration, so a refusal
// changes nothing.
func (s enrollmentService) Enroll(ctx context.Context, request *apiv1.EnrollRequest) (*apiv1.EnrollResponse, error) {
	view, err := s.bootstrappedView(ctx)
	if err != nil {
		return nil, err
	}
	token := findJoinToken(view, request.Secret)
	if refusal := identity.CheckJoinToken(token, request.Role, timestamppb.New(clustertime.Now())); refusal != nil {
		return nil, rpc.FromDetail(refusal)
	}
	ca, err := s.LoadCA(ctx)
	if err != nil {
		return nil, err
	}
	host := &apiv1.Host{Name: request.Name, Role: token.Role, TokenId: token.Id}
	response, err := issueHostCertificates(ca, view, request, host)
	if err != nil {
		return nil, err
	}
	register := &logv1.Command_RegisterHost{RegisterHost: &logv1.RegisterHost{Host: host}}
	view, err = s.core.CommitAndView(ctx, &logv1.Command{Principal: s.core.Principal(), Op: register})
	if err != nil {
		return nil, err
	}
	s.core.Log.Info("host enrolled", "host", host.Name, "role", host.Role, "token", token.Id, "key", host.AgentKey)
	response.Host = access.HostRecord(view, host.Name)
	response.Members = s.core.Members(view)
	response.ClusterId = view.ClusterID()
	response.ClusterName = view.Configuration().GetClusterName()
	return response, nil
}

// findJoinToken returns the token that has this secret, or nil.
func findJoinToken(view *fsm.View, secret []byte) *apiv1.JoinToken {
	hash := sha256.Sum256(secret)
	token := identity.JoinToken(view, identity.JoinTokenID(hash))
	if subtle.ConstantTimeCompare(token.GetSecretSha256(), hash[:]) != 1 {
		return nil
	}
	return token
}

// issueHostCertificates signs the keys of a request, and notes their fingerprints in host.
func issueHostCertificates(ca *pki.CA, view *fsm.View, request *apiv1.EnrollRequest, host *apiv1.Host) (*apiv1.EnrollResponse, error) {
	if refusal := identity.CheckHostName(host.Name); refusal != nil {
		return nil, rpc.FromDetail(refusal)
	}
	lifetime := time.Duration(view.Settings().GetCertificateLifetimeS()) * time.Second
	response := &apiv1.EnrollResponse{CaPem: ca.PEM()}
	var err error
	agent := pki.Subject{Name: host.Name, Role: rpc.RoleNode, Lifetime: lifetime}
	response.AgentCertificate, host.AgentKey, err = signHostKey(ca, "agent_csr", request.AgentCsr, agent)
	if err != nil {
		return nil, err
	}
	if host.Role != apiv1.HostRole_HOST_ROLE_CONTROLLER {
		return response, nil
	}
	if err := intake.CheckCount("addresses", len(request.Addresses), maxCertificateAddresses); err != nil {
		return nil, err
	}
	controller := pki.Subject{Name: host.Name, Role: rpc.RoleController, Hosts: request.Addresses, Lifetime: lifetime}
	response.ControllerCertificate, host.ControllerKey, err = signHostKey(ca, "controller_csr", request.ControllerCsr, controller)
	if err != nil {
		return nil, err
	}
	response.CaKeyPem, err = ca.KeyPEM()
	return response, err
}

func signHostKey(ca *pki.CA, field string, csr []byte, subject pki.Subject) (certificate []byte, fingerprint string, err error) {
	key, err := pki.ParseCSR(csr)
	if err != nil {
		return nil, "", intake.Malformed(field, "%v", err)
	}
	encoded, err := x509.MarshalPKIXPublicKey(key)
	if err != nil {
		return nil, "", err
	}
	if certificate, err = ca.SignKey(key, subject); err != nil {
		return nil, "", intake.Malformed(field, "%v", err)
	}
	return certificate, rpc.FingerprintOf(encoded), nil
}
