package doctor

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptrace"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/muster-hpc/muster/ops/pki"
	"github.com/muster-hpc/muster/rpc"
)

const (
	// probeTimeout bounds one probe; a firewall that drops packets shows as this timeout.
	probeTimeout = 3 * time.Second
	// maxProbes keeps the connections that are open at once below the usual limit of 1,024 files.
	maxProbes = 256
	// warnClockOffset is the offset at which a controller gives up leadership.
	warnClockOffset = 2 * time.Second
)

// endpoint is a port of a daemon, and what came of connecting to it.
type endpoint struct {
	// host names the member; empty if only its address is known.
	host, address string
	kind          portKind
	// isDown marks a node that is known to be down. Only its certificate is of interest, which may be why.
	isDown bool

	err error
	// certificate is nil if the port showed none.
	certificate *x509.Certificate
	// offset is by how much the daemon's clock is ahead of this host's, at least.
	offset time.Duration
}

type portKind string

const (
	apiPort   portKind = "API"
	raftPort  portKind = "Raft"
	agentPort portKind = "agent"
)

func probeAll(ctx context.Context, endpoints []*endpoint) {
	var group errgroup.Group
	group.SetLimit(maxProbes)
	for _, e := range endpoints {
		group.Go(func() error {
			e.err = e.probe(ctx)
			return nil
		})
	}
	_ = group.Wait() // Each endpoint has its own error.
}

// probe learns a daemon's certificate and clock from one HTTPS request without credentials. It accepts any certificate,
// because it must be able to describe a bad one.
func (e *endpoint) probe(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	if e.kind == raftPort { // Only controllers may speak there.
		connection, err := new(net.Dialer).DialContext(ctx, "tcp", e.address)
		if err != nil {
			return err
		}
		return connection.Close()
	}
	var connected time.Time
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { connected = time.Now() }})
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+e.address+"/healthz", nil)
	if err != nil {
		return err
	}
	transport := &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, DisableKeepAlives: true}
	response, err := transport.RoundTrip(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	leaf := response.TLS.PeerCertificates[0]
	if e.isDown && leaf.Subject.CommonName != e.host {
		return errors.New("another machine has its address")
	}
	if _, _, err := rpc.PeerOfCertificate(leaf); err != nil {
		return errors.New("another program listens there")
	}
	e.certificate = leaf
	if date, err := http.ParseTime(response.Header.Get("Date")); err == nil {
		e.offset = leastOffset(date, connected, time.Now())
	}
	return nil
}

// leastOffset returns the smallest offset of a clock that showed date, cut to seconds, between sent and received.
func leastOffset(date, sent, received time.Time) time.Duration {
	if ahead := date.Sub(received); ahead > 0 {
		return ahead
	}
	return min(0, date.Add(time.Second).Sub(sent))
}

// subject returns the host under which a finding about the endpoint is listed.
func (e *endpoint) subject() string { return cmp.Or(e.host, e.address) }

func (e *endpoint) checkReachable(c *check) {
	_, port, _ := net.SplitHostPort(e.address)
	what := fmt.Sprintf("%s port %s", e.kind, port)
	var lookup *net.DNSError
	var timeout net.Error
	switch {
	case e.err == nil:
		if e.certificate != nil && e.host != "" && e.certificate.Subject.CommonName != e.host {
			c.add(e.host, Failure, fmt.Sprintf("%s answers at its address %s", e.certificate.Subject.CommonName, e.address),
				"correct `advertise` in its configuration file, or DNS, and restart its daemon")
		}
	case errors.Is(e.err, syscall.ECONNREFUSED):
		c.add(e.subject(), Failure, what+" refuses connections", "run `muster host start` there; if the daemon runs, open the port in the firewall")
	case errors.As(e.err, &lookup):
		c.add(e.subject(), Failure, "the advertised host name does not resolve here", "correct DNS, or `advertise` in its configuration file")
	case errors.As(e.err, &timeout) && timeout.Timeout(), errors.Is(e.err, syscall.EHOSTUNREACH), errors.Is(e.err, syscall.ENETUNREACH):
		c.add(e.subject(), Failure, what+" cannot be reached from here", "check that the host is up and `muster host status` passes there, and open the port in routes and firewalls")
	default:
		c.add(e.subject(), Failure, fmt.Sprintf("%s does not answer as Muster: %v", what, e.err),
			"see what listens there (`ss -ltnp`), and the daemon's log")
	}
}

func (e *endpoint) checkClock(c *check) {
	if e.offset.Abs() < warnClockOffset {
		return
	}
	direction, severity := "ahead of", Warning
	if e.offset < 0 {
		direction = "behind"
	}
	if e.offset.Abs() >= rpc.TokenLeeway {
		severity = Failure
	}
	c.add(e.subject(), severity, fmt.Sprintf("the clock is %v %s this host's", e.offset.Abs().Round(time.Second), direction),
		fmt.Sprintf("run chrony or systemd-timesyncd on both hosts; at %v the tokens of a login host are refused", rpc.TokenLeeway))
}

func (e *endpoint) checkCertificate(c *check, now time.Time) {
	if e.certificate == nil {
		return
	}
	const renew = "see `muster certs` and the daemon's log for why it is not renewed"
	left := e.certificate.NotAfter.Sub(now)
	day := e.certificate.NotAfter.Format(time.DateOnly)
	switch {
	case left <= 0:
		c.add(e.subject(), Failure, "the certificate expired on "+day, renew)
	case left < pki.OverdueMargin(pki.LifetimeOf(e.certificate)):
		c.add(e.subject(), Warning, "the certificate is overdue for renewal and expires on "+day, renew)
	}
	if keyType := e.certificate.PublicKeyAlgorithm; keyType != x509.ECDSA && e.kind == agentPort {
		c.add(e.subject(), Failure, fmt.Sprintf("the host key is an %s key, so its users are refused", keyType),
			"give it an ECDSA P-256 key: run `muster hosts remove`, then `muster join` there")
	}
}

// checkIssuer compares the certificate with the CAs that the controllers trust; none are given if they did not say.
func (e *endpoint) checkIssuer(c *check, trusted []*x509.Certificate) {
	if e.certificate == nil || len(trusted) == 0 || pki.FindIssuer(e.certificate, trusted) != nil {
		return
	}
	c.add(e.subject(), Failure, fmt.Sprintf("the certificate is not from the cluster's CA %.12s", pki.PinOf(trusted[0])),
		"after a restore, the backup is older than a rotation of the CA: run `muster host stop` on the controller, and restore a newer one; "+
			"a host that missed a rotation must join again (docs/operator/certificates.md)")
}
