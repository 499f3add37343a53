package witness

import (
	"fmt"
	"math"
	"math/rand/v2"
	"testing"
	"time"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
)

// bookOf has a number of the other nodes of a cluster; b is as the leader reckons it.
func bookOf(nodes, peers, percent int) *nodev1.PeerBook {
	book := &nodev1.PeerBook{Nodes: uint32(nodes), Limit: uint32(max(1, (nodes*percent+99)/100))}
	for i := range peers {
		book.Peers = append(book.Peers, &nodev1.Peer{Name: fmt.Sprint("p", i), Addresses: []string{fmt.Sprint("p", i, ":1")}})
	}
	return book
}

func TestWhoIsCutOffAndWhoIsNot(t *testing.T) {
	for _, c := range []struct {
		what                      string
		nodes, none, leased       int
		want                      bool
		without, needed, nextSecs int
	}{
		{"two nodes, the other has a lease", 2, 0, 1, false, 1, 2, 1},
		{"two nodes, the other is silent", 2, 0, 0, false, 1, 2, 0},
		{"two nodes, the other has none", 2, 1, 0, true, 2, 2, 0},
		{"a node that is alone in its cluster", 1, 0, 0, true, 1, 1, 0},
		{"ten nodes, two without: as many as may be while nodes are lost", 10, 1, 8, false, 2, 3, 1},
		{"ten nodes, three without", 10, 2, 7, true, 3, 3, 0},
		{"ten nodes, three without and all others silent", 10, 2, 0, true, 3, 3, 0},
		{"ten nodes, nobody answers", 10, 0, 0, false, 1, 3, 0},
		{"ten nodes, one will be the third in two seconds", 10, 0, 2, false, 1, 3, 2},
		{"ten nodes, too few answer ever to be three", 10, 0, 1, false, 1, 3, 0},
	} {
		answers := Answers{}
		for i := range c.none + c.leased {
			answers[fmt.Sprint("p", i)] = time.Duration(max(0, i-c.none+1)) * time.Second
		}
		v := Decide(bookOf(c.nodes, c.nodes-1, 20), answers)
		if want := (Verdict{c.want, c.without, c.needed, time.Duration(c.nextSecs) * time.Second}); v != want {
			t.Errorf("%s: %+v, want %+v", c.what, v, want)
		}
	}
	for _, book := range []*nodev1.PeerBook{nil, {}, {Nodes: 1}, {Limit: 1}} {
		if Decide(book, nil).GoOn {
			t.Errorf("a node goes on by the book %v", book)
		}
	}
	strangers := Answers{"a": 0, "b": 0, "c": 0}
	if Decide(bookOf(10, 9, 20), strangers).GoOn {
		t.Error("nodes that are not in the book count")
	}
}

// The leader replaces nodes while at most b are overdue, and every node without a lease is. It has to have a node with a lease to start the work
// on. Whatever of the picture reaches a node: what it decides agrees with a count by hand, and it never goes on while it may be replaced.
func TestWhoGoesOnIsNeverReplaced(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	wentOn := 0
	for range 50000 {
		nodes := 1 + rng.IntN(30)
		percent := 1 + rng.IntN(100)
		book := bookOf(nodes, max(0, nodes-1-rng.IntN(2)*rng.IntN(3)), percent)
		without := map[string]bool{} // of the others
		share := rng.Float64()
		for i := range nodes - 1 {
			if rng.Float64() < share {
				without[fmt.Sprint("p", i)] = true
			}
		}
		answers, heard, silence := Answers{}, 1, rng.Float64()*rng.Float64()
		for _, p := range book.Peers {
			switch {
			case rng.Float64() < silence:
			case without[p.Name]:
				answers[p.Name] = 0
				heard++
			default:
				answers[p.Name] = time.Second
			}
		}
		overdue := len(without) + 1
		replaced := overdue <= int(book.Limit) && overdue < nodes
		goOn := Decide(book, answers).GoOn
		if goOn && replaced {
			t.Fatalf("of %d nodes %d have no lease, b is %d: the node is replaced, and goes on", nodes, overdue, book.Limit)
		}
		if twin := heard > int(book.Limit) || heard == nodes; goOn != twin {
			t.Fatalf("of %d nodes %d are known to have no lease, b is %d: it decides %v", nodes, heard, book.Limit, goOn)
		}
		if goOn {
			wentOn++
		}
	}
	if wentOn < 2500 {
		t.Errorf("only %d pictures let the node go on: the test shows little", wentOn)
	}
}

// tail is the exact probability that k or more of m draws without replacement are among marked of all.
func tail(all, marked, m, k int) float64 {
	choose := func(n, k int) float64 {
		a, _ := math.Lgamma(float64(n + 1))
		b, _ := math.Lgamma(float64(k + 1))
		c, _ := math.Lgamma(float64(n - k + 1))
		return a - b - c
	}
	sum := 0.0
	for x := k; x <= min(m, marked); x++ {
		if m-x <= all-marked {
			sum += math.Exp(choose(marked, x) + choose(all-marked, m-x) - choose(all, m))
		}
	}
	return sum
}

func TestASampleErrsLessThanOnceInTenThousand(t *testing.T) {
	for _, nodes := range []int{258, 300, 512, 1000, 3000, 10000, 100000} {
		for _, percent := range []int{1, 5, 20, 50, 90} {
			book := bookOf(nodes, maxPeers, percent)
			need := needed(nodes, int(book.Limit), maxPeers)
			if p := tail(nodes-1, int(book.Limit)-1, maxPeers, need); p > maxError {
				t.Errorf("%d nodes, b = %d: %d of %d peers are found by chance with probability %g", nodes, book.Limit, need, maxPeers, p)
			}
		}
		// It must also be of use: a third of all nodes is found, and so is everybody.
		if need := needed(nodes, int(bookOf(nodes, 0, 20).Limit), maxPeers); need > maxPeers/3 {
			t.Errorf("%d nodes: %d of %d peers are needed", nodes, need, maxPeers)
		}
	}
}
