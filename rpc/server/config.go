package server

import (
	"context"
	"log/slog"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/ops/pki"
	"github.com/muster-hpc/muster/ops/telemetry/jobtrace"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	peerv1 "github.com/muster-hpc/muster/proto/muster/peer/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/server/internal/core"
)

// Replica is the part of a Raft member that handlers need. *replica.Replica is one; its documentation says what the
// methods do.
type Replica interface {
	core.Replica
	AddLearner(ctx context.Context, id, address string) error
	Promote(ctx context.Context, id string) error
	Remove(ctx context.Context, id string) error
	Transfer(ctx context.Context, id string) error
	DigestAt(index uint64) (uint64, bool)
	Quarantine(reason string)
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

// Directives reads the #SBATCH lines of batch scripts. The implementation shares sbatch's parser, which this package cannot import.
type Directives interface {
	// Present reports whether a script has directives.
	Present(script []byte) bool
	// Apply completes the specification and the environment of a job from its script. defaultDir is the directory from which the
	// job counts as submitted if it names none; it may be empty.
	Apply(job *apiv1.JobSubmission, owner *apiv1.Principal, cluster, defaultDir string) (warnings []string, err error)
}

// History is the leader's part in noticing that the state went back in time. On a follower its methods return
// Config.ErrNotLeading.
type History interface {
	// CheckHistory compares an agent's position with the state, and begins a new incarnation if the state went back.
	CheckHistory(context.Context, *peerv1.CheckHistoryRequest) error
	// AwaitHistory returns when enough agents have confirmed the state for job ids to be given out.
	AwaitHistory(context.Context) error
}

// Announcer calls agents. *client.Peers is one.
type Announcer interface {
	AnnounceControllers(ctx context.Context, address string, request *nodev1.AnnounceControllersRequest) error
}

// Founder reports a controller's part in bootstrapping a cluster. It is an interface, not a function, so that Config stays comparable.
type Founder interface {
	// Founding reports whether the controller would bootstrap a cluster, and the id of the cluster that it belonged to before it lost its state.
	Founding() (mayBootstrap bool, formerClusterID string)
}

// Faults names the bugs that the overlay of e2e/controllers/chaos/planted can switch on. Without it they have no effect.
type Faults struct{ AnswerBelowSeen, GrantUncommitted bool }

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
	// Faults is for tests with planted bugs.
	Faults Faults
}
