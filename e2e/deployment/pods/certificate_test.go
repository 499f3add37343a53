package pods

import (
	"crypto/x509"
	"path/filepath"
	"testing"

	"github.com/muster-hpc/muster/ops/pki"
)

func TestAControllerPodKeepsTheNamesOfItsService(t *testing.T) {
	t.Parallel()
	r := newRelease(t, "cluster_name: lab\n", "c0")
	r.startControllers()
	c0 := r.controllers[0]
	tlsDir := filepath.Join(c0.Layout.ControllerDir(), "tls")
	load := func() *pki.Identity {
		identity, err := pki.Load(tlsDir)
		must(t, err)
		return identity
	}
	verify := func(name string) error {
		identity := load()
		_, err := identity.Certificate.Leaf.Verify(x509.VerifyOptions{DNSName: name, Roots: identity.Roots})
		return err
	}
	restartWith := func(names string) {
		c0.terminate()
		c0.Env = []string{"MUSTER_TLS_NAMES=" + names}
		c0.start()
		r.awaitReady(c0)
	}

	t.Log("A member gets the names at an upgrade, from the CA in force and not from the Secret's.")
	c0.Must("muster certs rotate-ca")
	restartWith("lab-api.hpc.svc,10.0.0.200,former.invalid")
	for _, name := range []string{"c0", "lab-api.hpc.svc", "10.0.0.200", "former.invalid"} {
		must(t, verify(name))
	}

	t.Log("A renewal keeps them, and a restart with the same names keeps the certificate.")
	issued := load().Certificate.Leaf
	c0.Must("muster certs rotate-ca")
	renewed := load().Certificate.Leaf
	if renewed.Equal(issued) {
		t.Fatal("the rotation has not renewed the certificate")
	}
	must(t, verify("lab-api.hpc.svc"))
	restartWith("10.0.0.200,former.invalid,lab-api.hpc.svc")
	if !load().Certificate.Leaf.Equal(renewed) {
		t.Error("the certificate was replaced although it had the names")
	}

	t.Log("A name that is taken out leaves the certificate.")
	restartWith("lab-api.hpc.svc")
	must(t, verify("lab-api.hpc.svc"))
	if verify("former.invalid") == nil {
		t.Error("the certificate still has the former name")
	}
}
