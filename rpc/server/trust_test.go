package server

import (
	"slices"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/ops/pki/enroll"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

func (s site) requireTrust(required bool) {
	s.t.Helper()
	s.changeHosts(&apiv1.ChangeHostsRequest{Change: &apiv1.ChangeHostsRequest_RequireTrust{RequireTrust: required}})
}

func TestRootOnAnUntrustedHostReadsOnlyTheJobsThatRunThere(t *testing.T) {
	s := newSite(t, 1, fsm.MaxLevel)
	login := s.enrollHost(s.newMachine(), "login1", enroll.TokenOptions{Role: enroll.Login, Trusted: true})
	node := s.enrollHost(s.newMachine(), "n1", enroll.TokenOptions{Role: enroll.Node})
	number, _ := s.join("n1")
	admin, nodeRoot := s.asUserOn(login, 0, "root"), s.asUserOn(node, 0, "root")
	here, elsewhere := submitOne(t, admin, "here"), submitOne(t, admin, "elsewhere")
	ofAlice := submitOne(t, s.asUserOn(node, 1000, "alice"), "alice's")
	s.place(here, number)

	read := func(c *client.Client, job uint32, reason string) {
		t.Helper()
		script := s.members[0].View().Job(job).Spec.ScriptBlob
		_, err := c.Cluster().GetBlob(t.Context(), &apiv1.GetBlobRequest{Sha256: script, JobId: job})
		wantReason(t, "the script", err, reason)
		_, err = c.Checkpoints().ListCheckpoints(t.Context(), &apiv1.ListCheckpointsRequest{JobId: job})
		wantReason(t, "the checkpoints", err, reason)
		_, err = c.Jobs().GetOutputs(t.Context(), &apiv1.GetOutputsRequest{JobId: job})
		wantReason(t, "the outputs", err, reason)
	}
	read(nodeRoot, ofAlice, "") // the cluster has not opted in
	s.requireTrust(true)
	read(nodeRoot, here, "")
	read(nodeRoot, elsewhere, rpc.ReasonHostNotTrusted)
	read(nodeRoot, ofAlice, rpc.ReasonHostNotTrusted)
	read(admin, ofAlice, "")
	read(s.asUserOn(node, 1000, "alice"), ofAlice, "")
	wantReason(t, "sinfo", s.listNodes(nodeRoot), "")

	_, err := nodeRoot.Hosts().ListJoinTokens(t.Context(), &apiv1.ListJoinTokensRequest{})
	wantReason(t, "a read for admins", err, rpc.ReasonHostNotTrusted)
	if !strings.Contains(errdetail.Of(err).GetSentence(), "muster hosts trust n1") {
		t.Errorf("no remedy in %v", err)
	}
	_, err = nodeRoot.Jobs().SubmitJobs(t.Context(), &apiv1.SubmitJobsRequest{
		RequestId: client.NewRequestID(), Jobs: []*apiv1.JobSubmission{batch("test")}, ValidateOnly: true,
	})
	wantReason(t, "a validation", err, rpc.ReasonHostNotTrusted)
}

func TestALoginHostCannotBecomeAComputeNode(t *testing.T) {
	s := newSite(t, 1, fsm.MaxLevel)
	login := s.enrollHost(s.newMachine(), "login1", enroll.TokenOptions{Role: enroll.Login})
	join := &nodev1.JoinRequest{Spec: nodeSpec("login1"), Instance: instance("login1")}
	_, err := s.asHost(login).Agents(s.members[0].address).Join(t.Context(), join)
	if err == nil || s.members[0].View().NodeByName("login1") != nil {
		t.Errorf("the login host joined as a node: %v", err)
	}
}

func TestAgentsAreToldOfTrustedAndRemovedHostsOnce(t *testing.T) {
	s := newSite(t, 1, fsm.MaxLevel)
	node := s.enrollHost(s.newMachine(), "n1", enroll.TokenOptions{Role: enroll.Node})
	number, epoch := s.join("n1")
	request := &nodev1.SyncRequest{Node: number, Epoch: epoch, Instance: instance("n1")}
	sync := func() *apiv1.HostAccess {
		t.Helper()
		request.Sequence++
		answer, err := s.asHost(node).Agents(s.members[0].address).Sync(t.Context(), request)
		if err != nil {
			t.Fatal(err)
		}
		if answer.HostAccess != nil {
			request.HostAccess = answer.HostAccess.Version
		}
		return answer.HostAccess
	}
	if access := sync(); access != nil {
		t.Errorf("without rules the agent is told %v", access)
	}
	s.enrollHost(s.newMachine(), "login1", enroll.TokenOptions{Role: enroll.Login, Trusted: true})
	s.requireTrust(true)
	if access := sync(); !access.GetRequireTrust() || !slices.Equal(access.TrustedHosts, []string{"login1"}) {
		t.Errorf("after the opt-in the agent is told %v", access)
	}
	if access := sync(); access != nil {
		t.Errorf("the agent is told again: %v", access)
	}
	s.requireTrust(false)
	if access := sync(); access == nil || access.RequireTrust {
		t.Errorf("after the opt-out the agent is told %v", access)
	}
	s.removeHost("login1")
	if revoked := sync().GetRevokedHosts(); len(revoked) != 1 || revoked[0].Name != "login1" || revoked[0].AgentKey != "" {
		t.Errorf("after a removal the agent is told %v", revoked)
	}
	successor := s.enrollHost(s.newMachine(), "login1", enroll.TokenOptions{Role: enroll.Login})
	if revoked := sync().GetRevokedHosts(); len(revoked) != 1 || revoked[0].AgentKey != rpc.KeyFingerprint(successor.Certificate.Leaf) {
		t.Errorf("after the name was reused the agent is told %v", revoked)
	}
}

func TestHostsAreListedInPages(t *testing.T) {
	s := newSite(t, 1, fsm.MaxLevel)
	s.join("n10")
	s.enrollHost(s.newMachine(), "n2", enroll.TokenOptions{Role: enroll.Node})
	s.removeHost("gone")
	var names []string
	for page := (&apiv1.Page{Size: 2}); ; {
		answer, err := s.admin.Hosts().ListHosts(t.Context(), &apiv1.ListHostsRequest{Page: page})
		if err != nil {
			t.Fatal(err)
		}
		for _, host := range answer.Hosts {
			names = append(names, host.Name)
		}
		if page.Token = answer.NextPageToken; page.Token == "" {
			break
		}
	}
	if want := []string{"c1", "n2", "n10"}; !slices.Equal(names, want) {
		t.Errorf("got %v, want %v", names, want)
	}
}
