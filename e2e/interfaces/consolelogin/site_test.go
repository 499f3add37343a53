package consolelogin

import (
	"context"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

// siteHost is never looked up: the site's browser dials the console's address.
const (
	siteHost = "console.example"
	siteURL  = "https://" + siteHost
)

func TestTheConfigurationFileGivesTheConsoleAnAddressACertificateAndAClientSecret(t *testing.T) {
	c := cluster.Up(t, "--controllers", "1", "--nodes", "1")
	awaitLink(c, "https://")
	_, port, _ := net.SplitHostPort(strings.TrimPrefix(newLink(t, c).consoles()[0], "https://"))
	address := net.JoinHostPort("127.0.0.2", port)
	roots := writeSiteCertificate(t, c)
	restartWithConfiguration(t, c, fmt.Sprintf("console-listen: %s\nconsole-url: %s\nconsole-tls-cert: %[3]s/site.crt\n"+
		"console-tls-key: %[3]s/site.key\nconsole-oidc-secret-file: %[3]s/client-secret\n", address, siteURL, c.Dir))
	awaitLink(c, siteURL+"/login#")

	b := newSiteBrowser(t, c, address, roots)
	b.logIn(newLink(t, c))
	b.want("a page under the site's certificate", b.get(siteURL+somePage), http.StatusOK)

	key := newKey(t)
	g := grant{issuer: startIssuer(t, c, key, "right"), user: "nobody", expiry: time.Now().Add(time.Hour), key: key}
	signIn := func() answer { return b.signIn(siteURL, g, func(*grant) {}) }
	if got := signIn(); got.StatusCode != http.StatusUnauthorized || !strings.Contains(got.text, "cannot read its client secret") {
		t.Errorf("without the secret's file: status %d\n%s", got.StatusCode, got.text)
	}
	c.Script("client-secret", "outdated-secret\n")
	got := signIn()
	namesRemedy := strings.Contains(got.text, "secret and redirect URI")
	if got.StatusCode != http.StatusUnauthorized || !namesRemedy || strings.Contains(got.text, "outdated-secret") {
		t.Errorf("with a wrong secret: status %d\n%s", got.StatusCode, got.text)
	}
	c.Script("client-secret", "right\n")
	b.want("a sign-in with the right secret", signIn(), http.StatusSeeOther)
}

func awaitLink(c *cluster.Cluster, prefix string) {
	c.Eventually(patience, "a link begins with "+prefix, func() bool { return strings.HasPrefix(c.Run(c.Dir, "muster", "console").Stdout, prefix) })
}

// writeSiteCertificate writes site.crt and site.key, and returns the roots that trust them and not the cluster's CA.
func writeSiteCertificate(t *testing.T, c *cluster.Cluster) *x509.CertPool {
	key := newKey(t)
	template := &x509.Certificate{DNSNames: []string{siteHost}, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour)}
	certificate, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	certificatePEM := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certificate})
	c.Script("site.crt", string(certificatePEM))
	c.Script("site.key", string(pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(key)})))
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(certificatePEM)
	return roots
}

// restartWithConfiguration starts c1 through a script that adds --config, which `muster dev` does not pass.
func restartWithConfiguration(t *testing.T, c *cluster.Cluster, yaml string) {
	if err := os.Mkdir(filepath.Join(c.Dir, "wrapped"), 0o755); err != nil {
		t.Fatal(err)
	}
	controller, file := filepath.Join(cluster.Bin(t), "muster-controller"), c.Script("controller.yaml", yaml)
	wrapper := c.Script("wrapped/muster-controller", fmt.Sprintf("#!/bin/sh\nexec '%s' --config '%s' \"$@\"\n", controller, file))
	c.Dev("stop", "c1")
	c.Dev("start", "--bin", filepath.Dir(wrapper), "c1")
}

func newSiteBrowser(t *testing.T, c *cluster.Cluster, address string, roots *x509.CertPool) browser {
	b := newBrowser(t, c)
	transport := b.client.Transport.(*http.Transport)
	transport.TLSClientConfig.RootCAs = roots
	transport.DialContext = func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, address)
	}
	return b
}
