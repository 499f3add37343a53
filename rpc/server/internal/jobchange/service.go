package jobchange

import (
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/ops/telemetry/jobtrace"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/server/internal/core"
	"github.com/muster-hpc/muster/rpc/server/internal/jobarchive"
	"github.com/muster-hpc/muster/rpc/server/internal/jobquery"
	"github.com/muster-hpc/muster/rpc/server/internal/restoregate"
)

// Bounds of commands and of the submit hook.
const (
	// maxPartBytes bounds the encoded specs and blobs of one command; a log entry takes 256 KiB.
	maxPartBytes = 160 << 10
	// maxInlineBlobs bounds the blobs that travel inside a command instead of before it.
	maxInlineBlobs = 96 << 10
	// hookTimeout and maxHooks bound the duration and the number of the site's submission programs, so that a stuck one cannot stop the cluster.
	hookTimeout = 5 * time.Second
	maxHooks    = 8
	// maxHookOutput bounds what is read of it.
	maxHookOutput = 1 << 20
	// entriesPerCommand bounds the lists of array elements in one command, so that it fits into a log entry.
	entriesPerCommand = 8
	// maxMaintenanceChecks bounds the jobs of one request that are warned of maintenance, because each costs a plan.
	maxMaintenanceChecks = 10
)

// FitChecker is the part of server.Control that refuses jobs which can never run.
type FitChecker interface {
	CheckFit(*fsm.View, *apiv1.JobSpec, *apiv1.Principal) *apiv1.ErrorDetail
}

// maintenanceWarner is a FitChecker that also tells a new job which maintenance it waits for.
type maintenanceWarner interface {
	WarnOfMaintenance(*fsm.View, *apiv1.JobSpec, *apiv1.Principal) string
}

// Directives is server.Directives.
type Directives interface {
	Present(script []byte) bool
	Apply(job *apiv1.JobSubmission, owner *apiv1.Principal, cluster, defaultDir string) (warnings []string, err error)
}

// siteDirectives are Directives that also accept the options that a cluster declares.
type siteDirectives interface {
	ApplyAtSite(job *apiv1.JobSubmission, owner *apiv1.Principal, cluster *apiv1.Configuration, defaultDir string) (warnings []string, err error)
}

// Config has what a Service needs. Tracer, Directives and Verifier may be nil; see server.Config.
type Config struct {
	Core       *core.Controller
	Archived   *jobarchive.Reader
	Gate       *restoregate.Gate
	Queries    *jobquery.Service
	Control    FitChecker
	Tracer     jobtrace.Tracer
	Directives Directives
	Verifier   CheckpointVerifier
}

// Service has the methods of JobService that change something.
type Service struct {
	core       *core.Controller
	archived   *jobarchive.Reader
	gate       *restoregate.Gate
	queries    *jobquery.Service
	control    FitChecker
	tracer     jobtrace.Tracer
	directives Directives
	verifier   CheckpointVerifier
	hooks      *rpc.Slots // submit hooks that run
}

// New returns a service.
func New(config Config) *Service {
	return &Service{
		core: config.Core, archived: config.Archived, gate: config.Gate, queries: config.Queries, control: config.Control, tracer: config.Tracer,
		directives: config.Directives, hooks: rpc.NewSlots(maxHooks, maxHooks/2), verifier: config.Verifier,
	}
}
