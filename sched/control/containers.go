package control

import (
	"context"
	"fmt"
	"time"

	"github.com/muster-hpc/muster/fsm"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

const (
	// progressInterval is the least time between two log entries about the images of one step, however many nodes it has.
	progressInterval = 5 * time.Second
	// maxProgressBytes bounds a node's text about an image.
	maxProgressBytes = 1000
)

// imageFetch is what the barrier remembers about the images of something that prepares.
type imageFetch struct {
	// wasActive is set if a node was fetching at the last look.
	wasActive bool
	lookedAt  time.Time
	// shown is the last progress message that was proposed, at shownAt.
	shown   string
	shownAt time.Time
}

// followImageFetch restarts the prepare timeout while a node fetches an image, for which its agent has another time limit, and shows
// the progress to the user. The caller holds mu.
func (g *launchBarrier) followImageFetch(ctx context.Context, v *fsm.View, key workKey, w *waiting, at time.Time) {
	step := containerStep(v, key)
	if step == nil {
		return
	}
	fetch := &w.fetch
	if (fetch.wasActive || len(step.Unreported) > maxNodesAtEachLook) && at.Sub(fetch.lookedAt) < minFetchLook {
		return
	}
	fetch.lookedAt = at
	message := g.describeImageFetch(v, step, w.fence)
	if message != "" || fetch.wasActive {
		w.since = at
	}
	fetch.wasActive = message != ""
	if message == "" || message == fetch.shown || at.Sub(fetch.shownAt) < progressInterval {
		return
	}
	fetch.shown, fetch.shownAt = message, at
	progress := &logv1.StepProgress{JobId: key.job, Fence: w.fence, StepId: step.Id, Message: message}
	command := &logv1.Command{Op: &logv1.Command_ExplainJobs{ExplainJobs: &logv1.ExplainJobs{Steps: []*logv1.StepProgress{progress}}}}
	g.r.group.Go(func() error { // not through propose, whose back-off would delay the start
		if _, err := g.r.decide(ctx, command); err != nil && ctx.Err() == nil {
			g.r.log.Debug("could not commit the progress of an image", "job", key.job, "error", err)
		}
		return nil
	})
}

const (
	// minFetchLook is the least time between two looks at all nodes of a step that fetches, or that has more than maxNodesAtEachLook
	// nodes. It is below the shortest prepare timeout.
	minFetchLook       = 250 * time.Millisecond
	maxNodesAtEachLook = 256
)

// containerStep returns the step that a key waits for, if that has a container.
func containerStep(v *fsm.View, key workKey) *apiv1.Step {
	var step *apiv1.Step
	switch {
	case key.isNotice:
	case key.isStep:
		step = v.Step(key.job, key.attempt, key.step)
	default:
		for step = range v.AttemptSteps(key.job, key.attempt) { // A preparing attempt has at most its first step.
			break
		}
	}
	if len(step.GetContainers()) == 0 {
		return nil
	}
	return step
}

// describeImageFetch says how far the first of the fetching nodes is; empty if none fetches.
func (g *launchBarrier) describeImageFetch(v *fsm.View, step *apiv1.Step, fence *apiv1.Fence) string {
	message, fetching := "", 0
	for _, node := range step.Unreported {
		for _, actual := range g.reported(node, v.Attempt(step.JobId, fence.GetAttempt())).GetSteps() {
			if actual.StepId != step.Id || actual.ImageProgress == "" {
				continue
			}
			fetching++
			if message == "" {
				message = fmt.Sprintf("%s: %.*s", v.Node(node).GetSpec().GetName(), maxProgressBytes, actual.ImageProgress)
			}
		}
	}
	if fetching > 1 {
		message += fmt.Sprintf(" (%d of %d nodes are fetching)", fetching, len(step.Unreported))
	}
	return message
}
