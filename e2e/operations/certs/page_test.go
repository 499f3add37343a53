package certs

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/e2e/deployment/hosts"
)

func TestCertificatesPage(t *testing.T) {
	if _, err := exec.LookPath("openssl"); err != nil || os.Geteuid() != 0 {
		t.Skip("the page needs root and openssl")
	}
	t.Parallel()
	site := hosts.OnLoopback(t)
	c1 := site.Host("c1")
	tokens := c1.Init("--no-jobs").Tokens
	site.Host("n1").Must("muster join " + tokens.Node)
	site.Eventually("all daemons have reported", func() bool { return strings.Count(c1.Must("muster certs"), "valid") == 3 })
	site.RunPage("docs/operator/certificates.md")

	n2 := site.Host("n2")
	if out := n2.Run("muster join " + tokens.Node); out.Code == 0 || !strings.Contains(out.Stderr, "rotated") {
		t.Errorf("a join with a token from before the rotation: %+v", out)
	}
	c1.Must("muster join-token create --role node")
	n2.Must("muster join " + site.Token("node"))
	if out := c1.Must("srun -N2 echo ok"); strings.Count(out, "ok") != 2 {
		t.Errorf("a job under the site's CA printed %q", out)
	}
}
