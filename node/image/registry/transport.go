package registry

import (
	"crypto/tls"
	"crypto/x509"
	"net/http"
	"net/netip"
	"net/url"
	"os"
	"slices"
	"strings"

	"github.com/google/go-containerregistry/pkg/v1/remote"

	"github.com/muster-hpc/muster/node/image/imagespec"
)

func newTransport(site imagespec.Registries) (http.RoundTripper, error) {
	transport := remote.DefaultTransport.(*http.Transport).Clone()
	transport.ResponseHeaderTimeout = stallTimeout
	if site.CAFile != "" {
		roots, err := loadRoots(site.CAFile)
		if err != nil {
			return nil, err
		}
		transport.TLSClientConfig = &tls.Config{RootCAs: roots}
	}
	return plainHTTPGuard{next: transport, allowed: site.PlainHTTP}, nil
}

func loadRoots(caFile string) (*x509.CertPool, error) {
	pem, err := os.ReadFile(caFile)
	if err != nil {
		return nil, imagespec.Failf(imagespec.CauseOther, "cannot read the site's registry CA: %v; ask an administrator to make it readable to all users", err)
	}
	roots, err := x509.SystemCertPool()
	if err != nil {
		roots = x509.NewCertPool()
	}
	if !roots.AppendCertsFromPEM(pem) {
		return nil, imagespec.Failf(imagespec.CauseOther, "the site's registry CA file %s has no PEM certificate; ask an administrator to correct it", caFile)
	}
	return roots, nil
}

// plainHTTPGuard refuses requests without TLS. go-containerregistry alone would fall back to HTTP for every private address, and would
// follow a redirect to HTTP.
type plainHTTPGuard struct {
	next    http.RoundTripper
	allowed []string
}

// plainHTTPError is the guard's refusal.
type plainHTTPError struct{ host string }

func (e plainHTTPError) Error() string { return "plain HTTP is not allowed for " + e.host }

func (g plainHTTPGuard) RoundTrip(request *http.Request) (*http.Response, error) {
	if request.URL.Scheme != "https" && !allowsPlainHTTP(g.allowed, request.URL.Host) {
		if request.Body != nil {
			request.Body.Close()
		}
		return nil, plainHTTPError{host: request.URL.Host}
	}
	return g.next.RoundTrip(request)
}

func allowsPlainHTTP(allowed []string, hostPort string) bool {
	host := (&url.URL{Host: hostPort}).Hostname()
	if address, err := netip.ParseAddr(host); err == nil && address.IsLoopback() {
		return true
	}
	return host == "localhost" || slices.ContainsFunc(allowed, func(entry string) bool {
		return strings.EqualFold(entry, hostPort) || strings.EqualFold(entry, host)
	})
}
