package quick

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"sync"

	"github.com/muster-hpc/muster/cmd/internal/slurm/directcall"
)

var errChildLost = errors.New(siblingName + " ended before it had answered")

// child is a process that makes one direct call.
type child struct {
	ctx     context.Context
	cluster directcall.Cluster
	replies *json.Decoder
	// stop ends the process and waits for it.
	stop func()
}

// startChild returns once the child has authenticated through the agent.
func (t *transport) startChild(ctx context.Context, request directcall.Request) (*child, error) {
	path, err := t.findProgram()
	if err != nil {
		return nil, err
	}
	command := exec.CommandContext(ctx, path, directcall.Verb)
	command.Stderr = os.Stderr
	input, inputErr := command.StdinPipe()
	output, outputErr := command.StdoutPipe()
	if err := errors.Join(inputErr, outputErr); err != nil {
		return nil, explainStartFailure(path, err)
	}
	if err := command.Start(); err != nil {
		return nil, explainStartFailure(path, err)
	}
	c := &child{ctx: ctx, replies: json.NewDecoder(output), stop: sync.OnceFunc(func() {
		_ = command.Process.Kill() // it may have ended
		_ = command.Wait()         // its replies have said what matters
	})}
	_ = json.NewEncoder(input).Encode(request) // a child that is gone shows when it is read
	first, err := c.readReply()
	if err == nil && first.Cluster == nil {
		err = errChildLost
	}
	if err != nil {
		c.stop()
		return nil, err
	}
	c.cluster = *first.Cluster
	t.clusterName.Store(&c.cluster.Name)
	return c, nil
}

// readReply returns io.EOF after the last message.
func (c *child) readReply() (directcall.Reply, error) {
	var reply directcall.Reply
	err := c.replies.Decode(&reply)
	switch {
	case err != nil && c.ctx.Err() != nil:
		return reply, c.ctx.Err()
	case err != nil:
		return reply, fmt.Errorf("%w (%v)", errChildLost, err)
	case reply.Error != nil:
		return reply, reply.Error.ToError()
	case reply.Done:
		return reply, io.EOF
	}
	return reply, nil
}
