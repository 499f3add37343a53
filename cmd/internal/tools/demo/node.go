package demo

import (
	"context"
	"fmt"
	"strings"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// nodeLoss is the death of a compute node, and the restart that followed.
type nodeLoss struct {
	step    int           // the last step that was reported before
	nextAck time.Duration // to the next acknowledged request
	pause   time.Duration // to the first step that the next attempt reported
}

// savedStep is the newest checkpoint that was certainly on disk when the node died. The training reports a step before it saves that step.
func (l nodeLoss) savedStep() int { return (l.step - 1) / saveEvery * saveEvery }

// killNode kills every process of one of the job's nodes, and waits until the training has resumed on a replacement.
func (s *show) killNode(ctx context.Context) (err error) {
	if s.loss.step, err = s.awaitStep(ctx, nodeKill); err != nil {
		return err
	}
	action, err := s.cluster.Kill(ctx, lostNode, false)
	if err != nil {
		return err
	}
	s.say("kill -9: node %s, with its agent, supervisors and tasks, at step %d\n", lostNode, s.loss.step)
	if s.loss.nextAck, err = s.probe.firstAfter(ctx, action.At); err != nil {
		return err
	}
	s.say("  the job restarts when the node's lease and fence window have passed, so two attempts cannot overlap\n")
	o, err := s.await(ctx, "resume from a checkpoint", output.trainsAgain)
	if err != nil {
		return err
	}
	s.loss.pause = time.Since(action.At)
	answer, err := s.client.Jobs().GetJob(ctx, &apiv1.GetJobRequest{JobId: s.job})
	if err != nil {
		return fmt.Errorf("get job %d: %w", s.job, err)
	}
	var nodes []string
	for _, share := range answer.Shares {
		nodes = append(nodes, share.Node)
	}
	s.say("  after %.1f s attempt %d trains on %s; it resumed from the checkpoint of step %d\n\n",
		s.loss.pause.Seconds(), len(answer.Attempts), strings.Join(nodes, ","), o.resumedStep)
	return nil
}

// checkRestart returns what is not as claimed about the lost node: one restart, for that cause, from the newest checkpoint.
func (s *show) checkRestart(answer *apiv1.GetJobResponse, o output) (untrue claims) {
	restarts := answer.Job.Status.Restarts
	if len(answer.Attempts) != 2 || restarts != 1 {
		untrue.add(false, "it had %d attempts and %d restarts, instead of 2 and 1", len(answer.Attempts), restarts)
		return untrue
	}
	first, second := answer.Attempts[0], answer.Attempts[1]
	untrue.add(first.Failure == apiv1.FailureClass_FAILURE_CLASS_HARDWARE && first.FaultNode == lostNode,
		"its first attempt did not end by the loss of %s: %s", lostNode, first.EndSentence)
	chosen := int(second.Resume.GetStep())
	untrue.add(chosen == o.resumedStep, "Muster chose the checkpoint of step %d, but the training loaded step %d", chosen, o.resumedStep)
	untrue.add(o.resumedStep >= s.loss.savedStep(), "it resumed from step %d, although step %d was saved", o.resumedStep, s.loss.savedStep())
	return untrue
}
