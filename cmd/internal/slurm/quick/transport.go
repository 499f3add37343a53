package quick

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync/atomic"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/cmd/internal/slurm/directcall"
	"github.com/muster-hpc/muster/cmd/internal/slurm/tagcodec"
	"github.com/muster-hpc/muster/proto/muster/api/v1/apiv1connect"
	"github.com/muster-hpc/muster/rpc/agentsocket"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

// transport is a connect.Transport that tries the agent first and then a direct call.
type transport struct {
	agent *agentsocket.Client
	// findProgram returns the program that makes direct calls.
	findProgram func() (string, error)
	patient     bool
	clusterName atomic.Pointer[string]
}

func (t *transport) NewClientStream(ctx context.Context, spec connect.Spec) (connect.ClientStream, error) {
	return &call{transport: t, ctx: ctx, request: directcall.Request{
		Procedure: spec.Procedure,
		IsRead:    spec.IdempotencyLevel == connect.IdempotencyNoSideEffects,
		IsStream:  spec.StreamType != connect.StreamTypeUnary,
		Patient:   t.patient,
	}}, nil
}

// describeCluster asks the local agent, and waits for it if it is away.
func (t *transport) describeCluster(ctx context.Context) (directcall.Cluster, error) {
	helper, err := t.startChild(ctx, directcall.Request{})
	if err != nil {
		return directcall.Cluster{}, err
	}
	helper.stop()
	return helper.cluster, nil
}

// call is one call with one request.
type call struct {
	transport *transport
	ctx       context.Context
	request   directcall.Request
	// forwarded is the outcome of the try through the agent, once started is set.
	started   bool
	forwarded agentsocket.Outcome
	child     *child
}

func (c *call) SendHeaders() error { return nil }
func (c *call) CloseSend() error   { return nil }

func (c *call) Send(request any) (err error) {
	c.request.Message, err = tagcodec.Marshal(request.(proto.Message))
	if err != nil {
		return fmt.Errorf("encode the request: %w", err)
	}
	return nil
}

func (c *call) Receive(response any) error {
	message, err := c.nextMessage()
	if err != nil {
		return c.warnOfUnknownOutcome(err)
	}
	unmarshal := tagcodec.Unmarshal
	if c.request.Procedure == apiv1connect.JobServiceListJobsProcedure { // see session.Cluster
		unmarshal = tagcodec.UnmarshalShared
	}
	if err := unmarshal(message, response.(proto.Message)); err != nil {
		return fmt.Errorf("decode the response: %w", err)
	}
	return nil
}

func (c *call) Close() error {
	if c.child != nil {
		c.child.stop()
	}
	return nil
}

func (c *call) nextMessage() ([]byte, error) {
	if !c.started {
		c.started = true
		response, outcome, err := c.transport.agent.Forward(c.ctx, c.request.Procedure, c.request.Message)
		c.forwarded = outcome
		if response.Cluster != "" {
			c.transport.clusterName.Store(&response.Cluster)
		}
		if outcome == agentsocket.Answered {
			return response.Message, err
		}
		c.child, err = c.transport.startChild(c.ctx, c.request)
		if err != nil {
			return nil, err
		}
	}
	if c.child == nil {
		return nil, io.EOF
	}
	reply, err := c.child.readReply()
	if errors.Is(err, errChildLost) {
		c.forwarded = agentsocket.Unknown
	}
	return reply.Message, err
}

// warnOfUnknownOutcome corrects the error of a direct call that knows nothing of the earlier try. A controller's refusal needs no
// correction: it would have recognised the request id.
func (c *call) warnOfUnknownOutcome(err error) error {
	reason := errdetail.Reason(err)
	isDecided := reason != "" && connect.CodeOf(err) != connect.CodeUnavailable && !errdetail.HadNoEffect(reason) && !errdetail.IsThrottled(err)
	if c.forwarded != agentsocket.Unknown || c.request.IsRead || isDecided {
		return err
	}
	sentence := errdetail.Sentence(err)
	sentence = strings.TrimSuffix(sentence, errdetail.NoEffectSuffix)
	sentence = strings.TrimSuffix(sentence, errdetail.UnknownEffectSuffix)
	return errdetail.WithSentence(err, sentence+errdetail.UnknownEffectSuffix)
}
