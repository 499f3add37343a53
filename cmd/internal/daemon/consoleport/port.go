package consoleport

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"strconv"
	"strings"
	"time"

	"golang.org/x/net/netutil"

	"github.com/muster-hpc/muster/cmd/internal/daemon/hostaddress"
	"github.com/muster-hpc/muster/ops/host/hostlayout"
)

// Bounds of the port, which anybody can connect to; see docs/limits.md.
const (
	// maxConnections leaves the controller's descriptors and memory to the API. A browser uses one.
	maxConnections = 1024
	// maxStreams is far above the requests that one page has open.
	maxStreams = 32
	// maxHeaderBytes and the timeouts bound what callers without credentials can hold open.
	maxHeaderBytes = 64 << 10
	readTimeout    = 10 * time.Second
	// writeTimeout ends the answer to a browser that has stopped reading.
	writeTimeout = time.Minute
	idleTimeout  = time.Minute
)

// Port is the console's open port.
type Port struct {
	// URL is where browsers reach it, without a trailing slash.
	URL string

	listener net.Listener
	site     *siteCertificate
	log      *slog.Logger
}

// Open listens. apiListen and apiAdvertise are the API's addresses, whose hosts are the defaults. It returns nil if the console is
// off or cannot listen, and logs the latter.
func Open(o Options, apiListen, apiAdvertise string, log *slog.Logger) *Port {
	if o.Listen == off {
		return nil
	}
	listener, err := listen(o.Listen, apiListen, log)
	if err != nil {
		log.Error("the console is not served; choose another --console-listen", "error", err)
		return nil
	}
	port := &Port{listener: netutil.LimitListener(listener, maxConnections), log: log}
	port.URL = cmp.Or(strings.TrimSuffix(o.URL, "/"), defaultURL(o.Listen, apiAdvertise, listener.Addr()))
	if o.CertFile != "" {
		port.site = &siteCertificate{certFile: o.CertFile, keyFile: o.KeyFile, log: log}
		port.site.current(time.Now()) // reports a bad file at the start
	}
	return port
}

func listen(address, apiListen string, log *slog.Logger) (net.Listener, error) {
	if address != "" {
		return net.Listen("tcp", address)
	}
	host, _, _ := net.SplitHostPort(apiListen) // the API listens there
	listener, err := net.Listen("tcp", net.JoinHostPort(host, strconv.Itoa(hostlayout.ConsolePort)))
	if err == nil {
		return listener, nil
	}
	log.Warn("the console's port is busy, so it takes a free one; set --console-listen for a fixed one", "error", err)
	return net.Listen("tcp", net.JoinHostPort(host, "0"))
}

func defaultURL(listen, apiAdvertise string, bound net.Addr) string {
	host, _, err := net.SplitHostPort(listen)
	if err != nil || hostaddress.IsWildcard(host) {
		host, _, _ = net.SplitHostPort(apiAdvertise)
	}
	_, port, _ := net.SplitHostPort(bound.String())
	return "https://" + net.JoinHostPort(host, port)
}

// Serve answers until ctx ends. own returns the controller's certificate, which is shown unless the site has one.
func (p *Port) Serve(ctx context.Context, handler http.Handler, own func() *tls.Certificate) {
	server := &http.Server{
		Handler: handler,
		TLSConfig: &tls.Config{
			MinVersion: tls.VersionTLS12,
			GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
				if p.site == nil {
					return own(), nil
				}
				return cmp.Or(p.site.current(time.Now()), own()), nil
			},
		},
		HTTP2:          &http.HTTP2Config{MaxConcurrentStreams: maxStreams},
		MaxHeaderBytes: maxHeaderBytes,
		ReadTimeout:    readTimeout,
		WriteTimeout:   writeTimeout,
		IdleTimeout:    idleTimeout,
		BaseContext:    func(net.Listener) context.Context { return ctx },
		ErrorLog:       slog.NewLogLogger(p.log.Handler(), slog.LevelDebug),
	}
	defer context.AfterFunc(ctx, func() { _ = server.Close() })() // pages are asked for again
	p.log.Info("serving the console", "url", p.URL)
	if err := server.ServeTLS(p.listener, "", ""); !errors.Is(err, http.ErrServerClosed) {
		p.log.Error("the console is no longer served", "error", err)
	}
}
