package personal

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/host/startcheck"
	"github.com/muster-hpc/muster/ops/host/wake"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/proto/notation"
	"github.com/muster-hpc/muster/rpc/client"
)

const (
	checksFile = "checks.json"
	// progressInterval is how often a start says what it waits for.
	progressInterval = 15 * time.Second
	// stragglerTimeout is how long a start that has enough nodes waits for the next one. It leaves a node time to
	// report a hung disk.
	stragglerTimeout = 45 * time.Second
	// After maxRounds choices of the controllers' nodes, the fault is not that of single nodes.
	maxRounds = 8
)

// survey is the coordinator's side of the start checks. It decides which nodes the cluster uses.
type survey struct {
	step    *step
	planDir string
	results *startcheck.Results
	// needed is the least number of nodes with which the script can run.
	needed int
	// greetings has each node's first answer.
	greetings map[string]answer
}

// checkNodes leaves out the nodes that fail a check, and returns the API addresses that the controllers will have.
func (s *survey) checkNodes(ctx context.Context) (controllers []string, err error) {
	s.results.RequireRuntime()
	if err := s.announce(); err != nil {
		return nil, err
	}
	self, _ := os.Hostname()
	all := s.findAddresses(s.results.Usable())
	obstacles := all.Dial(ctx)
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	s.results.AddUnreachable(self, all, obstacles)
	for range maxRounds {
		if err := s.announce(); err != nil {
			return nil, err
		}
		if controllers, err = s.tryControllerNodes(ctx); err != nil {
			return nil, err
		}
		if len(controllers) == controllerCount {
			return controllers, s.announce()
		}
	}
	return nil, errors.New("none of the first nodes can run the controllers; the causes are above")
}

// tryControllerNodes has all nodes connect to the first usable ones, which check their storage. It returns the
// controllers of those that pass.
func (s *survey) tryControllerNodes(ctx context.Context) (controllers []string, _ error) {
	targets := s.findAddresses(s.controllerNodes())
	if err := s.send(order{Targets: targets}); err != nil {
		return nil, err
	}
	answers, err := s.collectAnswers(ctx)
	if err != nil {
		return nil, err
	}
	found := map[string]startcheck.Obstacles{}
	for node, a := range answers {
		found[node] = a.Obstacles
	}
	s.results.AddConnections(targets, found)
	for _, node := range s.controllerNodes() {
		controllers = append(controllers, answers[node].Controllers...)
	}
	slices.Sort(controllers)
	return controllers, nil
}

func (s *survey) controllerNodes() []string {
	usable := s.results.Usable()
	return usable[:min(controllerCount, len(usable))]
}

func (s *survey) findAddresses(nodes []string) startcheck.Addresses {
	addresses := startcheck.Addresses{}
	for _, node := range nodes {
		addresses[node] = s.greetings[node].Address
	}
	return addresses
}

func (s *survey) send(o order) error {
	o.LeftOut = notation.Fold(s.results.Failed())
	return s.step.send(o)
}

// receive records the findings that have arrived, and returns the other reports.
func (s *survey) receive() (answers []report) {
	for _, r := range s.step.takeReports() {
		if r.Finding != nil {
			s.results.Add(r.Node, *r.Finding)
		} else if r.Answer != nil {
			answers = append(answers, r)
		}
	}
	return answers
}

func (s *survey) collectAnswers(ctx context.Context) (map[string]answer, error) {
	answers := map[string]answer{}
	return answers, awaitAll(ctx, s, "finish the start checks", answers, func() error {
		for _, r := range s.receive() {
			answers[r.Node] = *r.Answer
		}
		return nil
	})
}

// watchControllerNodes runs wait, and cancels it when a controller's node fails.
func (s *survey) watchControllerNodes(ctx context.Context, wait func(context.Context) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	var watching sync.WaitGroup
	defer watching.Wait()
	defer cancel(nil)
	watching.Go(func() {
		for nodes := s.controllerNodes(); wake.Sleep(ctx, 2*pollInterval); {
			s.receive()
			if !slices.Equal(nodes, s.controllerNodes()) {
				cancel(errors.New("one of their nodes has failed"))
			}
		}
	})
	return wait(ctx)
}

// awaitNodes returns when the usable nodes have joined the cluster, and records what their agents have found.
func (s *survey) awaitNodes(ctx context.Context, api *client.Client) error {
	joined := map[string]*apiv1.Node{}
	err := awaitAll(ctx, s, "join the cluster", joined, func() error {
		s.receive()
		list, err := api.Cluster().ListNodes(ctx, &apiv1.ListNodesRequest{})
		for _, n := range list.GetNodes() {
			if isUp(n) {
				joined[n.Spec.GetName()] = n
			}
		}
		return err
	})
	if err != nil {
		return err
	}
	for _, node := range s.results.Usable() {
		s.results.AddJoined(joined[node], s.greetings[node].GPUs)
	}
	return s.announce()
}

// isIntact reports whether a node takes jobs and can use every GPU that Slurm has granted. Another node is no spare.
func (c *coordinator) isIntact(n *apiv1.Node) bool {
	hasFailedGPUs := slices.ContainsFunc(n.GpusUnusableMask, func(word uint64) bool { return word != 0 })
	return takesJobs(n) && !hasFailedGPUs && len(n.Spec.GetGpus()) >= c.greetings[n.Spec.GetName()].GPUs
}

// awaitAll calls update until each node is in done or has failed. A node that takes too long fails.
func awaitAll[T answer | *apiv1.Node](ctx context.Context, s *survey, goal string, done map[string]T, update func() error) error {
	began := time.Now()
	lastSaid, lastProgress := began, began
	for wake.Sleep(ctx, 2*pollInterval) {
		before := len(done)
		if err := update(); err != nil && ctx.Err() == nil {
			return err
		}
		if len(done) > before {
			lastProgress = time.Now()
		}
		canGoOn := len(done) >= s.needed && time.Since(lastProgress) > stragglerTimeout
		missing := slices.DeleteFunc(s.results.Usable(), func(node string) bool {
			_, isDone := done[node]
			return isDone
		})
		switch {
		case len(missing) == 0:
			return nil
		case s.step.hasExited():
			return errStepEnded
		case canGoOn || time.Since(began) > readyTimeout:
			late := startcheck.NotStarted(fmt.Sprintf("did not %s within %v", goal, time.Since(began).Round(time.Second)))
			for _, node := range missing {
				s.results.Add(node, late)
			}
		case time.Since(lastSaid) > progressInterval:
			say("waiting for %s to %s", notation.Fold(missing), goal)
			lastSaid = time.Now()
		}
	}
	return context.Cause(ctx)
}

// announce prints the new findings, and fails if too few nodes are left.
func (s *survey) announce() error {
	s.printNews()
	if failed, left := s.results.Failed(), len(s.results.Usable()); len(failed) > 0 && left < s.needed {
		return fmt.Errorf("%s failed the start checks, which leaves %d of the %d nodes that the run needs", notation.Fold(failed), left, s.needed)
	}
	return nil
}

func (s *survey) printNews() {
	for _, line := range s.results.News() {
		say("%s", line)
	}
	text, _ := json.MarshalIndent(s.results.Findings, "", "  ")
	_ = os.WriteFile(filepath.Join(s.planDir, checksFile), text, 0o600) // The run does not depend on it.
}
