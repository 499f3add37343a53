package enroll

import (
	"context"
	"fmt"

	"github.com/muster-hpc/muster/ops/pki"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/client"
)

// DialAsController returns a client that authenticates with a controller's certificate, and so needs no agent. It may manage hosts and
// join tokens. The caller closes it.
func DialAsController(apiAddress, controllerTLSDir string) (*client.Client, error) {
	identity, err := pki.Load(controllerTLSDir)
	if err != nil {
		return nil, err
	}
	if identity.Role() != rpc.RoleController {
		return nil, fmt.Errorf("the certificate in %s is not a controller's", controllerTLSDir)
	}
	direct := client.Direct{Controllers: []string{apiAddress}, TLS: identity.ClientTLS(rpc.RoleController, ""), Patient: true}
	return client.OpenDirect(direct), nil
}

// RegisterController registers the host of a controller that issued its own certificates, as trusted: the first one, or a restored one.
// apiAddress is that controller's. With requireTrust, a first registration also makes the cluster require trust. It waits for a leader,
// and may be repeated.
func RegisterController(ctx context.Context, apiAddress, controllerTLSDir, agentTLSDir string, requireTrust bool) error {
	agent, err := pki.Load(agentTLSDir)
	if err != nil {
		return err
	}
	c, err := DialAsController(apiAddress, controllerTLSDir)
	if err != nil {
		return err
	}
	defer c.Close()
	request := &apiv1.RegisterControllerRequest{AgentKey: rpc.KeyFingerprint(agent.Certificate.Leaf), RequireTrust: requireTrust}
	_, err = c.Hosts().RegisterController(ctx, request)
	return err
}
