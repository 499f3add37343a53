package renewal

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/muster-hpc/muster/ops/pki"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
	"github.com/muster-hpc/muster/rpc/client"
)

// Remote is an agent's Issuer: it calls the controllers. It serves one caller at a time.
type Remote struct {
	Identity *pki.Live
	// Client has the agent's certificate and the controllers' addresses.
	Client *client.Client
	// failed is the controller at which the last call failed.
	failed string
}

// SyncCertificate polls one controller. No handshake accepts an expired certificate, so an agent with one proves that
// it has the key inside the request instead.
func (r *Remote) SyncCertificate(ctx context.Context, request *apiv1.SyncCertificateRequest) (answer *apiv1.SyncCertificateResponse, err error) {
	address, err := r.chooseController()
	if err != nil {
		return nil, err
	}
	if time.Now().After(r.Identity.Current().Certificate.Leaf.NotAfter) {
		answer, err = r.renewExpired(ctx, address)
	} else {
		answer, err = apiv1connect.NewRenewalServiceClient(r.Client.Peer(address)).SyncCertificate(ctx, request)
	}
	if err != nil {
		r.failed = address
	}
	return answer, err
}

// chooseController spreads the agents' polls over the controllers, and avoids the one that failed last.
func (r *Remote) chooseController() (string, error) {
	addresses := r.Client.Controllers()
	if len(addresses) == 0 {
		return "", errors.New("no controller address is known")
	}
	i := rand.N(len(addresses))
	if addresses[i] == r.failed {
		i = (i + 1) % len(addresses)
	}
	return addresses[i], nil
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
	anonymous := client.OpenDirect(client.Direct{TLS: r.Identity.AnonymousTLS(pki.RoleController, "")})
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
