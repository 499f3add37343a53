package replica

import (
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// repeatEvery is how often a peer is sent an AppendEntries that tells it nothing new.
// That detects a broken connection; at the rate of Timing.Commit it would keep an idle cluster busy.
const repeatEvery = 250 * time.Millisecond

// idleCommitFactor stretches hashicorp/raft's own commit interval where pipelines keep Timing.Commit. That timer runs even in an idle
// cluster. It is still needed for a peer without a pipeline, and for a backlog that is longer than one request.
const idleCommitFactor = 10

// gatedPipeline carries entries to one peer, and tells it of commits: at once if a launch waits, otherwise after the commit interval
// unless further entries bring the news. hashicorp/raft would send a request in each interval, with or without news. Heartbeats go
// another way.
type gatedPipeline struct {
	raft.AppendPipeline
	g *gate
	// commits has one that the peer is to hear of at once.
	commits chan commit
	answers chan raft.AppendFuture
	closed  chan struct{}
	running sync.WaitGroup

	mu sync.Mutex
	// at is when something was sent last; next is a request without entries that follows on it and says nothing new.
	at   time.Time
	next raft.AppendEntriesRequest
	// commitDue runs while the peer has entries that it does not know to be committed. It is nil without gate.newestCommit.
	commitDue *time.Timer
}

// commit is an entry that this member committed as the leader of a term.
type commit struct{ index, term uint64 }

func (g *gate) open(inner raft.AppendPipeline) *gatedPipeline {
	p := &gatedPipeline{AppendPipeline: inner, g: g, commits: make(chan commit, 1), answers: make(chan raft.AppendFuture), closed: make(chan struct{})}
	if g.newestCommit != nil {
		p.commitDue = time.NewTimer(g.commitInterval)
	}
	p.running.Go(p.relay)
	p.running.Go(p.forward)
	g.mu.Lock()
	defer g.mu.Unlock()
	g.pipelines = append(g.pipelines, p)
	return p
}

// announce tells peers of a commit without waiting for the commit interval. It never blocks: a peer that is slow hears of it as usual.
func (g *gate) announce(c commit) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, p := range g.pipelines {
		select {
		case p.commits <- c:
		default:
		}
	}
}

// relay tells the peer of commits until the pipeline is closed.
func (p *gatedPipeline) relay() {
	var due <-chan time.Time
	if p.commitDue != nil {
		due = p.commitDue.C
	}
	for {
		select {
		case c := <-p.commits:
			p.tell(c)
		case <-due:
			p.tell(p.g.newestCommit())
		case <-p.closed:
			return
		}
	}
}

// tell sends a request without entries if the commit is news. In another term the index may be that of another entry.
func (p *gatedPipeline) tell(c commit) {
	p.mu.Lock()
	defer p.mu.Unlock()
	q := p.next
	if q.Term != c.term || c.index <= q.LeaderCommitIndex || c.index > q.PrevLogEntry {
		p.awaitCommit()
		return
	}
	q.LeaderCommitIndex = c.index
	if _, err := p.send(&q, new(raft.AppendEntriesResponse)); err != nil {
		p.at = time.Time{} // hashicorp/raft finds out with its next request.
	}
}

// awaitCommit restarts or stops commitDue. Like hashicorp/raft, it waits for one to two intervals. p.mu is held.
func (p *gatedPipeline) awaitCommit() {
	switch {
	case p.commitDue == nil:
	case p.next.LeaderCommitIndex < p.next.PrevLogEntry:
		p.commitDue.Reset(p.g.commitInterval + rand.N(p.g.commitInterval))
	default:
		p.commitDue.Stop()
	}
}

// AppendEntries sends entries, or that more of them are committed. The answer comes to the pipeline's consumer; the future is nil if nothing was sent.
func (p *gatedPipeline) AppendEntries(q *raft.AppendEntriesRequest, r *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.send(q, r)
}

func (p *gatedPipeline) send(q *raft.AppendEntriesRequest, r *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	if p.g.shut.Load() > 0 {
		return nil, errShut
	}
	now := time.Now()
	if len(q.Entries) == 0 && q.LeaderCommitIndex <= p.next.LeaderCommitIndex && now.Sub(p.at) < repeatEvery {
		return nil, nil // raft looks at the error alone
	}
	p.at, p.next = now, *q
	if n := len(q.Entries); n > 0 {
		p.next.Entries, p.next.PrevLogEntry, p.next.PrevLogTerm = nil, q.Entries[n-1].Index, q.Entries[n-1].Term
	}
	p.awaitCommit()
	return p.AppendPipeline.AppendEntries(q, r)
}

// Consumer has the answers in the order of the requests.
func (p *gatedPipeline) Consumer() <-chan raft.AppendFuture { return p.answers }

// forward passes answers on. After a refusal hashicorp/raft takes no more of them, and the request after the next would wait for its turn for ever.
func (p *gatedPipeline) forward() {
	for accepted := true; accepted; {
		var f raft.AppendFuture
		select {
		case f = <-p.AppendPipeline.Consumer():
			accepted = f.Response().Success
		case <-p.closed:
			return
		}
		select {
		case p.answers <- f:
		case <-p.closed:
			return
		}
	}
	_ = p.AppendPipeline.Close() // Close does so again.
}

// Close ends the pipeline, and a request that is being sent.
func (p *gatedPipeline) Close() error {
	p.g.mu.Lock()
	if i := slices.Index(p.g.pipelines, p); i >= 0 {
		p.g.pipelines = slices.Delete(p.g.pipelines, i, i+1)
		close(p.closed)
	}
	p.g.mu.Unlock()
	defer p.running.Wait()
	return p.AppendPipeline.Close()
}
