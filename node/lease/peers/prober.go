package peers

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"

	"github.com/muster-hpc/muster/node/lease/witness"
	"github.com/muster-hpc/muster/ops/host/wake"
)

const (
	// probeInterval is the pause between probes of a node that the controllers keep asking about.
	probeInterval = 3 * time.Second
	// maxProbes bounds the nodes that are probed at a time, and so the goroutines.
	maxProbes = 64
)

// probe is one question of the controllers. Prober.mu guards started and finding.
type probe struct {
	question *nodev1.PeerQuestion
	started  bool
	// finding is nil before the first result.
	finding *nodev1.PeerFinding
}

// Prober answers the controllers' questions whether a silent node is reachable. Its methods are safe for concurrent use.
type Prober struct {
	client  witness.Peers
	changed func()
	log     *slog.Logger
	asked   wake.Signal

	mu     sync.Mutex
	probes []*probe
}

// NewProber returns a prober with no questions. changed is called when Findings has something new; it must not block.
func NewProber(client witness.Peers, changed func(), log *slog.Logger) *Prober {
	return &Prober{client: client, changed: changed, log: log, asked: wake.NewSignal()}
}

// SetQuestions takes the complete list from a response. A question that is no longer asked is dropped with its finding.
func (p *Prober) SetQuestions(questions []*nodev1.PeerQuestion) {
	p.mu.Lock()
	defer p.mu.Unlock()
	var probes []*probe
	for _, question := range questions[:min(len(questions), maxProbes)] {
		i := slices.IndexFunc(p.probes, func(old *probe) bool { return proto.Equal(old.question, question) })
		if i >= 0 {
			probes = append(probes, p.probes[i])
			continue
		}
		probes = append(probes, &probe{question: question})
		p.asked.Notify()
	}
	p.probes = probes
}

// Findings returns the latest result for each question that has one.
func (p *Prober) Findings() []*nodev1.PeerFinding {
	p.mu.Lock()
	defer p.mu.Unlock()
	var findings []*nodev1.PeerFinding
	for _, probe := range p.probes {
		if probe.finding != nil {
			findings = append(findings, probe.finding)
		}
	}
	return findings
}

// Run probes for each question in its own goroutine, until ctx ends. It waits for those goroutines.
func (p *Prober) Run(ctx context.Context) {
	var running sync.WaitGroup
	defer running.Wait()
	for p.asked.Wait(ctx) {
		p.mu.Lock()
		for _, probe := range p.probes {
			if !probe.started {
				probe.started = true
				running.Go(func() { p.probeWhileAsked(ctx, probe) })
			}
		}
		p.mu.Unlock()
	}
}

func (p *Prober) probeWhileAsked(ctx context.Context, probe *probe) {
	for {
		reached := witness.Reach(ctx, p.client, probe.question)
		if ctx.Err() != nil {
			return
		}
		if p.recordFinding(probe, reached) {
			p.log.Info("probed a node that the controllers do not hear from",
				"number", probe.question.GetNode(), "job", probe.question.GetJobId(), "reached", reached)
			p.changed()
		}
		if !wake.Sleep(ctx, probeInterval) || !p.isAsked(probe) {
			return
		}
	}
}

func (p *Prober) recordFinding(probe *probe, reached bool) (changed bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if probe.finding != nil && probe.finding.GetReached() == reached {
		return false
	}
	q := probe.question
	probe.finding = &nodev1.PeerFinding{Node: q.GetNode(), Epoch: q.GetEpoch(), JobId: q.GetJobId(), Fence: q.GetFence(), Reached: reached}
	return true
}

func (p *Prober) isAsked(probe *probe) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Contains(p.probes, probe)
}
