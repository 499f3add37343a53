package agents

import (
	"fmt"
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestAPoolsReleasesDoNotMakeAgentsForgetARemovedHost(t *testing.T) {
	hosts := []*apiv1.Host{{Name: "login1", RemoveTime: &timestamppb.Timestamp{Seconds: 1}}}
	for i := range maxRevokedHostsForAgents {
		hosts = append(hosts, &apiv1.Host{Name: fmt.Sprint("p", i), RemoveTime: &timestamppb.Timestamp{Seconds: 2}})
	}
	list := listRevokedHosts(hosts, func(name string) bool { return name != "login1" })
	if len(list) != maxRevokedHostsForAgents || list[0].Name != "login1" {
		t.Errorf("agents are told of %d hosts, from %s on", len(list), list[0].Name)
	}
}
