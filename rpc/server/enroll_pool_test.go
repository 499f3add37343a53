package server

import (
	"crypto/sha256"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/ops/pki/enroll"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/rpc/client"
)

// newSiteWithPool returns a site with the pool p, whose only node is p1.
func newSiteWithPool(t *testing.T) site {
	s := newSite(t, 1, fsm.MaxLevel)
	withPool := configuration()
	withPool.NodePools = []*apiv1.NodePool{{
		Name: "p", Nodes: "p1", Shape: &apiv1.NodeShape{Cpus: 1, MemoryMb: 1}, Provider: &apiv1.NodePool_Local{Local: &apiv1.LocalProvider{}},
	}}
	s.apply(s.members[0].server.core.Principal(), &logv1.Command{Op: &logv1.Command_Configure{Configure: &logv1.Configure{Configuration: withPool}}})
	return s
}

// changePowerOfP1 applies a step to p1, and returns the node's request number.
func (s site) changePowerOfP1(change *logv1.ChangePower) []uint64 {
	s.t.Helper()
	leader := s.members[0]
	change.Nodes = []uint32{leader.View().NodeByName("p1").Number}
	s.apply(leader.server.core.Principal(), &logv1.Command{Op: &logv1.Command_ChangePower{ChangePower: change}})
	return []uint64{leader.View().NodeByName("p1").Power.Request}
}

// requestP1 requests p1, and returns the template with the secret of that request.
func (s site) requestP1(template enroll.Token, secret string) enroll.Token {
	s.t.Helper()
	hash := sha256.Sum256([]byte(secret))
	requests := s.changePowerOfP1(&logv1.ChangePower{Step: &logv1.ChangePower_Request{Request: &logv1.RequestPower{Cause: apiv1.PowerCause_POWER_CAUSE_JOB}}})
	s.changePowerOfP1(&logv1.ChangePower{Step: &logv1.ChangePower_Issue{Issue: &logv1.IssuePower{
		Requests: requests, State: apiv1.PowerState_POWER_STATE_STARTING, TokenSha256: [][]byte{hash[:]},
	}}})
	template.Secret = []byte(secret)
	return template
}

func TestEachRequestOfAPoolEnrolsOneMachineAndItsReleaseRevokesIt(t *testing.T) {
	s := newSiteWithPool(t)
	template := s.createToken(enroll.TokenOptions{Role: enroll.Node})
	token := s.requestP1(template, "first")
	first, second := s.newMachine(), s.newMachine()
	_, err := s.tryJoin(first, "other", token)
	wantReason(t, "another name", err, "JOIN_TOKEN_WRONG_NODE")
	for range 2 {
		_, err = s.tryJoin(first, "p1", token)
		wantReason(t, "the requested machine", err, "")
	}
	_, err = s.tryJoin(second, "p1", token)
	wantReason(t, "a second machine", err, "JOIN_TOKEN_USED")
	listed, err := s.admin.Hosts().ListJoinTokens(t.Context(), &apiv1.ListJoinTokensRequest{})
	if err != nil || len(listed.Tokens) != 1 {
		t.Errorf("the listed tokens are %v, want only the ordinary one: %v", listed.GetTokens(), err)
	}
	released := s.load(first.agentDir())
	wantReason(t, "before the release", s.listNodes(s.asHost(released)), "")

	requests := s.changePowerOfP1(&logv1.ChangePower{Step: &logv1.ChangePower_Release{Release: &logv1.ReleasePower{Cause: apiv1.PowerCause_POWER_CAUSE_IDLE}}})
	wantReason(t, "after the release", s.listNodes(s.asHost(released)), "HOST_REMOVED")
	s.changePowerOfP1(&logv1.ChangePower{Step: &logv1.ChangePower_Finish{Finish: &logv1.FinishPower{Requests: requests}}})

	// The disk of the released machine is used again.
	_, err = s.tryJoin(first, "p1", s.requestP1(template, "second"))
	wantReason(t, "the next request", err, "")
	wantReason(t, "the new certificate", s.listNodes(s.asHost(s.load(first.agentDir()))), "")
	wantReason(t, "the old certificate", s.listNodes(s.asHost(released)), "HOST_REMOVED")
}

func TestConfigureKeepsThePoolsThatAnOldClientLeavesOut(t *testing.T) {
	s := newSiteWithPool(t)
	answer, err := s.user(0, "root").Cluster().Configure(t.Context(), &apiv1.ConfigureRequest{RequestId: client.NewRequestID(), Configuration: configuration()})
	if err != nil {
		t.Fatal(err)
	}
	if s.members[0].View().NodeByName("p1") == nil || !strings.Contains(strings.Join(answer.Warnings, "\n"), "the present ones stay") {
		t.Errorf("the pool is gone, or the warnings %q do not say that it stays", answer.Warnings)
	}
}
