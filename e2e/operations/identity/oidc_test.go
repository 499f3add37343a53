package identity

import (
	"crypto/rand"
	"crypto/rsa"
	"encoding/pem"
	"fmt"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"github.com/coreos/go-oidc/v3/oidc/oidctest"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

func testOIDC(t *testing.T, c *cluster.Cluster) {
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		t.Fatal(err)
	}
	provider := &oidctest.Server{PublicKeys: []oidctest.PublicKey{{PublicKey: key.Public(), KeyID: "k", Algorithm: oidc.RS256}}}
	issuer := httptest.NewTLSServer(provider)
	defer issuer.Close()
	provider.SetIssuer(issuer.URL)
	service := createToken(t, c, "beside-oidc")
	loggedIn := func(name string, lifetime time.Duration) laptop {
		claims := fmt.Sprintf(`{"iss": %q, "aud": "muster", "sub": "4711", "login": %q, "exp": %d}`, issuer.URL, name, time.Now().Add(lifetime).Unix())
		return newLaptop(t, c, "MUSTER_TOKEN="+oidctest.SignIDToken(key, "k", oidc.RS256, claims),
			"MUSTER_CONTROLLERS="+service.Controllers[0], "MUSTER_CA="+service.CAPEM)
	}
	ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: issuer.Certificate().Raw})
	configure := func(extra string) {
		section := fmt.Sprintf("settings:\n  oidc:\n    issuer: %s\n    audience: muster\n    username_claim: login\n%s    ca_pem: |\n      %s\n",
			issuer.URL, extra, strings.ReplaceAll(strings.TrimSpace(string(ca)), "\n", "\n      "))
		c.Must(c.Dir, "muster", "apply", "-f", c.Script("cluster.yaml", section))
	}

	l := loggedIn(guest, time.Hour)
	l.wantFailure("squeue", "", "no settings.oidc")
	configure("    max_role: admin\n    min_uid: 1\n")
	exported := c.Script("exported.yaml", c.Must(c.Dir, "muster", "cluster", "export"))
	c.Must(c.Dir, "muster", "apply", "--dry-run", "-f", exported)
	l.wantOutput("muster whoami", "nobody (uid 65534)")
	l.wantOutput("muster whoami", "role user, by OIDC subject 4711")
	job := l.Must(l.Dir, "sbatch", "--parsable", "--hold", "--wrap", "true")
	l.wantOutput("squeue -h -o %u -j "+job, guest)
	l.wantFailure("muster token create lasting", "", "cannot create a service token")
	loggedIn("root", time.Hour).wantFailure("squeue", "", "uid 0")
	loggedIn("0", time.Hour).wantFailure("squeue", "", "no user named")
	loggedIn(guest, -time.Minute).wantFailure("squeue", "", "has expired")

	configure("    min_uid: 1\n    username_domain: example.org\n    required_claims: [{claim: sub, values: [4711]}]\n")
	loggedIn(guest+"@example.org", time.Hour).wantOutput("muster whoami", "nobody (uid 65534)")
	l.wantFailure("squeue", "", "LOGIN@example.org")
	configure("    min_uid: 1\n    required_claims: [{claim: hd, values: [example.org]}]\n")
	l.wantFailure("squeue", "", "required_claims")

	issuer.Close()
	configure("    min_uid: 2\n") // new settings make the controller forget the keys
	l.wantFailure("squeue", "", "the OIDC issuer is unavailable: "+issuer.URL)
	l.Env = append(l.Env, "MUSTER_TOKEN="+service.Token)
	l.wantOutput("squeue -h -o %u -j "+job, guest)
}
