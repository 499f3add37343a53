package certs

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/ops/pki"
	"github.com/muster-hpc/muster/rpc"
)

func TestClusterComesBackAfterAllItsCertificatesExpired(t *testing.T) {
	t.Parallel()
	s := up(t, "--nodes", "2")
	daemons := []string{"n1", "n2", "c1", "c2", "c3"}
	s.importKey()
	s.setLifetime(10)
	s.awaitRenewals(1, daemons...)
	for _, daemon := range daemons {
		s.Dev("stop", daemon)
	}
	for _, daemon := range daemons {
		expiry := s.identity(daemon).Certificate.Leaf.NotAfter
		s.Eventually(patience, daemon+"'s certificate expires", func() bool { return time.Since(expiry) > time.Second })
	}
	s.Dev("up")
	if out := s.Must(s.Dir, "srun", "-N2", "echo", "back"); out != "back\nback" {
		t.Errorf("srun printed %q", out)
	}
}

func TestClusterWithoutTheCAKeyIsWarnedAndCanHandItOver(t *testing.T) {
	t.Parallel()
	s := up(t, "--nodes", "1", "--controllers", "1")
	if out := s.muster("cluster", "status"); strings.Contains(out, "certificate") {
		t.Errorf("a warning years ahead:\n%s", out)
	}
	if out := s.Run(s.Dir, "muster", "certs", "renew"); out.Code != 1 || !strings.Contains(out.Stderr, "import-key") {
		t.Errorf("a renewal without the key: %+v", out)
	}

	// The site replaces the node's key and certificate itself, with one that lasts a day.
	ca, key := s.firstCA(), must(pki.NewHostKey())
	certPEM := must(ca.Sign(must(key.CSR()), pki.Subject{Name: "n1", Role: rpc.RoleNode, Lifetime: 24 * time.Hour}))
	if err := must(pki.NewIdentity(ca.PEM(), certPEM, key.PEM())).Save(s.tlsDir("n1")); err != nil {
		t.Fatal(err)
	}
	s.Eventually(patience, "cluster status warns", func() bool {
		out := s.muster("cluster", "status")
		return strings.Contains(out, "certificates of n1 expire") && strings.Contains(out, "muster certs import-key")
	})

	wrongKey := filepath.Join(t.TempDir(), "key.pem")
	if err := os.WriteFile(wrongKey, key.PEM(), 0o600); err != nil {
		t.Fatal(err)
	}
	if out := s.Run(s.Dir, "muster", "certs", "import-key", wrongKey); out.Code != 1 || !strings.Contains(out.Stderr, "does not belong") {
		t.Errorf("another key: %+v", out)
	}
	s.importKey()
	s.muster("certs", "renew", "n1")
	if left := time.Until(s.identity("n1").Certificate.Leaf.NotAfter); left < pki.DefaultHostLifetime-time.Hour {
		t.Errorf("the renewed certificate lasts %v", left)
	}
	if out := s.muster("cluster", "status"); strings.Contains(out, "certificate") {
		t.Errorf("the warning stays:\n%s", out)
	}
}
