package server

import (
	"bytes"
	"context"
	"crypto/tls"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/access"
	"github.com/muster-hpc/muster/ops/pki"
	"github.com/muster-hpc/muster/ops/pki/enroll"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	peerv1 "github.com/muster-hpc/muster/proto/muster/peer/v1"
	"github.com/muster-hpc/muster/proto/muster/peer/v1/peerv1connect"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

// site is a cluster that hosts can join. Only c1 has the CA's key at first.
type site struct {
	*cluster
	// admin has c1's certificate.
	admin *client.Client
}

func newSite(t *testing.T, controllers int, featureLevel uint32) site {
	t.Helper()
	c := newClusterIn(t, t.TempDir(), controllers, featureLevel)
	dir := filepath.Join(c.tlsRoot, "c1")
	if err := c.ca.Save(dir); err != nil {
		t.Fatal(err)
	}
	admin, err := enroll.DialAsController(c.members[0].address, dir)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(admin.Close)
	s := site{c, admin}
	s.reloadCertificates()
	return s
}

// reloadCertificates makes the controllers notice changed files, as a daemon does every few seconds.
func (s site) reloadCertificates() {
	s.t.Helper()
	for _, member := range s.members {
		if err := member.config.Identity.Reload(); err != nil {
			s.t.Fatal(err)
		}
	}
}

func (s site) createToken(options enroll.TokenOptions) enroll.Token {
	s.t.Helper()
	token, _, err := enroll.CreateToken(s.t.Context(), s.admin, options)
	if err != nil {
		s.t.Fatal(err)
	}
	parsed, err := enroll.ParseToken(token.Text())
	if err != nil {
		s.t.Fatal(err)
	}
	return parsed
}

// machine is a host's disk.
type machine struct{ root string }

func (s site) newMachine() machine { return machine{s.t.TempDir()} }

func (m machine) agentDir() string      { return filepath.Join(m.root, "agent", "tls") }
func (m machine) controllerDir() string { return filepath.Join(m.root, "controller", "tls") }

func (s site) tryJoin(m machine, name string, token enroll.Token) (*enroll.Result, error) {
	return enroll.Join(s.t.Context(), enroll.Request{Token: token, Name: name, AgentTLSDir: m.agentDir(), ControllerTLSDir: m.controllerDir()})
}

// enrollHost joins a host with a new token, and returns its agent's identity.
func (s site) enrollHost(m machine, name string, options enroll.TokenOptions) *pki.Identity {
	s.t.Helper()
	if _, err := s.tryJoin(m, name, s.createToken(options)); err != nil {
		s.t.Fatal(err)
	}
	return s.load(m.agentDir())
}

func (s site) load(dir string) *pki.Identity {
	s.t.Helper()
	identity, err := pki.Load(dir)
	if err != nil {
		s.t.Fatal(err)
	}
	return identity
}

func (s site) changeHosts(request *apiv1.ChangeHostsRequest) {
	s.t.Helper()
	request.RequestId = client.NewRequestID()
	if _, err := s.admin.Hosts().ChangeHosts(s.t.Context(), request); err != nil {
		s.t.Fatal(err)
	}
}

func (s site) removeHost(name string) {
	s.t.Helper()
	s.changeHosts(&apiv1.ChangeHostsRequest{Names: []string{name}, Change: &apiv1.ChangeHostsRequest_Remove{Remove: true}, UnknownOk: true})
}

// asHost returns a client with a host's certificate.
func (s site) asHost(identity *pki.Identity, at ...*fakeReplica) *client.Client {
	return s.direct(identity.ClientTLS(rpc.RoleController, ""), "", at...)
}

// asUserOn returns a client with the token that a host's agent issues for a user.
func (s site) asUserOn(host *pki.Identity, uid uint32, name string) *client.Client {
	s.t.Helper()
	now := time.Now()
	token, err := rpc.SignToken(&nodev1.UserToken{
		Uid: uid, Gid: uid, User: name, Node: host.Name(), Audience: nodev1.TokenAudience_TOKEN_AUDIENCE_CONTROLLERS,
		Issued: timestamppb.New(now), Expires: timestamppb.New(now.Add(time.Hour)),
	}, host.Certificate)
	if err != nil {
		s.t.Fatal(err)
	}
	return s.direct(rpc.CheckingTLS(host.Roots, rpc.RoleController, ""), token)
}

func (s site) listNodes(c *client.Client) error {
	_, err := c.Cluster().ListNodes(s.t.Context(), &apiv1.ListNodesRequest{})
	return err
}

func wantReason(t testing.TB, what string, err error, reason string) {
	t.Helper()
	if errdetail.Reason(err) != reason || (reason == "") != (err == nil) {
		t.Errorf("%s: got %v [%s], want [%s]", what, err, errdetail.Reason(err), reason)
	}
}

// registry returns the hosts and tokens as text.
func (s site) registry() string {
	s.t.Helper()
	hosts, err := s.admin.Hosts().ListHosts(s.t.Context(), &apiv1.ListHostsRequest{Removed: true})
	if err != nil {
		s.t.Fatal(err)
	}
	tokens, err := s.admin.Hosts().ListJoinTokens(s.t.Context(), &apiv1.ListJoinTokensRequest{})
	if err != nil {
		s.t.Fatal(err)
	}
	return fmt.Sprint(hosts.Hosts, tokens.Tokens)
}

func TestEachRoleGetsItsCertificatesAndOnlyAControllerTheCAKey(t *testing.T) {
	s := newSite(t, 1, fsm.MaxLevel)
	var secrets [][]byte
	for _, role := range []enroll.Role{enroll.Node, enroll.Login, enroll.Controller} {
		m, name, token := s.newMachine(), "a-"+enroll.RoleName(role), s.createToken(enroll.TokenOptions{Role: role})
		secrets = append(secrets, token.Secret)
		result, err := s.tryJoin(m, name, token)
		if err != nil {
			t.Fatal(err)
		}
		isController := role == enroll.Controller
		if result.ClusterID != "cluster-1" || result.ClusterName != "test" || len(result.Members) != 1 || result.Host.Trusted != isController {
			t.Errorf("%s: %+v", name, result)
		}
		agent := s.load(m.agentDir())
		wantReason(t, name+" calls", s.listNodes(s.asHost(agent)), "")
		if agent.Name() != name || agent.Role() != rpc.RoleNode {
			t.Errorf("%s got the certificate of %s %s", name, agent.Role(), agent.Name())
		}
		if _, err := pki.LoadCA(m.controllerDir()); (err == nil) != isController {
			t.Errorf("%s loads the CA's key: %v", name, err)
		}
		before := s.registry()
		if _, err := s.tryJoin(m, name, token); err != nil || s.registry() != before || !bytes.Equal(s.load(m.agentDir()).KeyPEM, agent.KeyPEM) {
			t.Errorf("%s joins again: %v; the registry was %s and is %s", name, err, before, s.registry())
		}
	}
	key, err := s.ca.KeyPEM()
	if err != nil {
		t.Fatal(err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, secret := range append(secrets, bytes.Split(key, []byte("\n"))[1]) {
		if bytes.Contains(bytes.Join(s.entries, nil), secret) {
			t.Errorf("the log contains the secret %q", secret)
		}
	}
}

func TestANodeTokenYieldsNoControllerCertificate(t *testing.T) {
	s := newSite(t, 1, fsm.MaxLevel)
	request := &apiv1.EnrollRequest{Secret: s.createToken(enroll.TokenOptions{Role: enroll.Node}).Secret, Name: "n1", Role: enroll.Node}
	for _, csr := range []*[]byte{&request.AgentCsr, &request.ControllerCsr} {
		key, err := pki.NewHostKey()
		if err != nil {
			t.Fatal(err)
		}
		if *csr, err = key.CSR(); err != nil {
			t.Fatal(err)
		}
	}
	answer, err := s.admin.Enrollment().Enroll(t.Context(), request)
	if err != nil || answer.ControllerCertificate != nil || answer.CaKeyPem != nil {
		t.Errorf("got %v, %v", answer, err)
	}
}

func TestRefusedJoinsNameTheCauseAndChangeNothing(t *testing.T) {
	s := newSite(t, 1, fsm.MaxLevel)
	s.join("old7") // a node that has no record in the registry
	s.enrollHost(s.newMachine(), "login1", enroll.TokenOptions{Role: enroll.Login})
	valid := s.createToken(enroll.TokenOptions{Role: enroll.Node})
	expired := s.createToken(enroll.TokenOptions{Role: enroll.Node, Lifetime: time.Second})
	revoked := s.createToken(enroll.TokenOptions{Role: enroll.Node})
	if _, err := s.admin.Hosts().RevokeJoinToken(t.Context(), &apiv1.RevokeJoinTokenRequest{RequestId: client.NewRequestID(), Id: revoked.ID()}); err != nil {
		t.Fatal(err)
	}
	<-time.After(time.Until(expired.Expires.Add(time.Second))) // the text has whole seconds
	extended, promoted, guessed, forgotten, foreign := expired, valid, valid, expired, valid
	extended.Expires = time.Now().Add(time.Hour)
	promoted.Role = enroll.Controller
	guessed.Secret, forgotten.Secret = []byte("guess"), []byte("pruned")
	foreign.CAPin[0]++

	before := s.registry()
	for _, c := range []struct {
		what, name string
		token      enroll.Token
		cause      string
	}{
		{"expired", "n1", expired, "expired at"},
		{"expiry edited", "n1", extended, "expired at"},
		{"expired and pruned", "n1", forgotten, "expired at"},
		{"revoked", "n1", revoked, "was revoked"},
		{"role edited", "n1", promoted, "admits a compute node, not a controller"},
		{"unknown", "n1", guessed, "does not know this join token"},
		{"wrong CA", "n1", foreign, "its CA is not the one that the token pins"},
		{"a host's name", "login1", valid, "already has a login host named login1"},
		{"a host's name in another case", "LOGIN1", valid, "already has a login host named login1"},
		{"an unregistered node's name", "Old7", valid, "already has a compute node named old7"},
		{"an unregistered controller's name", "c1", valid, "already has a controller named c1"},
		{"no name", "n[1-2]", valid, "is not a host name"},
	} {
		m := s.newMachine()
		if _, err := s.tryJoin(m, c.name, c.token); err == nil || !strings.Contains(err.Error(), c.cause) {
			t.Errorf("%s: got %v, want %q", c.what, err, c.cause)
		}
		if left, _ := os.ReadDir(m.root); len(left) > 0 || s.registry() != before {
			t.Errorf("%s left the files %v and the registry %s", c.what, left, s.registry())
		}
	}
}

// A compute node has a certificate from the pinned CA too, but must not be sent a token.
func TestTheSecretGoesOnlyToAController(t *testing.T) {
	s := newSite(t, 1, fsm.MaxLevel)
	otherCA, err := pki.NewCA("other")
	if err != nil {
		t.Fatal(err)
	}
	foreignController, err := otherCA.Issue("c1", rpc.RoleController)
	if err != nil {
		t.Fatal(err)
	}
	for _, identity := range []*pki.Identity{s.issue("n9", rpc.RoleNode), foreignController} {
		var enrolments atomic.Int32
		impostor := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path != apiv1connect.EnrollmentServiceGetAuthorityProcedure {
				enrolments.Add(1)
				http.Error(w, "no", http.StatusForbidden)
				return
			}
			answer, _ := proto.Marshal(&apiv1.GetAuthorityResponse{CaPem: append(bytes.Clone(otherCA.PEM()), s.ca.PEM()...)})
			w.Header().Set("Content-Type", "application/proto")
			_, _ = w.Write(answer)
		}))
		impostor.TLS = &tls.Config{Certificates: []tls.Certificate{identity.Certificate}}
		impostor.EnableHTTP2 = true
		impostor.StartTLS()
		token := s.createToken(enroll.TokenOptions{Role: enroll.Node})
		token.Controllers = []string{impostor.Listener.Addr().String()}
		_, err := s.tryJoin(s.newMachine(), "n1", token)
		impostor.Close()
		wantReason(t, "a join at "+identity.Name(), err, "WRONG_PEER")
		if enrolments.Load() > 0 {
			t.Errorf("%s %s was sent the secret", identity.Role(), identity.Name())
		}
	}
}

func TestAJoinWhoseAnswerWasLostCanBeRepeated(t *testing.T) {
	s := newSite(t, 1, fsm.MaxLevel)
	m, token := s.newMachine(), s.createToken(enroll.TokenOptions{Role: enroll.Node})
	s.members[0].loseAnswer.Store(1 << 20)
	ctx, cancel := context.WithCancel(t.Context())
	var watcher sync.WaitGroup
	watcher.Go(func() {
		defer cancel()
		for changed := s.members[0].Changed(); access.HostRecord(s.members[0].View(), "n1") == nil; changed = s.members[0].Changed() {
			select {
			case <-changed:
			case <-ctx.Done():
				return
			}
		}
	})
	_, err := enroll.Join(ctx, enroll.Request{Token: token, Name: "n1", AgentTLSDir: m.agentDir()})
	cancel()
	watcher.Wait()
	if err == nil {
		t.Fatal("the first join got an answer")
	}
	s.members[0].loseAnswer.Store(0)
	_, err = s.tryJoin(m, "n1", token)
	wantReason(t, "the second join", err, "")
}

func TestAHostOfAnotherClusterOrNameDoesNotJoin(t *testing.T) {
	s, other := newSite(t, 1, fsm.MaxLevel), newSite(t, 1, fsm.MaxLevel)
	m := s.newMachine()
	identity := s.enrollHost(m, "n1", enroll.TokenOptions{Role: enroll.Node})
	if _, err := other.tryJoin(m, "n1", other.createToken(enroll.TokenOptions{Role: enroll.Node})); err == nil || !strings.Contains(err.Error(), "another cluster") {
		t.Errorf("another cluster: %v", err)
	}
	if _, err := s.tryJoin(m, "n2", s.createToken(enroll.TokenOptions{Role: enroll.Node})); err == nil || !strings.Contains(err.Error(), "has joined as n1") {
		t.Errorf("another name: %v", err)
	}
	if !bytes.Equal(s.load(m.agentDir()).CertPEM, identity.CertPEM) {
		t.Error("the certificate was replaced")
	}
}

func TestAControllerFetchesTheCAKeyAndOnlyMembersGetIt(t *testing.T) {
	s := newSite(t, 2, fsm.MaxLevel)
	token := s.createToken(enroll.TokenOptions{Role: enroll.Node})
	token.Controllers = []string{s.members[1].address}
	_, err := s.tryJoin(s.newMachine(), "n1", token)
	wantReason(t, "a join at the controller without the key", err, "")
	if _, err := pki.LoadCA(filepath.Join(s.tlsRoot, "c2")); err != nil {
		t.Errorf("c2 did not keep the key: %v", err)
	}
	for _, identity := range []*pki.Identity{s.issue("c9", rpc.RoleController), s.issue("c2", rpc.RoleNode)} {
		service := peerv1connect.NewCAKeyServiceClient(s.asHost(identity).Peer(s.members[0].address))
		_, err := service.FetchCAKey(t.Context(), &peerv1.FetchCAKeyRequest{})
		wantReason(t, fmt.Sprint(identity.Role(), " ", identity.Name()), err, rpc.ReasonNotAllowed)
	}
	for _, name := range []string{"c1", "c2"} {
		if err := os.Remove(filepath.Join(s.tlsRoot, name, "ca-key.pem")); err != nil {
			t.Fatal(err)
		}
	}
	s.reloadCertificates()
	before := s.registry()
	_, err = s.tryJoin(s.newMachine(), "n2", token)
	wantReason(t, "a join when no controller has the key", err, "CA_KEY_MISSING")
	if s.registry() != before {
		t.Error("the host was registered without a certificate")
	}
}

func TestARemovedHostIsRefusedAndItsNameCanJoinAgain(t *testing.T) {
	for _, registered := range []bool{true, false} {
		s := newSite(t, 2, fsm.MaxLevel)
		m := s.newMachine()
		var old *pki.Identity
		if registered {
			old = s.enrollHost(m, "n1", enroll.TokenOptions{Role: enroll.Node})
		} else {
			old = s.issue("n1", rpc.RoleNode)
			if err := old.Save(m.agentDir()); err != nil {
				t.Fatal(err)
			}
		}
		s.join("n1")
		agent, user := s.asHost(old), s.asUserOn(old, 1000, "alice")
		check := func(when, reason string) {
			t.Helper()
			wantReason(t, "the agent "+when, s.listNodes(agent), reason)
			wantReason(t, "its user "+when, s.listNodes(user), reason)
		}
		check("before the removal", "")
		s.removeHost("n1")
		check("after the removal", rpc.ReasonHostRemoved)

		s.members[1].lag(true)
		successor := s.enrollHost(m, "n1", enroll.TokenOptions{Role: enroll.Node})
		_, err := s.asHost(successor).EnrollmentAt(s.members[1].address).GetAuthority(t.Context(), &apiv1.GetAuthorityRequest{})
		wantReason(t, "the successor at a controller that lags", err, rpc.ReasonBehind)
		s.members[1].lag(false)
		wantReason(t, "the successor", s.listNodes(s.asHost(successor)), "")
		check("after the name was reused", rpc.ReasonHostRemoved)
	}
}

func TestARemovedHostsOpenStreamDeliversNothingMore(t *testing.T) {
	s := newSite(t, 1, fsm.MaxLevel)
	login := s.enrollHost(s.newMachine(), "login1", enroll.TokenOptions{Role: enroll.Login})
	submitOne(t, s.user(1000, "alice"), "before")
	watcher := apiv1connect.NewJobServiceClient(s.asHost(login).Peer(s.members[0].address))
	stream, err := watcher.WatchJobs(t.Context(), &apiv1.WatchJobsRequest{})
	if err != nil {
		t.Fatal(err)
	}
	defer stream.Close()
	if _, err := stream.Receive(); err != nil {
		t.Fatal(err)
	}
	s.removeHost("login1")
	submitOne(t, s.user(1000, "alice"), "afterwards")
	for {
		message, err := stream.Receive()
		if err != nil {
			wantReason(t, "the stream", err, rpc.ReasonHostRemoved)
			return
		}
		if strings.Contains(message.String(), "afterwards") {
			t.Fatalf("the removed host was sent %v", message)
		}
	}
}

func TestARemovedControllerIsRefusedOnBothPorts(t *testing.T) {
	s := newSite(t, 1, fsm.MaxLevel)
	m := s.newMachine()
	s.enrollHost(m, "c2", enroll.TokenOptions{Role: enroll.Controller})
	check := func(what string, identity *pki.Identity, reason string) {
		t.Helper()
		wantReason(t, what+" on the API port", s.listNodes(s.asHost(identity)), reason)
		wantReason(t, what+" on the Raft port", s.members[0].server.CheckRaftPeer(identity.Certificate.Leaf), reason)
	}
	old := s.load(m.controllerDir())
	check("a controller", old, "")
	s.removeHost("c2")
	check("a removed controller", old, rpc.ReasonHostRemoved)
	s.enrollHost(m, "c2", enroll.TokenOptions{Role: enroll.Controller})
	check("its successor", s.load(m.controllerDir()), "")
	check("its predecessor", old, rpc.ReasonHostRemoved)
}

// newcomer is a member that has received a snapshot, but not yet its own announcement.
type newcomer struct{ *fakeReplica }

func (newcomer) ID() string { return "id-new" }

func TestAJoiningControllerAcceptsAKeyThatItsSnapshotPredates(t *testing.T) {
	s := newSite(t, 1, fsm.MaxLevel)
	s.enrollHost(s.newMachine(), "c2", enroll.TokenOptions{Role: enroll.Controller})
	laterKey := s.issue("c2", rpc.RoleController).Certificate.Leaf
	wantReason(t, "a current controller", s.members[0].server.CheckRaftPeer(laterKey), rpc.ReasonHostRemoved)
	joining := New(Config{Replica: newcomer{s.members[0]}})
	wantReason(t, "a joining controller", joining.CheckRaftPeer(laterKey), "")
}

func TestALeaderWithAStaleStateAcceptsASuccessorButNotTheRemovedKey(t *testing.T) {
	s := newSite(t, 1, fsm.MaxLevel)
	leader, m := s.members[0], s.newMachine()
	s.enrollHost(m, "c2", enroll.TokenOptions{Role: enroll.Controller})
	removed := s.load(m.controllerDir())
	s.removeHost("c2")
	successor := s.issue("c2", rpc.RoleController) // its join is not in the state
	check := func(what string, identity *pki.Identity, reason string) {
		t.Helper()
		wantReason(t, what+" on the Raft port", leader.server.CheckRaftPeer(identity.Certificate.Leaf), reason)
		peer := peerv1connect.NewPeerServiceClient(s.asHost(identity).Peer(leader.address))
		_, err := peer.Status(t.Context(), &peerv1.StatusRequest{})
		wantReason(t, "the greeting of "+what, err, reason)
	}
	check("an unknown key", successor, rpc.ReasonHostRemoved)

	leader.lag(true)
	s.elect(leader)
	check("the successor", successor, "")
	check("the removed key", removed, rpc.ReasonHostRemoved)

	leader.lag(false)
	s.createToken(enroll.TokenOptions{Role: enroll.Login}) // an entry of the new term
	check("an unknown key after the first commit", successor, rpc.ReasonHostRemoved)
}

func TestARestoredControllerRegistersItsNewKeys(t *testing.T) {
	s := newSite(t, 1, fsm.MaxLevel)
	dir, m := filepath.Join(s.tlsRoot, "c1"), s.newMachine()
	var agents []*pki.Identity
	for range 2 {
		agent := s.issue("c1", rpc.RoleNode)
		agents = append(agents, agent)
		if err := agent.Save(m.agentDir()); err != nil {
			t.Fatal(err)
		}
		if err := s.issue("c1", rpc.RoleController).Save(dir); err != nil {
			t.Fatal(err)
		}
		s.reloadCertificates()
		if err := enroll.RegisterController(t.Context(), s.members[0].address, dir, m.agentDir(), true); err != nil {
			t.Fatal(err)
		}
	}
	wantReason(t, "the first agent", s.listNodes(s.asHost(agents[0])), rpc.ReasonHostRemoved)
	_, _, err := enroll.CreateToken(t.Context(), s.asUserOn(agents[1], 0, "root"), enroll.TokenOptions{Role: enroll.Node})
	wantReason(t, "root on the restored host", err, "")
	if !access.RequiresTrust(s.members[0].View()) {
		t.Error("trust is not required")
	}
}
