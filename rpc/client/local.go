package client

import (
	"context"
	"fmt"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/muster/node/v1/nodev1connect"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/agentsocket"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

// Bounds of telling progress.
const (
	// heartbeatTimeout is how long an agent that is being restarted is waited for: training waits, too.
	heartbeatTimeout = 2 * time.Second
	// heartbeatPause is the pause before it is told again.
	heartbeatPause = 100 * time.Millisecond
)

// callAgent makes one call on an agent's socket, on a connection of its own.
func callAgent(ctx context.Context, socket, procedure string, request, response proto.Message) error {
	encoded, err := proto.Marshal(request)
	if err != nil {
		return connect.NewError(connect.CodeInvalidArgument, "encode the request: "+err.Error())
	}
	agent := agentsocket.Client{Path: socket}
	defer agent.CloseIdle()
	answer, err := agent.Call(ctx, procedure, encoded)
	if err != nil {
		return err
	}
	return proto.Unmarshal(answer.Message, response)
}

// Heartbeat tells the agent of this node that a job makes progress. It asks no controller, and gives up after 2 seconds or when ctx ends:
// one heartbeat that is lost does no harm.
func Heartbeat(ctx context.Context, config Config, progress *nodev1.HeartbeatRequest) (*nodev1.HeartbeatResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, heartbeatTimeout)
	defer cancel()
	socket := config.socket()
	for {
		answer := new(nodev1.HeartbeatResponse)
		err := callAgent(ctx, socket, nodev1connect.ProgressServiceHeartbeatProcedure, progress, answer)
		if err == nil {
			return answer, nil
		}
		if judge(err) == final {
			return nil, rpc.Local(err)
		}
		timer := time.NewTimer(heartbeatPause)
		select {
		case <-ctx.Done():
			timer.Stop()
			return nil, rpc.Refuse(connect.CodeUnavailable, "NO_AGENT", socket, fmt.Sprintf(
				"this node's agent is not listening at %s (%s): is muster-agent running here? For another socket set %s",
				socket, errdetail.Sentence(err), SocketVariable))
		case <-timer.C:
		}
	}
}

// CommitLocal hands a directory to the agent of this node as its part of a local checkpoint. It tries once; after the code Unavailable
// the call may be repeated.
func CommitLocal(ctx context.Context, config Config, request *nodev1.CommitLocalRequest) (*nodev1.CommitLocalResponse, error) {
	answer := new(nodev1.CommitLocalResponse)
	err := callAgent(ctx, config.socket(), nodev1connect.LocalCheckpointServiceCommitLocalProcedure, request, answer)
	if err != nil && judge(err) != final {
		return nil, rpc.Refuse(connect.CodeUnavailable, "NO_AGENT", config.socket(), fmt.Sprintf(
			"this node's agent is not listening at %s (%s): is muster-agent running here?", config.socket(), errdetail.Sentence(err)))
	}
	if err != nil {
		return nil, rpc.Local(err)
	}
	return answer, nil
}
