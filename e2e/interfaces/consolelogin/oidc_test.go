package consolelogin

import (
	"cmp"
	"crypto/rand"
	"crypto/rsa"
	"encoding/pem"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"github.com/coreos/go-oidc/v3/oidc/oidctest"
	"golang.org/x/oauth2"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

// startIssuer configures an issuer whose codes are "PKCE-CHALLENGE ID-TOKEN", so that a test decides what each code gives.
// The client is public if clientSecret is empty.
func startIssuer(t *testing.T, c *cluster.Cluster, key *rsa.PrivateKey, clientSecret string) string {
	provider := &oidctest.Server{PublicKeys: []oidctest.PublicKey{{PublicKey: key.Public(), KeyID: "k", Algorithm: oidc.RS256}}}
	mux := http.NewServeMux()
	mux.Handle("/", provider)
	mux.HandleFunc("POST /token", func(w http.ResponseWriter, r *http.Request) {
		_, inHeader, _ := r.BasicAuth()
		if cmp.Or(inHeader, r.FormValue("client_secret")) != clientSecret {
			http.Error(w, "invalid_client", http.StatusUnauthorized)
			return
		}
		challenge, idToken, _ := strings.Cut(r.FormValue("code"), " ")
		if oauth2.S256ChallengeFromVerifier(r.FormValue("code_verifier")) != challenge {
			http.Error(w, "invalid_grant", http.StatusBadRequest)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprintf(w, `{"access_token": "a", "token_type": "Bearer", "id_token": %q}`, idToken)
	})
	issuer := httptest.NewTLSServer(mux)
	t.Cleanup(issuer.Close)
	provider.SetIssuer(issuer.URL)
	ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: issuer.Certificate().Raw})
	settings := fmt.Sprintf("settings:\n  oidc: {issuer: %q, audience: muster, username_claim: login, ca_pem: %q}\n", issuer.URL, ca)
	c.Must(c.Dir, "muster", "apply", "-f", c.Script("cluster.yaml", settings))
	return issuer.URL
}

// grant is the issuer's answer to one sign-in.
type grant struct {
	state, challenge, nonce string
	issuer, user            string
	expiry                  time.Time
	key                     *rsa.PrivateKey
}

// signIn returns the answer to the callback. The grant gets the values that the console asks for, and then passes through change.
func (b browser) signIn(console string, g grant, change func(*grant)) answer {
	b.t.Helper()
	started := b.get(console + "/login/oidc?next=" + somePage)
	b.want("starting a sign-in", started, http.StatusSeeOther)
	target, err := started.Location()
	if err != nil {
		b.t.Fatal(err)
	}
	asked := target.Query()
	g.state, g.challenge, g.nonce = asked.Get("state"), asked.Get("code_challenge"), asked.Get("nonce")
	change(&g)
	claims := fmt.Sprintf(`{"iss": %q, "aud": "muster", "sub": "4711", "login": %q, "nonce": %q, "exp": %d}`, g.issuer, g.user, g.nonce, g.expiry.Unix())
	code := g.challenge + " " + oidctest.SignIDToken(g.key, "k", oidc.RS256, claims)
	return b.get(asked.Get("redirect_uri") + "?" + url.Values{"state": {g.state}, "code": {code}}.Encode())
}

func newKey(t *testing.T) *rsa.PrivateKey {
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		t.Fatal(err)
	}
	return key
}

func testSingleSignOn(t *testing.T, c *cluster.Cluster) {
	key, otherKey := newKey(t), newKey(t)
	issuer, consoles, b := startIssuer(t, c, key, ""), newLink(t, c).consoles(), newBrowser(t, c)
	for _, console := range consoles {
		c.Eventually(patience, "the login page offers single sign-on", func() bool { return strings.Contains(b.get(console+"/login").text, "/login/oidc") })
	}
	expiry := time.Now().Add(20 * time.Minute).Truncate(time.Second).UTC()
	signIn := func(change func(*grant)) answer {
		return b.signIn(consoles[0], grant{issuer: issuer, user: "nobody", expiry: expiry, key: key}, change)
	}
	for what, change := range map[string]func(*grant){
		"another state":     func(g *grant) { g.state = "other" },
		"another challenge": func(g *grant) { g.challenge = "other" },
		"another nonce":     func(g *grant) { g.nonce = "other" },
		"another key":       func(g *grant) { g.key = otherKey },
		"root":              func(g *grant) { g.user = "root" },
	} {
		b.want(what, signIn(change), http.StatusUnauthorized)
	}
	if got := signIn(func(*grant) {}); got.Header.Get("Location") != somePage {
		t.Fatalf("a good sign-in: status %d\n%s", got.StatusCode, got.text)
	}
	if got := b.get(consoles[1] + somePage); got.StatusCode != http.StatusOK || !strings.Contains(got.text, "nobody") {
		t.Errorf("a page: status %d\n%s", got.StatusCode, got.text)
	}
	if listed := c.Must(c.Dir, "muster", "--json", "token", "list", "--user", "nobody"); !strings.Contains(listed, expiry.Format(time.RFC3339)) {
		t.Errorf("the login does not end with the ID token at %v:\n%s", expiry, listed)
	}
}
