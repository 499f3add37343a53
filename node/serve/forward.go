package serve

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"mime"
	"net"
	"net/http"
	"strings"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/agentsocket"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

// Bounds of forwarding. A command that meets one calls the controllers itself.
const (
	// maxUserForwards and maxForwards bound the connections to the leader. Calls take milliseconds, so few are needed.
	maxUserForwards = 16
	maxForwards     = 128
	// forwardTimeout ends a call whose caller neither reads the response nor goes away.
	forwardTimeout = time.Minute
	// forwardDialTimeout covers the connection and the handshake.
	forwardDialTimeout = 3 * time.Second
	// maxIdleForwards is what one controller pays for each host with active users, for forwardIdleTimeout.
	maxIdleForwards    = maxUserForwards
	forwardIdleTimeout = 90 * time.Second
)

// forwardedHeaders are the only headers of the caller that reach a controller. None of them says who calls.
var forwardedHeaders = []string{"Content-Type", "Connect-Protocol-Version", "Connect-Timeout-Ms", "Traceparent"}

// returnedHeaders are those of the controller that reach the caller.
var returnedHeaders = []string{"Content-Type", "Content-Length", rpc.LeaderHeader, rpc.RetryAfterHeader, rpc.WarningHeader}

// Forwarder passes local users' calls to a controller on connections that stay open, so that a command makes no TLS handshake. It
// tries once and decodes nothing; retries are the command's business.
//
// A forwarded call has the rights of its user alone. The connections show no certificate, and the only credential is a token for the
// user whom the kernel names. They speak HTTP/1.1, so a caller that stops reading stalls only its own call.
type Forwarder struct {
	host      ClusterDirectory
	tokens    *tokenIssuer
	calls     *userCounts
	route     route
	transport *http.Transport
	refusals  *connecthttp.ErrorWriter
}

// NewForwarder returns a forwarder for the named host. roots returns the CAs that controllers are checked against.
func NewForwarder(host ClusterDirectory, name string, signer Signer, roots func() *x509.CertPool, log *slog.Logger) *Forwarder {
	dialer := &tls.Dialer{
		NetDialer: &net.Dialer{Timeout: forwardDialTimeout},
		Config: &tls.Config{
			MinVersion:         tls.VersionTLS13,
			NextProtos:         []string{"http/1.1"},
			InsecureSkipVerify: true, // VerifyConnection checks chain and role
			VerifyConnection: func(state tls.ConnectionState) error {
				return rpc.CheckPeer(state.PeerCertificates, roots(), rpc.RoleController, "")
			},
		},
	}
	dial := func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := dialer.DialContext(ctx, network, address)
		if err != nil {
			return nil, fmt.Errorf("%w: %w", errNoConnection, err)
		}
		return conn, nil
	}
	return &Forwarder{
		host:     host,
		tokens:   newTokenIssuer(name, signer, log),
		calls:    newUserCounts(maxUserForwards, maxForwards),
		refusals: connecthttp.NewErrorWriter(),
		transport: &http.Transport{
			DialTLSContext:      dial,
			MaxConnsPerHost:     maxForwards,
			MaxIdleConnsPerHost: maxIdleForwards,
			IdleConnTimeout:     forwardIdleTimeout,
			DisableCompression:  true,
		},
	}
}

var errNoConnection = errors.New("no connection")

// Close closes the idle connections to controllers.
func (f *Forwarder) Close() { f.transport.CloseIdleConnections() }

// Wrap returns a handler that forwards the procedures of agentsocket.IsForwarded and leaves the agent's own to next. It must be served with
// KeepCredentials.
func (f *Forwarder) Wrap(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var err error
		switch {
		case agentsocket.IsForwarded(r.URL.Path):
			err = f.forward(w, r)
		case strings.HasPrefix(r.URL.Path, "/muster.api."):
			err = refuseForwarding("it forwards only the calls of everyday commands")
		default:
			next.ServeHTTP(w, r)
		}
		if err != nil {
			_ = f.refusals.Write(w, r, err) // the caller may be gone
		}
	})
}

// forward returns an error only while it has written nothing.
func (f *Forwarder) forward(w http.ResponseWriter, r *http.Request) error {
	caller, err := callerOf(r.Context())
	if err != nil {
		return err
	}
	if !f.calls.take(caller.Uid) {
		return refuseForwarding(fmt.Sprintf("it forwards %d calls at a time, and %d for one user", f.calls.total, f.calls.perUser))
	}
	defer f.calls.release(caller.Uid)
	ctx, cancel := context.WithTimeout(r.Context(), forwardTimeout)
	defer cancel()
	body, err := readForwardedBody(w, r)
	if err != nil {
		return refuseForwarding(err.Error())
	}
	tokens, err := f.tokens.issue(caller, originUnknown) // which has the rights of a job, and costs no look at the process
	if err != nil {
		return refuseForwarding(errdetail.Sentence(err))
	}
	cluster, controllers := f.host.Cluster()
	if len(controllers) == 0 {
		return refuseForwarding("it has not joined the cluster yet")
	}
	address := f.route.choose(controllers, time.Now())
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, "https://"+address+r.URL.Path, bytes.NewReader(body))
	if err != nil {
		return refuseForwarding(err.Error())
	}
	copyHeaders(request.Header, r.Header, forwardedHeaders)
	request.Header.Set("Authorization", "Bearer "+tokens.forControllers)
	if restored := restoredIncarnation(f.host); restored > 0 {
		request.Header.Set(rpc.LineageHeader, rpc.Lineage{Incarnation: restored}.String())
	}
	w.Header().Set(agentsocket.ClusterHeader, cluster)
	return f.send(w, request)
}

func (f *Forwarder) send(w http.ResponseWriter, request *http.Request) error {
	address, began := request.URL.Host, time.Now()
	response, err := f.transport.RoundTrip(request)
	if err != nil {
		callerLeftEarly := request.Context().Err() != nil && time.Since(began) < silentController
		if !callerLeftEarly {
			f.route.avoid(address, time.Now())
		}
		if errors.Is(err, errNoConnection) {
			return refuseForwarding(fmt.Sprintf("controller %s: %v", address, err))
		}
		return rpc.Refuse(connect.CodeUnavailable, rpc.ReasonOutcomeUnknown, address, fmt.Sprintf(
			"controller %s did not answer (%v): the request may or may not take effect. Repeat it with the same request id", address, err))
	}
	defer response.Body.Close()
	if leader := response.Header.Get(rpc.LeaderHeader); leader != "" {
		f.route.prefer(leader)
	} else if response.StatusCode == http.StatusServiceUnavailable {
		f.route.avoid(address, time.Now())
	}
	copyHeaders(w.Header(), response.Header, returnedHeaders)
	w.WriteHeader(response.StatusCode)
	if _, err := io.Copy(w, response.Body); err != nil {
		panic(http.ErrAbortHandler) // breaks the connection, so that a truncated response cannot pass for a whole one
	}
	return nil
}

// readForwardedBody reads a unary Connect request, and bounds the time that the caller may take for request and response.
func readForwardedBody(w http.ResponseWriter, r *http.Request) ([]byte, error) {
	contentType, _, _ := mime.ParseMediaType(r.Header.Get("Content-Type"))
	isConnect := contentType == "application/proto" || contentType == "application/json"
	if r.Method != http.MethodPost || !isConnect || r.Header.Get("Content-Encoding") != "" {
		return nil, errors.New("it takes only uncompressed POST requests of type application/proto or application/json")
	}
	control, deadline := http.NewResponseController(w), time.Now().Add(forwardTimeout)
	if err := errors.Join(control.SetReadDeadline(deadline), control.SetWriteDeadline(deadline)); err != nil {
		return nil, err
	}
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, agentsocket.MaxForwardedBytes))
	if err != nil {
		return nil, fmt.Errorf("it could not read a request of at most %d bytes: %w", agentsocket.MaxForwardedBytes, err)
	}
	return body, nil
}

func copyHeaders(to, from http.Header, names []string) {
	for _, name := range names {
		if value := from.Get(name); value != "" {
			to.Set(name, value)
		}
	}
}

func refuseForwarding(why string) error {
	return rpc.Refuse(connect.CodeUnavailable, agentsocket.ReasonNotForwarded, "", "the agent did not forward the request ("+why+"); call a controller directly")
}
