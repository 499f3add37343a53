package identity

import (
	"connectrpc.com/connect/v2"

	"github.com/muster-hpc/muster/ops/pki"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
	"github.com/muster-hpc/muster/proto/muster/peer/v1/peerv1connect"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/server/internal/core"
)

// Service authenticates hosts and external tokens, and manages their credentials. It is rpc.HostRules and the handler of RenewalService.
type Service struct {
	core *core.Controller
	// live has this controller's certificates; nil means that no host can join or renew here.
	live     *pki.Live
	verifier *rpc.Verifier
	external *externalTokens
	// certificateChanges wakes the daemons' polls for certificates.
	certificateChanges broadcast
}

// New returns a service. Nothing runs until Run.
func New(controller *core.Controller, live *pki.Live, verifier *rpc.Verifier) *Service {
	return &Service{core: controller, live: live, verifier: verifier, external: &externalTokens{core: controller}}
}

// ExternalTokens authenticates service tokens, console logins and OIDC tokens.
func (s *Service) ExternalTokens() rpc.ExternalTokens { return s.external }

// Register registers the services for tokens, hosts and certificates.
func (s *Service) Register(services *connect.Server) {
	apiv1connect.RegisterTokenServiceHandler(services, tokenService{s})
	apiv1connect.RegisterConsoleServiceHandler(services, consoleService{s})
	apiv1connect.RegisterHostServiceHandler(services, hostService{s})
	apiv1connect.RegisterEnrollmentServiceHandler(services, enrollmentService{s})
	peerv1connect.RegisterCAKeyServiceHandler(services, caKeyService{s})
	if s.live != nil {
		apiv1connect.RegisterCertificateServiceHandler(services, certificateService{s})
		apiv1connect.RegisterRenewalServiceHandler(services, s)
	}
}
