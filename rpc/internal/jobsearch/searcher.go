package jobsearch

import (
	"context"
	"runtime"
	"sync"
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/ops/archive/store"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	queryv1 "github.com/muster-hpc/muster/proto/muster/query/v1"
	"github.com/muster-hpc/muster/rpc/internal/fairqueue"
)

const (
	// lifetimeFactor times the cost of an index and its searches is how long stale reads use it: they take 1 % of a core.
	lifetimeFactor = 100
	// maxIndexAge bounds that lifetime, and for how long an unused index keeps its view in memory.
	maxIndexAge = 10 * time.Second
	// crowdShare is the part of a controller's cores that a crowd of searches gets while jobs are being submitted.
	crowdShare = 1.0 / 32
	// submissionMemory is how long after a new job more are expected.
	submissionMemory = time.Second
	// maxSharedRows bounds the answers that an index keeps to about 20 MB. Each counts with its limit, and at least defaultRows.
	maxSharedRows = 50_000
	// maxUserLookups bounds the calls to the name service for one search. Each may query a directory.
	maxUserLookups = 8
)

// Sources is where a Searcher reads.
type Sources struct {
	// View returns the newest view.
	View func() *fsm.View
	// History returns the store once it has every job that has left a view; nil if there is no store.
	History func(context.Context, *fsm.View) (*store.Store, error)
	// UIDOf returns the id of a user, if the name service knows it.
	UIDOf func(user string) (uint32, bool)
}

// Result is an answer, which other callers may share and none may modify.
type Result struct {
	// Response has no ReadInfo.
	Response *queryv1.SearchJobsResponse
	// View is the view that was searched.
	View *fsm.View
	// Age is for how long the state may have been newer than View.
	Age time.Duration
}

// Searcher shares and paces the searches of one controller. It is safe for concurrent use.
type Searcher struct {
	sources Sources
	window  windowBounds
	now     func() time.Time

	// turns has one slot. Only its holder builds or searches an index.
	turns *fairqueue.Queue
	// nextJobID and lastSubmission belong to hasSubmissions, which runs under the lock of turns.
	nextJobID      uint32
	lastSubmission time.Time

	mu      sync.Mutex
	current *generation
	expiry  *time.Timer
}

// generation is an index with the answers that were made from it. Searcher.mu guards cost, answers and sharedRows.
type generation struct {
	index      *index
	begun      time.Time
	cost       time.Duration
	answers    map[answerKey]*queryv1.SearchJobsResponse
	sharedRows uint32
}

// New returns a Searcher.
func New(sources Sources) *Searcher {
	s := &Searcher{sources: sources, window: defaultWindow, now: time.Now}
	s.turns = fairqueue.New(fairqueue.Config{Slots: 1, Cores: float64(runtime.GOMAXPROCS(0)) * crowdShare, HasOtherWork: s.hasSubmissions})
	return s
}

func (s *Searcher) hasSubmissions() bool {
	if next := s.sources.View().NextJobID(); next != s.nextJobID {
		s.nextJobID, s.lastSubmission = next, time.Now()
	}
	return time.Since(s.lastSubmission) < submissionMemory
}

// freshness is what a request demands of an index.
type freshness struct {
	view         *fsm.View
	acceptsStale bool
}

// Search answers a user's valid request. view is as fresh as the request demands, and decides what the caller may see.
func (s *Searcher) Search(ctx context.Context, view *fsm.View, caller *apiv1.Principal, request *queryv1.SearchJobsRequest) (Result, error) {
	isStaleRead := request.Read.GetConsistency() == apiv1.ReadConsistency_READ_CONSISTENCY_STALE
	demand := freshness{view: view, acceptsStale: isStaleRead && request.Read.GetAtLeast() == nil}
	q := newQuery(view, caller, request)
	key, err := q.key()
	if err != nil {
		return Result{}, err
	}
	if shared, response := s.findShared(demand, key); response != nil {
		return s.resultOf(shared, response, view), nil
	}
	if q.needsHistory(view) { // both may wait, which a turn should not
		q.userUIDs = s.lookUpUsers(q.Filter.Users)
		if _, err := s.sources.History(ctx, view); err != nil {
			return Result{}, err
		}
	}
	release, err := s.turns.Acquire(ctx, caller.Uid)
	if err != nil {
		return Result{}, err
	}
	begin := s.now()
	chargedFrom := begin
	defer func() { release(s.now().Sub(chargedFrom)) }()

	shared, response := s.findShared(demand, key)
	if response != nil {
		return s.resultOf(shared, response, view), nil
	}
	if shared == nil {
		shared = s.rebuild()
		if demand.acceptsStale {
			chargedFrom = s.now() // the index's lifetime paces this scan, so it need not delay the next turns too
		}
	}
	archived, err := s.searchHistory(ctx, shared.index.view, q)
	if err != nil {
		return Result{}, err
	}
	response = q.answer(shared.index, archived)
	s.share(shared, key, response, max(q.Limit, defaultRows), s.now().Sub(begin))
	return s.resultOf(shared, response, view), nil
}

// findShared returns the current generation if it is fresh enough, and its answer if it has one.
func (s *Searcher) findShared(demand freshness, key answerKey) (*generation, *queryv1.SearchJobsResponse) {
	s.mu.Lock()
	defer s.mu.Unlock()
	current := s.current
	if current == nil {
		return nil, nil
	}
	isYoung := s.now().Sub(current.begun) < min(current.cost*lifetimeFactor, maxIndexAge)
	if current.covers(demand.view) || (demand.acceptsStale && isYoung) {
		return current, current.answers[key]
	}
	return nil, nil
}

func (g *generation) covers(view *fsm.View) bool {
	return records.CompareRevisions(g.index.view.Revision(), view.Revision()) >= 0
}

// rebuild indexes the newest view, which also serves every request that is waiting.
func (s *Searcher) rebuild() *generation {
	var previous *index
	s.mu.Lock()
	if s.current != nil {
		previous = s.current.index
	}
	s.mu.Unlock()

	next := &generation{begun: s.now(), answers: map[answerKey]*queryv1.SearchJobsResponse{}}
	next.index = newIndex(s.sources.View(), previous)

	s.mu.Lock()
	defer s.mu.Unlock()
	s.current = next
	if s.expiry != nil {
		s.expiry.Stop()
	}
	s.expiry = time.AfterFunc(maxIndexAge, func() { s.forget(next) })
	return next
}

func (s *Searcher) forget(expired *generation) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.current == expired {
		s.current = nil
	}
}

func (s *Searcher) share(g *generation, key answerKey, response *queryv1.SearchJobsResponse, rows uint32, cost time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	g.cost += cost
	if g.sharedRows+rows <= maxSharedRows {
		g.answers[key] = response
		g.sharedRows += rows
	}
}

func (s *Searcher) resultOf(g *generation, response *queryv1.SearchJobsResponse, newest *fsm.View) Result {
	result := Result{Response: response, View: g.index.view}
	if !g.covers(newest) {
		result.Age = s.now().Sub(g.begun)
	}
	return result
}

func (s *Searcher) searchHistory(ctx context.Context, view *fsm.View, q *query) (window, error) {
	if !q.needsHistory(view) {
		return window{}, nil
	}
	history, err := s.sources.History(ctx, view)
	if err != nil || history == nil {
		return window{}, err
	}
	return loadWindow(ctx, history, view, q, s.window)
}

// lookUpUsers returns nil unless it finds every user.
func (s *Searcher) lookUpUsers(users []string) (uids []uint32) {
	if len(users) > maxUserLookups {
		return nil
	}
	for _, user := range users {
		uid, isKnown := s.sources.UIDOf(user)
		if !isKnown {
			return nil
		}
		uids = append(uids, uid)
	}
	return uids
}
