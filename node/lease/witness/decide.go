package witness

import (
	"math"
	"slices"
	"time"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// maxError is how likely a sample of peers may let a node go on that the leader replaces. Only large clusters sample; see needed.
const maxError = 1e-4

// maxPeers is the most peers that a book has, as the protocol says: only larger clusters are sampled. A smaller book of a small cluster lacks
// nodes for other reasons, and those count as having a lease.
const maxPeers = 256

// Answers are what is left of the leases of peers, by their names; 0 means that a peer has none. Who is absent was silent.
type Answers map[string]time.Duration

// Verdict is what follows for a node whose lease is over.
type Verdict struct {
	// GoOn: so many nodes have no lease that the leader replaces none of them.
	GoOn bool
	// Without is how many are known to have none, itself included; Needed is how many there must be.
	Without, Needed int
	// Next is when the verdict may be another if nobody renews a lease: when enough of the leases that were told are over. 0 if the peers that
	// answered are too few.
	Next time.Duration
}

// Decide judges what the peers of a book, which are other nodes, have answered. Without a book nobody goes on.
func Decide(book *nodev1.PeerBook, answers Answers) Verdict {
	nodes, limit, asked := int(book.GetNodes()), int(book.GetLimit()), len(book.GetPeers())
	if nodes == 0 || limit == 0 {
		return Verdict{Without: 1, Needed: math.MaxInt}
	}
	none, left := 0, []time.Duration(nil)
	for _, p := range book.GetPeers() {
		switch l, answered := answers[p.GetName()]; {
		case answered && l <= 0:
			none++
		case answered:
			left = append(left, l)
		}
	}
	need := needed(max(nodes, asked+1), limit, asked)
	v := Verdict{GoOn: none >= need, Without: none + 1, Needed: need + 1}
	if more := need - none; more > 0 && more <= len(left) {
		slices.Sort(left)
		v.Next = left[more-1]
	}
	return v
}

// needed is how many of the peers that were asked must be without a lease so that a node goes on: with itself more than limit, or all nodes. If
// not all were asked, the least number k that is so much above the limit's share that chance explains it less than once in 1/maxError.
//
// The leader may replace the node while at most b = limit of n nodes are without a lease. Then K ≤ b-1 of the n-1 others are. Of m peers drawn
// at random X are among these, a hypergeometric number. For every convex f the mean of f(X) is at most that of f(Y), where Y counts m draws
// with replacement (W. Hoeffding, Probability inequalities for sums of bounded random variables, 1963, theorem 4). With f(x) = exp(sx), s > 0,
// and Markov's inequality
//
//	P(X ≥ k) ≤ exp(-sk) (1-p+p exp(s))^m    with p = (b-1)/(n-1)
//
// and the best s gives
//
//	P(X ≥ k) ≤ exp(-m D),    D = q ln(q/p) + (1-q) ln((1-q)/(1-p)),    q = k/m > p.
//
// k is the least with exp(-m D) ≤ maxError. The sample stays the same for as long as the nodes do, so asking again does not add to the error.
func needed(n, limit, m int) int {
	certain := min(limit, n-1)
	if m >= n-1 || n <= maxPeers {
		return certain
	}
	p := float64(limit-1) / float64(n-1)
	for k := int(p*float64(m)) + 1; k <= m && k < certain; k++ {
		if float64(m)*divergence(float64(k)/float64(m), p) >= -math.Log(maxError) {
			return k
		}
	}
	return certain
}

// divergence is D of needed, for 0 ≤ p < q ≤ 1.
func divergence(q, p float64) float64 {
	if p == 0 {
		return math.Inf(1)
	}
	d := q * math.Log(q/p)
	if q < 1 {
		d += (1 - q) * math.Log((1-q)/(1-p))
	}
	return d
}
