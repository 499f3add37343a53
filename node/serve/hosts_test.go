package serve

import (
	"crypto/tls"
	"crypto/x509"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/ops/pki"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/muster/node/v1/nodev1connect"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

// informedHost is node n1 with rules about other hosts. Job 1 has the nodes n1 and n2.
type informedHost struct {
	*stand
	access *apiv1.HostAccess
}

func (h informedHost) HostAccess() *apiv1.HostAccess { return h.access }
func (h informedHost) HostAccessTime() time.Time     { return time.Now().Add(-time.Minute) }
func (h informedHost) JobHasNode(job uint32, node string) bool {
	return job == 1 && slices.Contains([]string{"n1", "n2"}, node)
}

// hostSite issues certificates and serves informed hosts.
type hostSite struct {
	t  *testing.T
	ca *pki.CA
}

func newHostSite(t *testing.T) hostSite {
	ca, err := pki.NewCA("test")
	if err != nil {
		t.Fatal(err)
	}
	return hostSite{t, ca}
}

func (s hostSite) issue(name string) *pki.Identity {
	identity, err := s.ca.Issue(name, rpc.RoleNode)
	if err != nil {
		s.t.Fatal(err)
	}
	return identity
}

// serve starts n1 with a step of job 1, and returns its URL.
func (s hostSite) serve(access *apiv1.HostAccess, owner *apiv1.JobOwner) string {
	host := informedHost{&stand{changed: make(chan struct{}), steps: map[uint32]*Step{0: {Attempt: 1, Owner: owner}}, where: Place{Owner: owner}}, access}
	identity, log := s.issue("n1"), slog.New(slog.DiscardHandler)
	guard := &rpc.Guard{Verifier: rpc.NewVerifier(func() *x509.CertPool { return identity.Roots }, nodev1.TokenAudience_TOKEN_AUDIENCE_AGENTS, nil), Settings: host.Settings, Log: log}
	server := httptest.NewUnstartedServer(NewRelay(host, Handler(host, guard, log), log))
	server.TLS = identity.ServerTLS()
	server.StartTLS()
	s.t.Cleanup(server.Close)
	return server.URL
}

// tryAsUser reads from and writes to job 1 as a user whom a host authenticated, and returns the reasons of the refusals.
func (s hostSite) tryAsUser(url string, host *pki.Identity, user *apiv1.JobOwner) (read, write string) {
	now := time.Now()
	token, err := rpc.SignToken(&nodev1.UserToken{
		Uid: user.Uid, User: user.User, Node: host.Name(), Audience: nodev1.TokenAudience_TOKEN_AUDIENCE_AGENTS,
		Issued: timestamppb.New(now), Expires: timestamppb.New(now.Add(time.Hour)),
	}, host.Certificate)
	if err != nil {
		s.t.Fatal(err)
	}
	transport := &http.Transport{TLSClientConfig: rpc.CheckingTLS(host.Roots, rpc.RoleNode, "n1")}
	defer transport.CloseIdleConnections()
	service := nodev1connect.NewNodeServiceClient(connect.NewClient(connecthttp.NewTransport(&http.Client{Transport: transport}, url)))
	reason := func(err error) string {
		if err != nil && errdetail.Reason(err) == "" {
			s.t.Fatal(err)
		}
		return errdetail.Reason(err)
	}
	ctx, info := connect.NewClientContext(s.t.Context())
	info.RequestHeader().Set("Authorization", "Bearer "+token)
	_, err = service.GetUsage(ctx, &nodev1.GetUsageRequest{JobId: 1, StepId: new(uint32)})
	read = reason(err)
	_, err = service.WriteInput(ctx, &nodev1.WriteInputRequest{JobId: 1, Data: []byte("x")})
	return read, reason(err)
}

func TestUntrustedHostsReachOnlyTheOperatorJobsThatTheyRun(t *testing.T) {
	var (
		root      = &apiv1.JobOwner{Uid: 0, User: "root"}
		admin     = &apiv1.JobOwner{Uid: 500, User: "ada"}
		operator  = &apiv1.JobOwner{Uid: 700, User: "olga"}
		disguised = &apiv1.JobOwner{Uid: 700, User: "somebody"}
		eva       = &apiv1.JobOwner{Uid: 1000, User: "eva"}
	)
	const untrusted = rpc.ReasonHostNotTrusted
	s := newHostSite(t)
	for _, c := range []struct {
		what          string
		trusted       []string
		from          string
		caller, owner *apiv1.JobOwner
		read, write   string
	}{
		{"root on a trusted host, a user's job", []string{"login1"}, "login1", root, eva, "", ReasonNotOwner},
		{"root on an untrusted host, a user's job", nil, "n2", root, eva, untrusted, untrusted},
		{"an admin on an untrusted host, a user's job", nil, "n2", admin, eva, untrusted, untrusted},
		{"an operator on an untrusted host, a user's job", nil, "n2", operator, eva, untrusted, untrusted},
		{"a user on any host", []string{"n1"}, "n3", eva, eva, "", ""},
		{"root's job from its other node", nil, "n2", root, root, "", ""},
		{"root's job from a host outside it", nil, "n3", root, root, untrusted, untrusted},
		{"root's job on a trusted node", []string{"n1"}, "n2", root, root, "", untrusted},
		{"an operator's uid under another name", nil, "n3", disguised, operator, untrusted, untrusted},
	} {
		url := s.serve(&apiv1.HostAccess{RequireTrust: true, TrustedHosts: c.trusted, OperatorUsers: []string{"olga"}}, c.owner)
		if read, write := s.tryAsUser(url, s.issue(c.from), c.caller); read != c.read || write != c.write {
			t.Errorf("%s: reading gives [%s] and writing [%s], want [%s] and [%s]", c.what, read, write, c.read, c.write)
		}
	}
}

func TestRemovedHostsAreRefusedByOtherAgents(t *testing.T) {
	s := newHostSite(t)
	eva := &apiv1.JobOwner{Uid: 1000, User: "eva"}
	successor := s.issue("n3")
	url := s.serve(&apiv1.HostAccess{RevokedHosts: []*apiv1.RevokedHost{
		{Name: "n2"}, {Name: "n3", AgentKey: rpc.KeyFingerprint(successor.Certificate.Leaf)},
	}}, eva)
	for host, want := range map[*pki.Identity]string{
		s.issue("n2"): rpc.ReasonHostRemoved, s.issue("n3"): rpc.ReasonHostRemoved, successor: "", s.issue("n4"): "",
	} {
		if got, _ := s.tryAsUser(url, host, eva); got != want {
			t.Errorf("a user of %s gets [%s], want [%s]", host.Name(), got, want)
		}
		transport := &http.Transport{TLSClientConfig: host.ClientTLS(rpc.RoleNode, "n1")}
		defer transport.CloseIdleConnections()
		peer := nodev1connect.NewPeerServiceClient(connect.NewClient(connecthttp.NewTransport(&http.Client{Transport: transport}, url)))
		if _, err := peer.Lease(t.Context(), &nodev1.LeaseRequest{}); errdetail.Reason(err) != want {
			t.Errorf("the agent of %s gets %v, want [%s]", host.Name(), err, want)
		}
	}
}

func TestARemovedNameIsAcceptedOnlyForAControllerWithACertificateFromAfterTheRemoval(t *testing.T) {
	rules := hostRules{informedHost{&stand{}, &apiv1.HostAccess{RevokedHosts: []*apiv1.RevokedHost{{Name: "c1"}}}}}
	fresh := newHostSite(t).issue("c1").Certificate.Leaf.NotBefore
	if !pki.IssueTime(fresh).Equal(fresh.Add(certificateBackdate)) {
		t.Fatal("certificateBackdate is not what pki uses")
	}
	for credential, want := range map[rpc.Credential]string{
		{Name: "c1", Key: "k", Role: rpc.RoleController, NotBefore: fresh}:                 "",
		{Name: "c1", Key: "k", Role: rpc.RoleController, NotBefore: fresh.Add(-time.Hour)}: rpc.ReasonHostRemoved,
		{Name: "c1", Key: "k", Role: rpc.RoleNode, NotBefore: fresh}:                       rpc.ReasonHostRemoved,
	} {
		if err := rules.CheckCredential(t.Context(), credential); errdetail.Reason(err) != want {
			t.Errorf("%v gets %v, want [%s]", credential, err, want)
		}
	}
}

func TestTheRelayRefusesARemovedNode(t *testing.T) {
	s := newHostSite(t)
	relay := NewRelay(informedHost{&stand{}, &apiv1.HostAccess{RevokedHosts: []*apiv1.RevokedHost{{Name: "n2"}}}}, nil, slog.New(slog.DiscardHandler))
	defer relay.Close()
	chain := []*x509.Certificate{s.issue("n2").Certificate.Leaf}
	request := httptest.NewRequest(http.MethodConnect, "127.0.0.1:1", nil)
	request.TLS = &tls.ConnectionState{PeerCertificates: chain, VerifiedChains: [][]*x509.Certificate{chain}}
	answer := httptest.NewRecorder()
	relay.ServeHTTP(answer, request)
	if answer.Code != http.StatusForbidden || !strings.Contains(answer.Body.String(), "was removed") {
		t.Errorf("got %d %s", answer.Code, answer.Body)
	}
}
