//go:build integration

package nextstep

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/deployment/hosts"
	"github.com/muster-hpc/muster/e2e/harness/cluster"
	"github.com/muster-hpc/muster/e2e/harness/fatal"
)

const (
	output = "train.out"
	// promptRestart is how long a trial keeps its turn after a crash, so that a quick recovery has the CPUs throughout.
	promptRestart = 3 * time.Second
	// longestStart ends the turn of a restart that is stuck.
	longestStart = 15 * time.Second
	// A start is watched closely. The many trials that only wait must leave it the CPUs.
	startPoll, idlePoll = 10 * time.Millisecond, 200 * time.Millisecond
)

// resumedStep matches the first step after a restart, unless the program has started over.
var resumedStep = regexp.MustCompile(`(?s)loaded a snapshot on (\d) ranks.*step \d+ loss`)

// trial is one failure of one training.
type trial struct {
	cell
	t    *testing.T
	site *hosts.Site
	// cpus is held by the trial whose turn it is. The others lock their gate, at which their new ranks wait.
	cpus    *sync.Mutex
	gate    *os.File
	hasTurn bool
}

// startTrial returns when the program trains.
func startTrial(t *testing.T, c cell, python string, cpus *sync.Mutex) *trial {
	r := &trial{cell: c, t: t, cpus: cpus}
	r.takeTurn()
	defer r.endTurn()
	r.site = hosts.InNamespaces(t)
	// Root needs no copy of the programs, and writing one to disk would slow the controllers of other trials.
	fatal.On(t, os.RemoveAll(r.site.Bin))
	r.site.Bin = cluster.Bin(t)
	r.site.Env = []string{"PYTHON=" + python, "OMP_NUM_THREADS=1"}
	if c.settings == tuned {
		r.site.Env = append(r.site.Env, "COLLECTIVE_TIMEOUT=30")
	}
	fatal.On(t, os.CopyFS(r.site.Shared, os.DirFS("testdata")))
	for _, name := range nodes {
		r.boot(name)
	}
	c.system.start(r)
	r.awaitStep(1)
	r.closeGate()
	return r
}

// measureRecovery injects the fault, and returns the time to the next step, or false at the cut-off.
func (r *trial) measureRecovery() (time.Duration, bool) {
	r.awaitStep(45) // The program has saved twice.
	r.takeTurn()
	defer r.endTurn()
	for _, name := range []string{"arrivals", "waits"} {
		r.write(name, "")
	}
	from := len(r.read(output))
	hasRestarted := func() bool { return r.read("arrivals") != "" }
	hasResumed := func() bool { return resumedStep.MatchString(r.read(output)[from:]) }

	r.injectFault()
	failed := time.Now()
	left := func() time.Duration { return r.cutOff() + r.waitAtGate() - time.Since(failed) }
	if r.fault != crash || !holdsWithin(promptRestart, startPoll, hasRestarted) {
		r.endTurn()
		if !holdsWithin(left(), idlePoll, hasRestarted) {
			return 0, false
		}
		r.takeTurn()
	}
	restarted := time.Since(failed)
	fatal.On(r.t, r.gate.Close())
	if !holdsWithin(longestStart, startPoll, hasResumed) {
		r.endTurn()
		if !holdsWithin(left(), idlePoll, hasResumed) {
			return 0, false
		}
	}
	took, waited := time.Since(failed), r.waitAtGate()
	r.t.Logf("first process after %.2f s, next step on %s ranks after %.2f s; %.2f s at the gate are not counted",
		(restarted - waited).Seconds(), resumedStep.FindStringSubmatch(r.read(output)[from:])[1],
		(took - waited).Seconds(), waited.Seconds())
	return took - waited, true
}

func (r *trial) injectFault() {
	name, pid, _ := strings.Cut(r.read("rank1"), " ")
	victim := r.site.Host(name)
	switch r.fault {
	case crash:
		victim.Must("kill -KILL " + pid)
	case hang:
		victim.Must("kill -USR2 " + pid)
	case deadNode:
		// The link goes first, or the kernel would close the connections of the dying processes.
		victim.Must("ip link set eth0 down")
		victim.Kill()
	}
}

// measurePlainStart returns the time to the next step when a shell starts the ranks, on hosts without any daemon.
func (r *trial) measurePlainStart() time.Duration {
	for _, name := range nodes {
		r.site.Host(name).Kill()
		r.boot(name)
	}
	r.takeTurn()
	defer r.endTurn()
	for rank, name := range nodes[:2] {
		r.spawn(name, fmt.Sprintf("MASTER_ADDR=n1 MASTER_PORT=29500 WORLD_SIZE=2 RANK=%d ./rank.sh", rank), "plain.out")
	}
	began := time.Now()
	if !holdsWithin(r.cutOff(), startPoll, func() bool { return resumedStep.MatchString(r.read("plain.out")) }) {
		r.t.Fatalf("a plain start does not train:\n%s", r.read("plain.out"))
	}
	return time.Since(began)
}

// waitAtGate returns by how much the gate has delayed the restart, which is the wait of the later of its two ranks.
func (r *trial) waitAtGate() time.Duration {
	var waits []time.Duration
	for _, text := range strings.Fields(r.read("waits")) {
		wait, err := time.ParseDuration(text)
		fatal.On(r.t, err)
		waits = append(waits, wait)
	}
	if len(waits) == 0 {
		return 0
	}
	return slices.Min(waits[:min(2, len(waits))])
}

func (r *trial) closeGate() {
	var err error
	r.gate, err = os.Open(r.path("gate"))
	fatal.On(r.t, err)
	fatal.On(r.t, syscall.Flock(int(r.gate.Fd()), syscall.LOCK_EX))
}

func (r *trial) takeTurn() {
	r.cpus.Lock()
	r.hasTurn = true
}

func (r *trial) endTurn() {
	if r.hasTurn {
		r.hasTurn = false
		r.cpus.Unlock()
	}
}

func (r *trial) awaitStep(step int) {
	line := fmt.Sprintf("step %d loss", step)
	r.site.Eventually("the output has "+line, func() bool { return strings.Contains(r.read(output), line) })
}

// boot turns a node on. The site has no name server, for which PyTorch's reverse lookups could wait.
func (r *trial) boot(name string) {
	node := r.site.Host(name)
	node.Boot()
	node.Must("echo 'hosts: files' >/run/nsswitch.conf && mount --bind /run/nsswitch.conf /etc/nsswitch.conf")
}

// spawn starts a command that runs until its host is killed.
func (r *trial) spawn(host, line, log string) {
	r.site.Host(host).Must(line + " >>" + log + " 2>&1 &")
}

func (r *trial) path(name string) string { return filepath.Join(r.site.Shared, name) }

func (r *trial) write(name, text string) {
	fatal.On(r.t, os.WriteFile(r.path(name), []byte(text), 0o600))
}

// read returns nothing for a file that does not exist yet.
func (r *trial) read(name string) string {
	data, _ := os.ReadFile(r.path(name))
	return string(data)
}

func holdsWithin(limit, interval time.Duration, holds func() bool) bool {
	for began := time.Now(); !holds(); time.Sleep(interval) {
		if time.Since(began) > limit {
			return false
		}
	}
	return true
}
