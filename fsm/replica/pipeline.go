package replica

import (
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// repeatEvery is how often a peer is sent an AppendEntries that tells it nothing new.
// That detects a broken connection; at the rate of Timing.Commit it would keep an idle cluster busy.
const repeatEvery = 250 * time.Millisecond

// gatedPipeline is the way of entries to one peer. hashicorp/raft tells of commits on it once in each commit interval: also when there is nothing to say, which
// would be most of the load of an idle cluster, and no sooner when a launch waits. Both are put right here. Heartbeats go another way.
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
}

// commit is an entry that this member committed as the leader of a term.
type commit struct{ index, term uint64 }

func (g *gate) open(inner raft.AppendPipeline) *gatedPipeline {
	p := &gatedPipeline{AppendPipeline: inner, g: g, commits: make(chan commit, 1), answers: make(chan raft.AppendFuture), closed: make(chan struct{})}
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

// relay sends what hashicorp/raft would at the end of the interval. In another term the index may be that of another entry.
func (p *gatedPipeline) relay() {
	for c := range p.commits {
		p.mu.Lock()
		if q := p.next; q.Term == c.term && q.LeaderCommitIndex < c.index && c.index <= q.PrevLogEntry {
			q.LeaderCommitIndex = c.index
			if _, err := p.send(&q, new(raft.AppendEntriesResponse)); err != nil {
				p.at = time.Time{} // hashicorp/raft finds out with its next request.
			}
		}
		p.mu.Unlock()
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
		close(p.commits)
		close(p.closed)
	}
	p.g.mu.Unlock()
	defer p.running.Wait()
	return p.AppendPipeline.Close()
}
