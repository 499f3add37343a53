package api

import (
	"os"
	"testing"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	"github.com/muster-hpc/muster/ops/pki/enroll"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/client"
)

func (s site) changeHosts(request *apiv1.ChangeHostsRequest) {
	s.t.Helper()
	c, err := enroll.DialAsController(s.Process("c1").Address, s.Dir+"/c1/tls")
	if err != nil {
		s.t.Fatal(err)
	}
	defer c.Close()
	request.RequestId = client.NewRequestID()
	if _, err := c.Hosts().ChangeHosts(within(s.t), request); err != nil {
		s.t.Fatal(err)
	}
}

func TestEveryCallRespectsUntrustedAndRemovedHosts(t *testing.T) {
	s := site{cluster.Up(t, "--controllers", "1", "--nodes", "1"), t}
	address := s.Process("c1").Address
	token := s.token(nodev1.TokenAudience_TOKEN_AUDIENCE_CONTROLLERS, uint32(os.Getuid()), "me")
	admin := s.dial(address, s.transport(s.userTLS(rpc.RoleController)), token)
	agent := s.dial(address, s.transport(s.identity("n1").ClientTLS(rpc.RoleController, "")), "")

	s.changeHosts(&apiv1.ChangeHostsRequest{Change: &apiv1.ChangeHostsRequest_RequireTrust{RequireTrust: true}})
	for _, m := range procedures(rpc.RoleController) {
		if rule, _ := rpc.RuleOf(procedureOf(m)); rule.Operator {
			if err := attempt(t, admin, m); !says(err, rpc.ReasonHostNotTrusted, "muster hosts trust n1") {
				t.Errorf("%s by an admin on an untrusted host: %v", procedureOf(m), err)
			}
		}
	}
	s.changeHosts(&apiv1.ChangeHostsRequest{Names: []string{"n1"}, Change: &apiv1.ChangeHostsRequest_Remove{Remove: true}})
	for _, m := range procedures(rpc.RoleController) {
		if err := attempt(t, admin, m); !says(err, rpc.ReasonHostRemoved) {
			t.Errorf("%s by a user of a removed host: %v", procedureOf(m), err)
		}
		if err := attempt(t, agent, m); !says(err, rpc.ReasonHostRemoved) {
			t.Errorf("%s by a removed host: %v", procedureOf(m), err)
		}
	}
}
