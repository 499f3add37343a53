package control

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/ops/host/subprocess"
	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
	"github.com/muster-hpc/muster/sched/control/internal/liveness"
)

const (
	// powerEvery is how often nodes are looked for that are to be switched off.
	powerEvery = 500 * time.Millisecond
	// powerAtOnce is how many programs run at a time. Management controllers are easily overloaded.
	powerAtOnce = 16
	// powerFirst and powerMost bound the back-off after a failure; the second try often works. powerAlarm failures in a row raise an alarm.
	powerFirst, powerMost, powerAlarm = 5 * time.Second, 5 * time.Minute, 3
	// powerOutput is how much of what the program prints is kept for the sentence.
	powerOutput = 500
)

// switching is what this leader knows of switching a node off.
type switching struct {
	epoch    uint32
	busy     bool
	tries    int
	notUntil time.Time
	sentence string // of the last failure
}

// power is the duty that has the site's program switch off silent nodes on which ended work waits to be accounted for. A new leader asks again: a
// node that is off is off.
func (r *leaderTerm) power(ctx context.Context) error {
	var mu sync.Mutex
	nodes := map[uint32]*switching{}
	running := 0
	look := func(v *fsm.View) {
		program, at := v.Settings().GetPowerFence(), time.Now()
		var due []*apiv1.Node
		if program != "" {
			due = r.nodes.DueForPowerFence(v, at)
		}
		mu.Lock()
		defer mu.Unlock()
		for number, x := range nodes {
			if !x.busy && !slices.ContainsFunc(due, func(n *apiv1.Node) bool { return n.Number == number && n.Epoch == x.epoch }) {
				delete(nodes, number)
			}
		}
		for _, n := range due {
			x := nodes[n.Number]
			if x == nil {
				x = &switching{epoch: n.Epoch}
				nodes[n.Number] = x
			}
			if x.busy || running >= powerAtOnce || at.Before(x.notUntil) {
				continue
			}
			x.busy = true
			running++
			r.group.Go(func() error {
				err := errors.New("the call caused a panic")
				r.c.catch("power", func() { err = r.switchOff(ctx, v, program, n) })
				r.nodes.PowerFenceReturned(n, time.Now())
				mu.Lock()
				defer mu.Unlock()
				running--
				x.busy = false
				x.tries++
				x.notUntil = time.Now().Add(wake.BackoffAfter(x.tries, powerFirst, powerMost))
				if x.sentence = ""; err != nil && ctx.Err() == nil {
					x.sentence = err.Error()
					r.log.Warn("could not power off an unresponsive node", "node", n.Spec.Name, "tries", x.tries, "error", err)
				}
				return nil
			})
		}
		r.alarm("power", stubborn(v, nodes))
	}
	for wake.Sleep(ctx, powerEvery) {
		if v := r.cfg.Replica.View(); v.Bootstrapped() {
			look(v)
		}
	}
	return nil
}

// stubborn says which nodes can't be switched off; empty if there are none.
func stubborn(v *fsm.View, nodes map[uint32]*switching) string {
	var names []string
	why := ""
	for number, x := range nodes {
		if n := v.Node(number); n != nil && x.sentence != "" && x.tries >= powerAlarm {
			names = append(names, n.Spec.Name)
			if why == "" || n.Spec.Name == slices.Min(names) {
				why = x.sentence
			}
		}
	}
	if len(names) == 0 {
		return ""
	}
	slices.Sort(names)
	return fmt.Sprintf("%s cannot be powered off (%s), and jobs are waiting for that: fix the power fence, or power off manually and confirm "+
		"it (muster nodes fenced %s --reason …)", strings.Join(names, ", "), why, names[0])
}

// switchOff has a node switched off and writes that it is. A node that was not lost so far is lost by that.
func (r *leaderTerm) switchOff(ctx context.Context, v *fsm.View, program string, n *apiv1.Node) error {
	limit := liveness.PowerFenceTimeout(v)
	timed, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	run := r.cfg.PowerFence
	if run == nil {
		run = runPowerFence
	}
	r.log.Warn("powering off an unresponsive node", "node", n.Spec.Name, "program", program)
	if err := run(timed, program, n.Spec.Name); err != nil {
		if timed.Err() != nil && ctx.Err() == nil {
			return fmt.Errorf("%s did not finish within %v", program, limit)
		}
		return err
	}
	epoch := n.Epoch
	if n.State == apiv1.NodeState_NODE_STATE_UP {
		result, err := r.decide(ctx, r.nodes.LoseNodeCommand(r.cfg.Replica.View(), n, "powered off by the power fence"))
		switch {
		case err != nil:
			return fmt.Errorf("record that node %s is powered off: %w", n.Spec.Name, err)
		case result.GetRefusal() == nil:
			epoch = result.NodeEpoch
		default: // It was lost meanwhile, or has joined again: then what was left there is accounted for by its new boot.
			if now := r.cfg.Replica.View().Node(n.Number); now.GetState() == apiv1.NodeState_NODE_STATE_DOWN {
				epoch = now.Epoch
			}
		}
	}
	result, err := r.decide(ctx, &logv1.Command{Op: &logv1.Command_FenceNode{FenceNode: &logv1.FenceNode{Node: n.Number, Epoch: epoch, PoweredOff: true}}})
	switch {
	case err != nil:
		return fmt.Errorf("record that node %s is powered off: %w", n.Spec.Name, err)
	case result.GetRefusal() != nil:
		return errors.New(result.Refusal.Sentence)
	}
	return nil
}

func runPowerFence(ctx context.Context, program, node string) error {
	return runSiteProgram(ctx, nil, program, node)
}

// runSiteProgram returns an error with the program's last line. When ctx ends, the program is killed with its children.
func runSiteProgram(ctx context.Context, variables []string, program string, arguments ...string) error {
	cmd := subprocess.Command(ctx, program, arguments...)
	output := subprocess.Tail{Limit: powerOutput}
	cmd.Env, cmd.Stdout, cmd.Stderr = append(cmd.Environ(), variables...), &output, &output
	err := subprocess.RunForStatus(cmd)
	if err == nil {
		return nil
	}
	said := strings.TrimSpace(strings.ToValidUTF8(string(output.Bytes()), "?"))
	if said = said[strings.LastIndexByte(said, '\n')+1:]; said == "" {
		return fmt.Errorf("%s: %w", program, err)
	}
	return fmt.Errorf("%s: %w: %s", program, err, said)
}
