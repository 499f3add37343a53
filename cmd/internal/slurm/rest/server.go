package rest

import (
	"context"
	"crypto/tls"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/net/netutil"

	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/client"
)

// Bounds of the server; see docs/reference/slurm-rest.md.
const (
	// maxConnections stays below the usual limit of 1,024 open files, with those to controllers.
	maxConnections = 512
	// maxActiveRequests bounds memory, because each request holds a page of jobs, or all nodes.
	maxActiveRequests = 32
	// maxHeaderBytes fits the largest OIDC token twice.
	maxHeaderBytes = 80 << 10
	// maxBodyBytes fits the largest script and environment, with JSON's escapes.
	maxBodyBytes = 8 << 20
	// A body beyond smallBodyBytes takes several times its size in memory, so few are served at once, and half of them for one user.
	smallBodyBytes = 256 << 10
	maxLargeBodies = 4
	// headerTimeout and transferTimeout free the connections of slow or idle clients.
	headerTimeout   = 10 * time.Second
	transferTimeout = time.Minute
	// relocateInterval is how soon new controllers and a new CA are noticed.
	relocateInterval = time.Minute
)

// Config is what a server needs.
type Config struct {
	// Locate returns the controllers' addresses and the cluster's CA. It is called at the start and then every minute.
	Locate func(context.Context) (client.Remote, error)
	// Certificate turns on TLS; nil means plain HTTP.
	Certificate *tls.Certificate
	// Timeout bounds one request's wait for its turn and for the cluster.
	Timeout time.Duration
	// Log gets a line for each request.
	Log *slog.Logger
}

// Server answers the requests of Slurm's REST clients.
type Server struct {
	config   Config
	location atomic.Pointer[client.Remote]
	// active has an element for each request that is being served.
	active      chan struct{}
	largeBodies *rpc.Slots
}

// New finds the cluster and returns a server for it.
func New(ctx context.Context, config Config) (*Server, error) {
	s := &Server{config: config, active: make(chan struct{}, maxActiveRequests), largeBodies: rpc.NewSlots(maxLargeBodies, maxLargeBodies/2)}
	if err := s.locate(ctx); err != nil {
		return nil, err
	}
	return s, nil
}

func (s *Server) locate(ctx context.Context) error {
	location, err := s.config.Locate(ctx)
	if err == nil {
		s.location.Store(&location)
	}
	return err
}

// Serve answers requests until ctx ends, and then lets those in progress finish.
func (s *Server) Serve(ctx context.Context, listener net.Listener) error {
	listener = netutil.LimitListener(listener, maxConnections)
	if certificate := s.config.Certificate; certificate != nil {
		// HTTP/2 is not offered, so that the limit on connections also bounds waiting requests.
		listener = tls.NewListener(listener, &tls.Config{Certificates: []tls.Certificate{*certificate}, MinVersion: tls.VersionTLS12})
	}
	server := &http.Server{
		Handler:           s.newHandler(),
		MaxHeaderBytes:    maxHeaderBytes,
		ReadHeaderTimeout: headerTimeout,
		ReadTimeout:       s.config.Timeout + transferTimeout,
		WriteTimeout:      s.config.Timeout + transferTimeout,
		IdleTimeout:       transferTimeout,
		ErrorLog:          slog.NewLogLogger(s.config.Log.Handler(), slog.LevelWarn),
	}
	ctx, stop := context.WithCancel(ctx)
	var background sync.WaitGroup
	defer background.Wait()
	defer stop()
	background.Go(func() { s.followCluster(ctx) })
	background.Go(func() {
		<-ctx.Done()
		grace, cancel := context.WithTimeout(context.WithoutCancel(ctx), s.config.Timeout)
		defer cancel()
		if server.Shutdown(grace) != nil {
			server.Close()
		}
	})
	if err := server.Serve(listener); ctx.Err() == nil {
		return err
	}
	return nil
}

func (s *Server) followCluster(ctx context.Context) {
	ticker := time.NewTicker(relocateInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
		if err := s.locate(ctx); err != nil && ctx.Err() == nil {
			s.config.Log.Warn("cannot refresh the controllers' addresses and the CA; keeping the last ones", "error", err)
		}
	}
}
