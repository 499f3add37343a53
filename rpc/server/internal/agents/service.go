package agents

import (
	"context"
	"github.com/muster-hpc/muster/rpc/internal/admission"
	"sync/atomic"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	peerv1 "github.com/muster-hpc/muster/proto/muster/peer/v1"
	"github.com/muster-hpc/muster/rpc/server/internal/core"
	"github.com/muster-hpc/muster/rpc/server/internal/desired"
	"github.com/muster-hpc/muster/rpc/server/internal/hub"
	"github.com/muster-hpc/muster/rpc/server/internal/turnstile"
)

// Control is the part of server.Control that deals with agents.
type Control interface {
	ReportLiveness(context.Context, []*peerv1.Beat) (*peerv1.ReportLivenessResponse, error)
	JoinNode(context.Context, *peerv1.JoinNodeRequest) (*nodev1.JoinResponse, error)
	Silent() []*apiv1.SilentNode
}

// History is the part of server.History that judges agents' positions.
type History interface {
	CheckHistory(context.Context, *peerv1.CheckHistoryRequest) error
}

// Announcer is server.Announcer.
type Announcer interface {
	AnnounceControllers(ctx context.Context, address string, request *nodev1.AnnounceControllersRequest) error
}

// Config has what a Service needs. History and Announcer may be nil.
type Config struct {
	Core      *core.Controller
	Hub       *hub.Hub
	Control   Control
	History   History
	Announcer Announcer
	Admission *admission.Control
}

// Service is the handler of AgentService, and of the HistoryService and RestoreService by which followers ask the leader.
type Service struct {
	core      *core.Controller
	hub       *hub.Hub
	control   Control
	history   History
	announcer Announcer
	admission *admission.Control

	sessions   *sessions
	liveness   *livenessBatcher
	reports    *reportBatcher
	gangs      *desired.Gangs
	neighbours *neighbours
	crowd      turnstile.Turnstile // for agents that are woken together
	checking   atomic.Bool         // the leader is being asked about the position of a Sync
	roster     atomic.Pointer[roster]
	hostAccess atomic.Pointer[cachedHostAccess]
}

// New returns a service. It starts nothing.
func New(config Config) *Service {
	s := &Service{
		core: config.Core, hub: config.Hub, control: config.Control, history: config.History, announcer: config.Announcer,
		admission: config.Admission,
		sessions:  newSessions(), gangs: desired.NewGangs(), neighbours: newNeighbours(), crowd: turnstile.New(),
	}
	s.liveness, s.reports = &livenessBatcher{service: s}, &reportBatcher{service: s}
	return s
}

// Count returns how many agents have synced here.
func (s *Service) Count() int { return s.sessions.count() }
