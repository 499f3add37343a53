package consolelogin

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

// somePage needs a login.
const somePage = "/jobs"

var patience = cluster.Slack(30 * time.Second)

// link is what `muster console --json` prints.
type link struct {
	URL             string
	OtherURLs       []string
	Role            string
	LoginExpireTime time.Time
}

func (l link) secret() string { return l.URL[strings.Index(l.URL, "#")+1:] }

// consoles returns the origins of all controllers.
func (l link) consoles() []string {
	var origins []string
	for _, address := range append([]string{l.URL}, l.OtherURLs...) {
		origin, _, _ := strings.Cut(address, "/login#")
		origins = append(origins, origin)
	}
	return origins
}

func newLink(t *testing.T, c *cluster.Cluster, flags ...string) (created link) {
	t.Helper()
	if err := json.Unmarshal([]byte(c.Must(c.Dir, "muster", append([]string{"--json", "console"}, flags...)...)), &created); err != nil {
		t.Fatal(err)
	}
	return created
}

// browser keeps cookies, follows no redirect, trusts the cluster's CA, and fails if it is asked for a certificate.
type browser struct {
	t      *testing.T
	client *http.Client
}

type answer struct {
	*http.Response
	text string
}

func newBrowser(t *testing.T, c *cluster.Cluster) browser {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(c.Vouch().CaPem)
	transport := &http.Transport{TLSClientConfig: &tls.Config{
		RootCAs: roots,
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			return nil, errors.New("the server asks for a client certificate")
		},
	}}
	t.Cleanup(transport.CloseIdleConnections)
	jar, _ := cookiejar.New(nil) // it never fails
	stay := func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	return browser{t, &http.Client{Transport: transport, Jar: jar, CheckRedirect: stay, Timeout: patience}}
}

// send may be called from any goroutine. A failed request has the status 0.
func (b browser) send(method, address, body string, header http.Header) answer {
	b.t.Helper()
	request, err := http.NewRequestWithContext(b.t.Context(), method, address, strings.NewReader(body))
	if err != nil {
		b.t.Error(err)
		return answer{Response: &http.Response{}}
	}
	request.Header = header
	response, err := b.client.Do(request)
	if err != nil {
		b.t.Error(err)
		return answer{Response: &http.Response{}}
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil {
		b.t.Error(err)
	}
	return answer{response, string(text)}
}

func (b browser) get(address string) answer {
	b.t.Helper()
	return b.send(http.MethodGet, address, "", http.Header{})
}

func (b browser) post(console, path string, form url.Values) answer {
	b.t.Helper()
	return b.send(http.MethodPost, console+path, form.Encode(), http.Header{"Origin": {console}, "Content-Type": {"application/x-www-form-urlencoded"}})
}

// logIn returns the login's cookie.
func (b browser) logIn(l link) *http.Cookie {
	b.t.Helper()
	got := b.post(l.consoles()[0], "/login", url.Values{"link": {l.URL}})
	b.want("logging in", got, http.StatusSeeOther)
	return got.Cookies()[0]
}

func (b browser) want(what string, got answer, status int) {
	b.t.Helper()
	if got.StatusCode != status {
		b.t.Fatalf("%s: status %d, want %d\n%s", what, got.StatusCode, status, got.text)
	}
}
