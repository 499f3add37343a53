package webhook

import (
	"bytes"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/muster-hpc/muster/fsm/notify"
	"github.com/muster-hpc/muster/ops/version"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/textfmt"
)

const (
	// postTimeout bounds one delivery, from connecting to the end of the response. The specification recommends 15 to 30 s.
	postTimeout = 15 * time.Second
	// maxResponseBytes bounds a response's header, and the part of its body that is read so that the connection can be reused.
	maxResponseBytes = 64 << 10
	// idleTimeout closes the connection to a receiver that gets no events.
	idleTimeout = 90 * time.Second
)

// Endpoint posts signed messages to one webhook.
type Endpoint struct {
	url    string
	key    []byte
	client *http.Client
}

// NewEndpoint checks a webhook's URL, secret and CAs. It connects to nothing.
func NewEndpoint(settings *apiv1.Webhook) (*Endpoint, error) {
	target, err := url.Parse(settings.Url)
	switch {
	case err != nil || target.Hostname() == "":
		return nil, errors.New("the URL is malformed: write https://HOST[:PORT]/PATH")
	case target.User != nil:
		return nil, errors.New("the URL must not have a user name or password: let the receiver check the signature")
	case settings.CaPem != "" && target.Scheme != "https":
		return nil, errors.New("a CA needs an https URL")
	}
	key, isValid := notify.WebhookKey(settings.Secret)
	if !isValid {
		return nil, errors.New("the secret is malformed")
	}
	roots, err := parseRoots(settings.CaPem)
	if err != nil {
		return nil, err
	}
	client := &http.Client{
		Timeout:       postTimeout,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		Transport: &http.Transport{
			Proxy:                  http.ProxyFromEnvironment,
			TLSClientConfig:        &tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS12},
			MaxResponseHeaderBytes: maxResponseBytes,
			DisableCompression:     true,
			IdleConnTimeout:        idleTimeout,
		},
	}
	return &Endpoint{url: settings.Url, key: key, client: client}, nil
}

// parseRoots returns nil, which means the system's CAs, for an empty text.
func parseRoots(text string) (*x509.CertPool, error) {
	if text == "" {
		return nil, nil
	}
	if strings.Contains(text, "PRIVATE KEY") {
		return nil, errors.New("the CA file has a private key: give only certificates")
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM([]byte(text)) {
		return nil, errors.New("the CA file has no PEM certificate")
	}
	return roots, nil
}

// Close closes the connection to the receiver.
func (e *Endpoint) Close() { e.client.CloseIdleConnections() }

// Post sends a message once, and returns nil if the receiver answers with a 2xx status.
func (e *Endpoint) Post(ctx context.Context, message Message) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, e.url, bytes.NewReader(message.Body))
	if err != nil {
		return withoutURL(err)
	}
	timestamp := strconv.FormatInt(time.Now().Unix(), 10)
	request.Header.Set("Content-Type", "application/json")
	request.Header.Set("User-Agent", "muster/"+version.Version)
	request.Header.Set("Webhook-Id", message.ID)
	request.Header.Set("Webhook-Timestamp", timestamp)
	request.Header.Set("Webhook-Signature", e.sign(message, timestamp))
	response, err := e.client.Do(request)
	if err != nil {
		return withoutURL(err)
	}
	defer response.Body.Close()
	_, _ = io.CopyN(io.Discard, response.Body, maxResponseBytes) // The status alone decides.
	if response.StatusCode/100 == 2 {
		return nil
	}
	return &statusError{code: response.StatusCode, retryAfter: parseRetryAfter(response.Header.Get("Retry-After"))}
}

func (e *Endpoint) sign(message Message, timestamp string) string {
	mac := hmac.New(sha256.New, e.key)
	mac.Write([]byte(message.ID + "." + timestamp + "."))
	mac.Write(message.Body)
	return "v1," + base64.StdEncoding.EncodeToString(mac.Sum(nil))
}

// maxErrorBytes bounds the text of an error, which may quote a malformed response.
const maxErrorBytes = 300

// withoutURL returns the cause of a failed request as short, valid text. The URL is left out because it may hold a token.
func withoutURL(err error) error {
	if failed, ok := errors.AsType[*url.Error](err); ok {
		if failed.Timeout() {
			return fmt.Errorf("no response within %s", postTimeout)
		}
		err = failed.Err
	}
	text := strings.ToValidUTF8(err.Error(), "?")
	return errors.New(textfmt.Truncate(text, maxErrorBytes, ""))
}

// statusError is a response with a status other than 2xx.
type statusError struct {
	code       int
	retryAfter time.Duration
}

func (e *statusError) Error() string {
	text := strings.TrimSpace(fmt.Sprintf("the receiver answered %d %s", e.code, http.StatusText(e.code)))
	if e.code/100 == 3 {
		return text + "; redirects are not followed, so give the final URL"
	}
	return text
}

// parseRetryAfter reads a Retry-After header of either form; the result is at most 0 if there is none.
func parseRetryAfter(header string) time.Duration {
	if seconds, err := strconv.ParseUint(header, 10, 32); err == nil {
		return time.Duration(seconds) * time.Second
	}
	if date, err := http.ParseTime(header); err == nil {
		return time.Until(date)
	}
	return 0
}
