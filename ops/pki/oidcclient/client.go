package oidcclient

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
)

// maxDocumentBytes is far above any discovery document, key set or token.
const maxDocumentBytes = 1 << 20

// New returns a client that trusts the CAs in caPEM, or the system's if that is empty.
func New(caPEM string) (*http.Client, error) {
	config := &tls.Config{}
	if caPEM != "" {
		config.RootCAs = x509.NewCertPool()
		if !config.RootCAs.AppendCertsFromPEM([]byte(caPEM)) {
			return nil, errors.New("settings.oidc.ca_pem holds no valid certificate")
		}
	}
	transport := &http.Transport{TLSClientConfig: config, Proxy: http.ProxyFromEnvironment, DisableKeepAlives: true}
	return &http.Client{Transport: strictTransport{transport}}, nil
}

// strictTransport allows only HTTPS, bounds each body, and drops that of an error, which would be shown to a caller who is
// not authenticated.
type strictTransport struct{ next http.RoundTripper }

func (t strictTransport) RoundTrip(request *http.Request) (*http.Response, error) {
	if request.URL.Scheme != "https" {
		return nil, errors.New("the URL does not use HTTPS")
	}
	response, err := t.next.RoundTrip(request)
	if err != nil {
		return nil, err
	}
	if response.StatusCode >= http.StatusBadRequest {
		response.Body.Close()
		return nil, fmt.Errorf("HTTP status %d", response.StatusCode)
	}
	response.Body = http.MaxBytesReader(nil, response.Body, maxDocumentBytes)
	return response, nil
}
