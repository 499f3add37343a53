package certs

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/pem"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/ops/pki"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

// echoTasks answer each line of input with their node and restart count.
const echoTasks = `while read -r word; do echo "$word on $SLURMD_NODENAME, restarts ${SLURM_RESTART_COUNT:-0}"; done`

// exchange sends a word through srun to both tasks, and waits for both answers from the first attempt.
func (c *command) exchange(word string) {
	c.site.t.Helper()
	must(fmt.Fprintln(c.stdin, word))
	c.awaitOutput(word + " on n1, restarts 0")
	c.awaitOutput(word + " on n2, restarts 0")
}

func TestAttachedJobOutlivesCertificatesAndTheCA(t *testing.T) {
	t.Parallel()
	s := up(t, "--nodes", "3")
	daemons := []string{"c1", "c2", "c3", "n1", "n2"}
	pids := map[string]int{}
	for _, daemon := range daemons {
		pids[daemon] = s.Process(daemon).Pid
	}
	s.importKey()
	events := s.start("muster", "events")
	srun := s.start("slurm/srun", "-N2", "-w", "n[1-2]", "sh", "-c", echoTasks)
	srun.exchange("start")
	sattach := s.start("slurm/sattach", "1.0")

	s.setLifetime(10)
	s.awaitRenewals(4, daemons...)
	srun.exchange("renewed")
	sattach.awaitOutput("renewed on n2")

	// With long-lived certificates srun keeps its tokens, so the rotation retires tokens that are in use.
	s.setLifetime(0)
	s.muster("certs", "renew")
	srun.exchange("long-lived")
	old := s.connectWithOldCA()

	s.Dev("kill", "n3") // A stopped agent may leave a lease keeper, which follows the rotation.
	out := s.Run(s.Dir, "muster", "certs", "rotate-ca", "--wait", "1s")
	if out.Code != 1 || !strings.Contains(out.Stderr, "n3") || !strings.Contains(out.Stderr, "--skip") {
		t.Fatalf("a rotation with a stopped node: %+v", out)
	}
	leader := s.Leader()
	s.muster("cluster", "transfer")
	s.Eventually(patience, "another controller leads", func() bool { return s.Leader() != leader && s.Leader() != "" })
	s.Eventually(patience, "only n3 lags", func() bool { return len(s.status().Lagging) == 1 })
	if status := s.status(); status.Phase != apiv1.RotationPhase_ROTATION_PHASE_DISTRIBUTING || status.Lagging[0].Name != "n3" {
		t.Fatalf("the rotation does not wait for n3: %v", status)
	}
	s.muster("certs", "rotate-ca", "--skip", "n3")
	s.awaitOnlyCA(s.status().NewCaPin, daemons...)
	srun.exchange("rotated")
	old.wantRefused(s)
	s.wantKeyOnlyInTLSDirectories()
	for _, daemon := range daemons {
		if pid := s.Process(daemon).Pid; pid != pids[daemon] {
			t.Errorf("%s was restarted", daemon)
		}
	}

	// While n2's agent is down its lease keeper must follow another rotation. The commands must then connect anew, to
	// servers whose CA they have never seen.
	s.muster("nodes", "remove", "n3")
	s.Dev("stop", "n2")
	s.muster("certs", "rotate-ca")
	s.awaitOnlyCA(s.status().NewCaPin, daemons...)
	s.Dev("start", "n2")
	for _, controller := range []string{"c1", "c2", "c3"} {
		s.Dev("stop", controller)
		s.Dev("start", controller)
	}
	srun.exchange("reconnected")
	sattach.awaitOutput("reconnected on n2")
	if err := srun.stdin.Close(); err != nil {
		t.Fatal(err)
	}
	if err := srun.process.Wait(); err != nil {
		t.Errorf("srun: %v", err)
	}
	s.WaitState(patience, "1", "COMPLETED")
	events.awaitOutput("COMPLETED")
}

// oldCredentials come from the cluster's first CA. They are valid for years, so only its retirement can end them.
type oldCredentials struct {
	identity *pki.Identity
	tokens   *nodev1.VouchResponse
	// connected has an open connection to each controller.
	connected *client.Client
}

func (s *site) connectWithOldCA() oldCredentials {
	s.t.Helper()
	old := oldCredentials{identity: must(s.firstCA().Issue("c9", rpc.RoleController)), tokens: s.Vouch()}
	old.connected = s.dialWith(old.identity)
	for _, address := range old.tokens.Controllers {
		if err := getCluster(s.t.Context(), old.connected, address); err != nil {
			s.t.Fatalf("before the rotation: %v", err)
		}
	}
	must(s.dialWithToken(old.tokens).Cluster().GetCluster(s.t.Context(), &apiv1.GetClusterRequest{}))
	return old
}

// dialWith returns a client that shows the certificate whatever the server asks for, and accepts any server.
func (s *site) dialWith(identity *pki.Identity) *client.Client {
	config := &tls.Config{
		InsecureSkipVerify:   true,
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &identity.Certificate, nil },
	}
	c := client.OpenDirect(client.Direct{TLS: config, NodeTLS: config})
	s.t.Cleanup(c.Close)
	return c
}

func (s *site) dialWithToken(tokens *nodev1.VouchResponse) *client.Client {
	config := &tls.Config{InsecureSkipVerify: true}
	c := client.OpenDirect(client.Direct{Controllers: tokens.Controllers, TLS: config, NodeTLS: config, Token: tokens.Token, AgentToken: tokens.AgentToken})
	s.t.Cleanup(c.Close)
	return c
}

func getCluster(ctx context.Context, c *client.Client, address string) error {
	_, err := apiv1connect.NewClusterServiceClient(c.Peer(address)).GetCluster(ctx, &apiv1.GetClusterRequest{})
	return err
}

func (old oldCredentials) wantRefused(s *site) {
	t, ctx := s.t, s.t.Context()
	t.Helper()
	members := must(s.api.Cluster().GetCluster(ctx, &apiv1.GetClusterRequest{})).Members
	for _, member := range members {
		s.Eventually(patience, member.Name+" closes the old connection", func() bool { return getCluster(ctx, old.connected, member.ApiAddress) != nil })
		for _, address := range []string{member.ApiAddress, member.RaftAddress} {
			if err := handshake(old.identity, address); !strings.Contains(fmt.Sprint(err), "remote error: tls") {
				t.Errorf("a handshake with the old CA's certificate at %s of %s: %v", address, member.Name, err)
			}
		}
		direct := s.dialWithToken(&nodev1.VouchResponse{Controllers: []string{member.ApiAddress}, Token: old.tokens.Token})
		if _, err := direct.Cluster().GetCluster(ctx, &apiv1.GetClusterRequest{}); errdetail.Reason(err) != rpc.ReasonUnauthenticated {
			t.Errorf("the old token at %s: %v", member.Name, err)
		}
	}
	var agent *apiv1.NodeSpec
	for _, node := range must(s.api.Cluster().ListNodes(ctx, &apiv1.ListNodesRequest{})).Nodes {
		if node.Spec.Name == "n2" {
			agent = node.Spec
		}
	}
	if err := handshake(old.identity, agent.AgentAddress); !strings.Contains(fmt.Sprint(err), "remote error: tls") {
		t.Errorf("a handshake with the old CA's certificate at an agent: %v", err)
	}
	if _, err := s.dialWithToken(old.tokens).Node(agent.AgentAddress).Status(ctx, &nodev1.StatusRequest{}); errdetail.Reason(err) != rpc.ReasonUnauthenticated {
		t.Errorf("the old token at an agent: %v", err)
	}
}

// handshake returns the server's verdict on a certificate, which TLS 1.3 delivers at the first read.
func handshake(identity *pki.Identity, address string) error {
	conn, err := tls.Dial("tcp", address, &tls.Config{
		InsecureSkipVerify:   true,
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &identity.Certificate, nil },
	})
	if err != nil {
		return err
	}
	defer conn.Close()
	if err := conn.SetDeadline(time.Now().Add(patience)); err != nil {
		return err
	}
	_, err = conn.Read(make([]byte, 1))
	return err
}

// wantKeyOnlyInTLSDirectories checks that each controller has the CA's key for backups, and that no Raft log, snapshot,
// log file or agent has it.
func (s *site) wantKeyOnlyInTLSDirectories() {
	s.t.Helper()
	for _, controller := range []string{"c1", "c2", "c3"} {
		if pin := must(pki.LoadCA(s.tlsDir(controller))).Pin().String(); pin != s.status().NewCaPin {
			s.t.Errorf("%s holds the key of CA %s", controller, pin)
		}
	}
	keyPEM := must(os.ReadFile(filepath.Join(s.tlsDir("c1"), "ca-key.pem")))
	key, _ := pem.Decode(keyPEM)
	secondLine := bytes.Split(keyPEM, []byte("\n"))[2]
	err := filepath.WalkDir(s.Dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() || must(filepath.Match(filepath.Join(s.Dir, "c?/tls/ca-key.pem"), path)) {
			return nil
		}
		if info, err := entry.Info(); err != nil || info.Mode()&0o111 != 0 {
			return nil // gone, or a program
		}
		if data, _ := os.ReadFile(path); bytes.Contains(data, key.Bytes) || bytes.Contains(data, secondLine) {
			s.t.Errorf("%s contains the CA's key", path)
		}
		return nil
	})
	if err != nil {
		s.t.Fatal(err)
	}
}
