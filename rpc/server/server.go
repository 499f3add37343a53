package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/replica"
	"github.com/muster-hpc/muster/ops/jobtrace"
	"github.com/muster-hpc/muster/ops/pki"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/muster/node/v1/nodev1connect"
	peerv1 "github.com/muster-hpc/muster/proto/muster/peer/v1"
	"github.com/muster-hpc/muster/proto/muster/peer/v1/peerv1connect"
	"github.com/muster-hpc/muster/proto/muster/query/v1/queryv1connect"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/client"
	"github.com/muster-hpc/muster/rpc/internal/admission"
	"github.com/muster-hpc/muster/rpc/internal/callstream"
	"github.com/muster-hpc/muster/rpc/internal/grpcstandard"
	"github.com/muster-hpc/muster/rpc/server/internal/callcount"
)

// Replica is the part of a Raft member that handlers need. *replica.Replica is one; its documentation says what the
// methods do.
type Replica interface {
	ID() string
	Propose(context.Context, *logv1.Command) (*logv1.Result, error)
	View() *fsm.View
	Changed() <-chan struct{}
	ReadIndex(context.Context) (uint64, error)
	WaitIndex(context.Context, uint64) (*fsm.View, error)
	Leader() replica.Leader
	LeaderChanged() <-chan struct{}
	Servers() []replica.Server
	AddLearner(ctx context.Context, id, address string) error
	Promote(ctx context.Context, id string) error
	Remove(ctx context.Context, id string) error
	Transfer(ctx context.Context, id string) error
	DigestAt(index uint64) (uint64, bool)
	Quarantine(reason string)
	Quarantined() string
	DiskFull() bool
}

// Control is the part of the leader's hands that handlers need. On a follower its methods return Config.ErrNotLeading.
type Control interface {
	ReportLiveness(context.Context, []*peerv1.Beat) (*peerv1.ReportLivenessResponse, error)
	JoinNode(context.Context, *peerv1.JoinNodeRequest) (*nodev1.JoinResponse, error)
	// CheckFit is answered on followers too.
	CheckFit(*fsm.View, *apiv1.JobSpec, *apiv1.Principal) *apiv1.ErrorDetail
	Status() *apiv1.SchedulerStatus
	Silent() []*apiv1.SilentNode
	AskPlan(context.Context, *peerv1.AskPlanRequest) (*peerv1.AskPlanResponse, error)
}

// Founder reports a controller's part in bootstrapping a cluster. It is an interface, not a function, so that Config stays comparable.
type Founder interface {
	// Founding reports whether the controller would bootstrap a cluster, and the id of the cluster that it belonged to before it lost its state.
	Founding() (mayBootstrap bool, formerClusterID string)
}

// Faults are bugs that tests plant to prove that they would be noticed. They have no effect under the build tag "release".
// The set is frozen: plant new bugs with `go test -overlay`. See package planted.
type Faults struct {
	// AnswerBelowSeen answers a Sync from a state below what the agent has seen.
	AnswerBelowSeen bool
	// GrantUncommitted passes a grant on before the leader's entry is applied here.
	GrantUncommitted bool
}

// Config describes a server.
type Config struct {
	// Replica is this controller's Raft member.
	Replica Replica
	// Control is this controller's scheduler.
	Control Control
	// ErrNotLeading is what Control returns on a follower.
	ErrNotLeading error
	// Self has this controller's name, raft_address, api_address, supported_level, version and console_url.
	Self *apiv1.Member
	// Peers connects to the other controllers.
	Peers *Peers
	// Verifier checks users' tokens.
	Verifier *rpc.Verifier
	// Founder answers controllers that are about to bootstrap a cluster; nil means that this one would not, and never had a cluster.
	Founder Founder
	// Identity has this controller's certificates, and the CA's key if it has that. Without it no host can join or renew here.
	Identity *pki.Live
	// Backups writes the archives that admins ask for.
	Backups BackupWriter
	// Archive has the jobs that have left the state; nil means that none are kept.
	Archive Archive
	// Agents tells silent agents where the controllers are; nil means that they are not told. If it is a *client.Peers, it also
	// has agents read jobs' output.
	Agents Announcer
	// Tracer samples and records submissions; nil means that callers' traces are only passed on to their jobs.
	Tracer jobtrace.Tracer
	// Directives reads #SBATCH lines for submissions that ask for it; nil refuses those.
	Directives Directives
	// Log takes the log.
	Log *slog.Logger
	// Faults plants bugs.
	Faults Faults
}

// Server answers the calls of one controller.
type Server struct {
	replica       Replica
	control       Control
	errNotLeading error
	self          *apiv1.Member
	peers         *Peers
	log           *slog.Logger
	tracer        jobtrace.Tracer
	faults        Faults
	founder       Founder
	agents        Announcer
	directives    Directives
	began         time.Time
	backups       BackupWriter
	archive       Archive
	identity      *pki.Live

	guard    *rpc.Guard
	external *externalTokens
	services *connect.Server
	handler  http.Handler
	reads    *readBatcher
	liveness *livenessBatcher
	hub      *hub
	sessions *sessions
	gangs    *gangs
	// neighbours is what agents are told of each other.
	neighbours *neighbours
	hooks      *rpc.Slots // submission programs that run
	uploads    *rpc.Slots // see admitPiece
	goodputs   *goodputs
	briefs     briefCache
	listings   *largeListings
	rates      callRates
	admission  *admission.Control
	calls      callcount.Counter

	caughtUp atomic.Bool // a read has been linearizable since the start
	checking atomic.Bool // the leader is being asked about the position of a Sync
	roster   atomic.Pointer[roster]
	// supersededBy is the incarnation of the restore that has replaced this controller; 0 if none has.
	supersededBy atomic.Uint64
	blocked      atomic.Pointer[string]
	noQuorum     atomic.Pointer[string] // why there is no leader, if too few controllers are there

	hostAccess atomic.Pointer[cachedHostAccess]
	// certificateChanges wakes the daemons' polls for certificates.
	certificateChanges broadcast

	// background owns what calls leave behind; Run waits for it.
	background backgroundTasks
	lifetime   context.Context
	end        context.CancelFunc
	// serving ends with Drain.
	serving context.Context
	drain   context.CancelFunc

	lostJobQuestions lostJobQuestions
}

// New makes a server. Nothing runs until Run.
func New(config Config) *Server {
	log := config.Log
	if log == nil {
		log = slog.New(slog.DiscardHandler)
	}
	s := &Server{
		replica:       config.Replica,
		control:       config.Control,
		errNotLeading: config.ErrNotLeading,
		self:          config.Self,
		peers:         config.Peers,
		log:           log,
		tracer:        config.Tracer,
		faults:        config.Faults,
		founder:       config.Founder,
		agents:        config.Agents,
		directives:    config.Directives,
		began:         time.Now(),
		backups:       config.Backups,
		archive:       config.Archive,
		identity:      config.Identity,
		admission:     admission.New(),
		hub:           newHub(config.Replica),
		sessions:      newSessions(),
		gangs:         newGangs(),
		neighbours:    newNeighbours(),
		hooks:         rpc.NewSlots(maxHooks, maxHooks/2),
		uploads:       rpc.NewSlots(rpc.MaxUserCalls, 1),
		goodputs:      &goodputs{turns: make(chan struct{}, maxGoodputs), askers: rpc.NewSlots(rpc.MaxUserCalls, 1)},
	}
	s.lifetime, s.end = context.WithCancel(context.Background())
	s.serving, s.drain = context.WithCancel(context.Background())
	s.listings = newLargeListings(config.Replica)
	s.reads = &readBatcher{server: s}
	s.liveness = &livenessBatcher{server: s}
	s.external = &externalTokens{server: s}
	s.guard = &rpc.Guard{
		Verifier:   config.Verifier,
		External:   s.external,
		Settings:   func() *apiv1.Settings { return s.replica.View().Settings() },
		Operator:   func(p *apiv1.Principal) bool { return fsm.IsOperator(s.replica.View(), p) },
		Hosts:      hostRules{s},
		IsStopping: s.isPoolNodeStopping,
		Refuse:     s.refuse,
		Log:        log,
	}
	s.handler = growStackForSubmissions(s.exchangeLineage(s.routes()))
	if s.peers != nil {
		s.peers.client.ExchangeLineage(lineageHolder{s})
	}
	return s
}

// Handler serves Connect, gRPC, gRPC-Web and JSON for all services, and /healthz and /readyz.
func (s *Server) Handler() http.Handler { return s.handler }

func (s *Server) routes() http.Handler {
	services := connect.NewServer(s.guard.Interceptor(), s.checkLineage, s.nameLeader, setRetryAfter, s.countCalls, s.limitCallRate,
		s.admitCalls, s.auditCalls, s.listings.noteOtherCalls, rpc.ReportUnknownFields)
	apiv1connect.RegisterJobServiceHandler(services, jobService{s})
	apiv1connect.RegisterClusterServiceHandler(services, clusterService{s})
	apiv1connect.RegisterCheckpointServiceHandler(services, checkpointService{s})
	apiv1connect.RegisterGoodputServiceHandler(services, goodputService{s})
	apiv1connect.RegisterUsageServiceHandler(services, newUsageService(s))
	apiv1connect.RegisterAccountServiceHandler(services, accountService{s})
	apiv1connect.RegisterReservationServiceHandler(services, reservationService{s})
	apiv1connect.RegisterBackupServiceHandler(services, newBackupService(s))
	apiv1connect.RegisterConfigurationServiceHandler(services, configurationService{s})
	apiv1connect.RegisterAuditServiceHandler(services, auditService{s})
	apiv1connect.RegisterWebhookServiceHandler(services, webhookService{s})
	apiv1connect.RegisterPlanServiceHandler(services, planService{s})
	apiv1connect.RegisterNodeAdminServiceHandler(services, nodeAdminService{s})
	apiv1connect.RegisterPoolServiceHandler(services, poolService{s})
	nodev1connect.RegisterAgentServiceHandler(services, agentService{s})
	peerv1connect.RegisterPeerServiceHandler(services, peerService{s})
	peerv1connect.RegisterHistoryServiceHandler(services, peerService{s})
	apiv1connect.RegisterTokenServiceHandler(services, tokenService{s})
	apiv1connect.RegisterConsoleServiceHandler(services, consoleService{s})
	apiv1connect.RegisterHostServiceHandler(services, hostService{s})
	apiv1connect.RegisterEnrollmentServiceHandler(services, enrollmentService{s})
	peerv1connect.RegisterCAKeyServiceHandler(services, caKeyService{s})
	peerv1connect.RegisterArchiveServiceHandler(services, archiveService{s})
	s.registerCertificateServices(services)
	peerv1connect.RegisterRestoreServiceHandler(services, peerService{s})
	apiv1connect.RegisterWaitServiceHandler(services, waitService{s})
	apiv1connect.RegisterLogServiceHandler(services, newLogService(s))
	queryv1connect.RegisterExplanationServiceHandler(services, newExplanationService(s))
	queryv1connect.RegisterGpuUseServiceHandler(services, newGPUUseService(s))
	queryv1connect.RegisterJobDetailServiceHandler(services, jobDetailService{jobService{s}})
	queryv1connect.RegisterSummaryServiceHandler(services, &summaryService{Server: s})
	queryv1connect.RegisterJobSearchServiceHandler(services, newJobSearchService(s))
	queryv1connect.RegisterNodeMapServiceHandler(services, &nodeMapService{Server: s})
	s.registerHealth(services)
	grpcstandard.RegisterReflection(services) // last: it describes the services above
	s.services = services
	mux := http.NewServeMux()
	connecthttp.Mount(mux, services,
		connecthttp.WithReadMaxBytes(rpc.MaxRequestBytes),
		rpc.BoundedDecoding(),
		connecthttp.WithCompressMinBytes(compressMinBytes))
	mux.HandleFunc("POST "+apiv1connect.JobServiceSubmitJobsProcedure+callstream.PathSuffix, s.submitStreams(services))
	mux.HandleFunc("GET /healthz", s.healthz)
	mux.HandleFunc("GET /readyz", s.readyz)
	handler := grpcstandard.ExplainContentTypes(services, rpc.CollectUnknownFields(mux))
	handler = grpcstandard.BoundStreams(s.serving, handler)
	return s.endingStreams(limitEnrollments(sendEncodedBodies(handler)))
}

// Run does what goes on besides calls: it wakes long polls, and announces this controller once it belongs to a cluster.
// It returns when ctx ends and everything that calls have started has ended.
func (s *Server) Run(ctx context.Context) error {
	var group sync.WaitGroup
	group.Go(func() { s.hub.run(ctx) })
	group.Go(func() { s.admission.Run(ctx, s.hasManyAgents) })
	group.Go(func() { s.announce(ctx) })
	group.Go(func() { s.watchQuorum(ctx) })
	group.Go(func() { s.greetPeers(ctx) })
	group.Go(func() { s.announceToAgents(ctx) })
	group.Go(func() { s.manageCertificates(ctx) })
	<-ctx.Done()
	s.Drain()
	s.end()
	group.Wait()
	s.background.Wait()
	return nil
}

// Drain ends long polls and streams, so that their callers turn to other controllers. Other calls go on being answered.
// It is called before the controller leaves.
func (s *Server) Drain() { s.drain() }

// Block makes this controller, while it leads, propose nothing that others ask for; an empty sentence ends that. The
// scheduler calls it when the controllers' states differ and no majority agrees.
func (s *Server) Block(sentence string) {
	if sentence == "" {
		s.blocked.Store(nil)
		return
	}
	s.blocked.Store(&sentence)
}

// apply proposes on this controller's member.
func (s *Server) apply(ctx context.Context, command *logv1.Command) (*logv1.Result, error) {
	if why := s.blocked.Load(); why != nil && s.replica.Leader().IsSelf {
		return nil, rpc.Refuse(connect.CodeFailedPrecondition, "STATES_DIFFER", "controller "+s.self.GetName(),
			"writes are disabled until an operator has checked the controllers: "+*why)
	}
	if history, ok := s.control.(History); ok && command.GetSubmitJobs() != nil {
		if err := history.AwaitHistory(ctx); err != nil {
			return nil, err
		}
	}
	return s.replica.Propose(ctx, command)
}

// refuse keeps a quarantined controller from answering anybody; its peers may ask how it is, and tell it.
func (s *Server) refuse(procedure string) error {
	reason := s.replica.Quarantined()
	if reason == "" {
		return nil
	}
	switch procedure {
	case peerv1connect.PeerServiceStatusProcedure, peerv1connect.PeerServiceDigestProcedure,
		peerv1connect.PeerServiceQuarantineProcedure, rpc.HealthCheckProcedure, rpc.HealthWatchProcedure:
		return nil
	}
	return rpc.Refuse(connect.CodeUnavailable, rpc.ReasonQuarantined, "controller "+s.self.GetName(),
		fmt.Sprintf("controller %s is not serving: %s", s.self.GetName(), reason))
}

// nameLeader lets clients begin with the leader next time.
func (s *Server) nameLeader(next connect.ServerFunc) connect.ServerFunc {
	return func(ctx context.Context, spec connect.Spec, stream connect.ServerStream) error {
		if rpc.PrincipalOf(ctx).Kind != apiv1.PrincipalKind_PRINCIPAL_KIND_MEMBER {
			if info, ok := connect.CallInfoForServerContext(ctx); ok {
				if address := s.leaderAddress(); address != "" {
					info.ResponseHeader().Set(rpc.LeaderHeader, address)
				}
			}
		}
		return next(ctx, spec, stream)
	}
}

// leaderAddress returns the API address of the leader as far as the state here tells it, or "".
func (s *Server) leaderAddress() string {
	leader := s.replica.Leader()
	if leader.IsSelf {
		return s.self.GetApiAddress()
	}
	return s.peers.announced(leader.ID)
}

// NewHTTPServer returns the server for the one port: HTTP/1.1 and HTTP/2, without TLS too if there is none. The caller
// sets TLSConfig, serves and shuts down.
func NewHTTPServer(handler http.Handler, log *slog.Logger) *http.Server {
	protocols := new(http.Protocols)
	protocols.SetHTTP1(true)
	protocols.SetHTTP2(true)
	protocols.SetUnencryptedHTTP2(true)
	return &http.Server{
		Handler:           handler,
		Protocols:         protocols,
		ReadHeaderTimeout: readHeaderTimeout,
		IdleTimeout:       idleTimeout,
		HTTP2:             &http.HTTP2Config{MaxConcurrentStreams: maxConcurrentStreams, MaxReadFrameSize: maxFrameBytes},
		ErrorLog:          slog.NewLogLogger(log.Handler(), slog.LevelDebug),
	}
}

// deadline gives a call that has none the default.
func deadline(ctx context.Context) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, client.DefaultTimeout)
}

func isContext(err error) bool {
	return errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded)
}
