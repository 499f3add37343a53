package renewal

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"

	"github.com/muster-hpc/muster/ops/host/clustertime"
	"github.com/muster-hpc/muster/ops/pki"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/client"
)

// Remote is an agent's Issuer: it calls the controllers. It serves one caller at a time.
type Remote struct {
	Identity *pki.Live
	// Client has the agent's certificate.
	Client *client.Client
	// Controllers returns the controllers' addresses in the order in which the agent's Syncs would use them.
	Controllers func() []string
	// failed are the controllers at which calls have failed since the last answer, or since the Syncs turned to preferred.
	failed    []string
	preferred string
}

// SyncCertificate polls one controller. No handshake accepts an expired certificate, so an agent with one proves that
// it has the key inside the request instead.
func (r *Remote) SyncCertificate(ctx context.Context, request *apiv1.SyncCertificateRequest) (answer *apiv1.SyncCertificateResponse, err error) {
	address, err := r.chooseController()
	if err != nil {
		return nil, err
	}
	if clustertime.Now().After(r.Identity.Current().Certificate.Leaf.NotAfter) {
		answer, err = r.renewExpired(ctx, address)
	} else {
		answer, err = apiv1connect.NewRenewalServiceClient(r.Client.Peer(address)).SyncCertificate(ctx, request)
	}
	if err != nil {
		r.failed = append(r.failed, address)
		return nil, err
	}
	r.failed = nil
	return answer, nil
}

// chooseController prefers the controllers to which the agent's Syncs keep connections open, so that a poll costs no TLS
// handshake. A certificate that is due is offered to any controller, because some may lack the CA's key.
func (r *Remote) chooseController() (string, error) {
	addresses := r.Controllers()
	if len(addresses) == 0 {
		return "", errors.New("no controller address is known")
	}
	if addresses[0] != r.preferred {
		r.preferred, r.failed = addresses[0], nil
	}
	untried := slices.DeleteFunc(slices.Clone(addresses), func(address string) bool { return slices.Contains(r.failed, address) })
	if len(untried) == 0 {
		untried, r.failed = addresses, nil
	}
	if isDue := clustertime.Now().After(pki.RenewalTime(r.Identity.Current().Certificate.Leaf)); isDue {
		return untried[rand.N(len(untried))], nil
	}
	return untried[0], nil
}

func (r *Remote) renewExpired(ctx context.Context, address string) (*apiv1.SyncCertificateResponse, error) {
	identity := r.Identity.Current()
	key, err := pki.ParseHostKey(identity.KeyPEM)
	if err != nil {
		return nil, err
	}
	csr, err := key.CSR()
	if err != nil {
		return nil, err
	}
	anonymous := client.OpenDirect(client.Direct{TLS: r.Identity.AnonymousTLS(rpc.RoleController, "")})
	defer anonymous.Close()
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	request := &apiv1.RenewExpiredRequest{Certificate: identity.Certificate.Leaf.Raw, Csr: csr}
	answer, err := apiv1connect.NewRenewalServiceClient(anonymous.Peer(address)).RenewExpired(ctx, request)
	if err != nil {
		return nil, err
	}
	return &apiv1.SyncCertificateResponse{CaPem: answer.CaPem, CertificatePem: answer.CertificatePem}, nil
}
