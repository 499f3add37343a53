package enroll

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/muster-hpc/muster/ops/pki"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

// askTimeout bounds a question to one controller; it covers that controller's wait for a turn when many hosts join.
const askTimeout = 10 * time.Second

// Request describes a host that joins.
type Request struct {
	Token Token
	Name  string
	// Role is the role that the caller expects; 0 means the one in the token's text.
	Role Role
	// AgentTLSDir takes the agent's certificate and key.
	AgentTLSDir string
	// AgentKey is the key that the agent must have; nil keeps the present one or makes one.
	AgentKey *pki.HostKey
	// ControllerTLSDir takes a controller's certificate and key, and the CA's key. Other roles do not use it.
	ControllerTLSDir string
	// ControllerKey is AgentKey for the controller.
	ControllerKey *pki.HostKey
	// Addresses are DNS names and IP addresses for a controller's certificate.
	Addresses []string
}

// Result describes the cluster that a host has joined.
type Result struct {
	Host        *apiv1.Host
	Members     []*apiv1.Member
	ClusterID   string
	ClusterName string
}

// Join registers a host and writes its certificates. Repeating it while the token is valid changes nothing but the certificates'
// dates. A host that was removed gets new keys.
func Join(ctx context.Context, request Request) (*Result, error) {
	role := cmp.Or(request.Role, request.Token.Role)
	agent := &tlsDir{path: request.AgentTLSDir, key: request.AgentKey}
	controller := &tlsDir{path: request.ControllerTLSDir, key: request.ControllerKey}
	dirs := []*tlsDir{agent}
	if role == Controller {
		dirs = append(dirs, controller)
	}
	for _, dir := range dirs {
		if err := dir.inspect(request); err != nil {
			return nil, err
		}
	}
	roots, addresses, err := fetchPinnedCA(ctx, request.Token)
	if err != nil {
		return nil, err
	}
	removed := isRemoved(ctx, agent.identity, addresses)
	for _, dir := range dirs {
		if err := dir.prepareKey(removed); err != nil {
			return nil, errors.Join(err, discardNewKeys(dirs))
		}
	}
	c := client.OpenDirect(client.Direct{Controllers: addresses, TLS: rpc.CheckingTLS(roots, rpc.RoleController, ""), Patient: true})
	defer c.Close()
	answer, err := c.Enrollment().Enroll(ctx, &apiv1.EnrollRequest{
		Secret:        request.Token.Secret,
		Name:          request.Name,
		Role:          role,
		AgentCsr:      agent.csr,
		ControllerCsr: controller.csr,
		Addresses:     request.Addresses,
	})
	if err != nil {
		if isRefusal(err) {
			err = errors.Join(explainRefusal(err, request.Token), discardNewKeys(dirs))
		}
		return nil, err
	}
	if role == Controller {
		if err := controller.saveController(answer); err != nil {
			return nil, err
		}
	}
	if err := agent.saveIdentity(answer.CaPem, answer.AgentCertificate); err != nil {
		return nil, err
	}
	return &Result{Host: answer.Host, Members: answer.Members, ClusterID: answer.ClusterId, ClusterName: answer.ClusterName}, nil
}

// isRefusal reports whether the cluster has certainly not registered the keys.
func isRefusal(err error) bool {
	switch reason := errdetail.Reason(err); reason {
	case "LEVEL_TOO_LOW", "CA_KEY_MISSING", "WRONG_PEER", rpc.ReasonMalformed, rpc.ReasonTooMany:
		return true
	default:
		return strings.HasPrefix(reason, "JOIN_TOKEN_") || strings.HasPrefix(reason, "HOST")
	}
}

// explainRefusal names the cause for a token that expired so long ago that the cluster has forgotten it.
func explainRefusal(err error, token Token) error {
	if errdetail.Reason(err) != "JOIN_TOKEN_UNKNOWN" || time.Now().Before(token.Expires) {
		return err
	}
	return rpc.FromDetail(&apiv1.ErrorDetail{Reason: "JOIN_TOKEN_EXPIRED", Subject: "join token", Sentence: fmt.Sprintf(
		"the join token expired at %s; create a new one with `muster join-token create`", token.Expires.UTC().Format(time.RFC3339))})
}

// fetchPinnedCA gets the CA that a token pins from the first controller that has it. The connection is not authenticated and
// carries no secret. It returns the CA, and the token's addresses with that controller's first.
func fetchPinnedCA(ctx context.Context, token Token) (*x509.CertPool, []string, error) {
	unverified := &tls.Config{MinVersion: tls.VersionTLS13, InsecureSkipVerify: true} // the pin checks the answer
	c := client.OpenDirect(client.Direct{TLS: unverified})
	defer c.Close()
	var failures []string
	for i, address := range token.Controllers {
		ca, err := askForPinnedCA(ctx, c, address, token.CAPin)
		if err != nil {
			failures = append(failures, fmt.Sprintf("%s: %s", address, errdetail.Sentence(err)))
			continue
		}
		roots := x509.NewCertPool()
		roots.AddCert(ca)
		addresses := append([]string{}, token.Controllers[i:]...)
		return roots, append(addresses, token.Controllers[:i]...), nil
	}
	return nil, nil, fmt.Errorf("no controller of the token's cluster answers (%s); check that the controllers run and that this host "+
		"reaches them, or create a new token with `muster join-token create`", strings.Join(failures, "; "))
}

func askForPinnedCA(ctx context.Context, c *client.Client, address string, pin pki.Pin) (*x509.Certificate, error) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	answer, err := c.EnrollmentAt(address).GetAuthority(ctx, &apiv1.GetAuthorityRequest{})
	if err != nil {
		return nil, err
	}
	certificates, err := pki.ParseCertificates(answer.CaPem)
	if err != nil {
		return nil, fmt.Errorf("its CA is unreadable: %w", err)
	}
	ca := pin.Find(certificates)
	if ca == nil {
		return nil, errors.New("its CA is not the one that the token pins, so it belongs to another cluster or the CA was rotated")
	}
	return ca, nil
}

// isRemoved reports whether the cluster says that a host's present certificate is revoked.
func isRemoved(ctx context.Context, identity *pki.Identity, addresses []string) bool {
	if identity == nil {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	c := client.OpenDirect(client.Direct{TLS: identity.ClientTLS(rpc.RoleController, "")})
	defer c.Close()
	_, err := c.EnrollmentAt(addresses[0]).GetAuthority(ctx, &apiv1.GetAuthorityRequest{})
	return errdetail.Reason(err) == rpc.ReasonHostRemoved
}
