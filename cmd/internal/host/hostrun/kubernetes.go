package hostrun

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
)

// DefaultAccountDir is where a pod finds the files of its service account.
const DefaultAccountDir = "/var/run/secrets/kubernetes.io/serviceaccount"

// kubernetesRefusal is an answer of the API server other than success.
type kubernetesRefusal struct {
	Code    int
	Message string
}

func (r kubernetesRefusal) Error() string {
	return fmt.Sprintf("the API server answers %d %s: %s", r.Code, http.StatusText(r.Code), r.Message)
}

func isRefusedWith(err error, code int) bool {
	refusal, isRefusal := errors.AsType[kubernetesRefusal](err)
	return isRefusal && refusal.Code == code
}

// callKubernetes sends a JSON body, which may be nil, and decodes the answer. It makes the request itself, because only the controller
// links a Kubernetes client.
func callKubernetes(ctx context.Context, accountDir, method, path string, body []byte, answer any) error {
	token, noToken := os.ReadFile(filepath.Join(accountDir, "token"))
	authority, noAuthority := os.ReadFile(filepath.Join(accountDir, "ca.crt"))
	if err := errors.Join(noToken, noAuthority); err != nil {
		return finalError{err}
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(authority)
	server := net.JoinHostPort(os.Getenv("KUBERNETES_SERVICE_HOST"), os.Getenv("KUBERNETES_SERVICE_PORT"))
	request, err := http.NewRequestWithContext(ctx, method, "https://"+server+path, bytes.NewReader(body))
	if err != nil {
		return finalError{err}
	}
	request.Header.Set("Authorization", "Bearer "+strings.TrimSpace(string(token)))
	request.Header.Set("Content-Type", "application/json")
	response, err := (&http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, DisableKeepAlives: true}).RoundTrip(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil {
		return err
	}
	if response.StatusCode >= http.StatusMultipleChoices {
		refusal := kubernetesRefusal{Code: response.StatusCode}
		_ = json.Unmarshal(text, &refusal) // a proxy's answer is no JSON, and its code says enough
		return refusal
	}
	return json.Unmarshal(text, answer)
}
