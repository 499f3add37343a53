package joblog

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/shape"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

const (
	// maxSubstitutes is how many other nodes are asked for a file that the task's node does not return.
	maxSubstitutes = 3
	// agentTimeout keeps a call that asks all of them within a client's default timeout.
	agentTimeout = 5 * time.Second
)

// Agents calls agents with a controller's certificate.
type Agents interface {
	ReadTaskLog(ctx context.Context, address string, request *nodev1.ReadTaskLogRequest) (*nodev1.ReadTaskLogResponse, error)
}

// Range says which piece of a stream to read, as the fields of ReadTaskLogRequest do.
type Range struct {
	Offset              uint64
	TailLines, MaxBytes uint32
	FollowLink          bool
}

// Read returns a piece of a stream, and the name of the node that read it.
func Read(ctx context.Context, agents Agents, view *fsm.View, stream Stream, r Range) (*nodev1.ReadTaskLogResponse, string, error) {
	number, position, found := stream.findNode()
	if !found {
		return nil, "", rpc.Refuse(connect.CodeInvalidArgument, rpc.ReasonMalformed, "rank",
			fmt.Sprintf("the step has %d tasks: there is no rank %d", stream.Step.NumTasks, stream.Rank))
	}
	home := view.Node(number)
	homeName := home.GetSpec().GetName()
	request := &nodev1.ReadTaskLogRequest{
		JobId: stream.Job.Id, Attempt: stream.Step.Attempt, StepId: stream.Step.Id, Rank: stream.Rank, Stderr: stream.Stderr,
		Owner: stream.Job.Owner, Path: stream.path(homeName, position),
		FollowLink: r.FollowLink, Offset: r.Offset, TailLines: r.TailLines, MaxBytes: r.MaxBytes,
	}
	piece, homeErr := askNode(ctx, agents, view.RegisteredNode(number), request)
	if homeErr == nil {
		return piece, homeName, nil
	}
	// The task's own node knows best. The same path on another node may be another file.
	isMissing := errdetail.Reason(homeErr) == rpc.ReasonLogMissing
	if isMissing && !fsm.StepEnded(stream.Step.State) {
		return &nodev1.ReadTaskLogResponse{Offset: r.Offset, Path: request.Path}, homeName, nil // not created yet
	}
	failures := []string{describeFailure(homeName, homeErr)}
	if request.Path != "" && !isMissing {
		for _, node := range substitutes(view, stream, number) {
			piece, err := askNode(ctx, agents, node, request)
			if err == nil {
				return piece, node.Spec.Name, nil
			}
			failures = append(failures, describeFailure(node.Spec.Name, err))
		}
	}
	if ctx.Err() != nil {
		return nil, "", ctx.Err()
	}
	return nil, "", refuseUnavailable(request, stream.Step, homeName, homeErr, failures)
}

func askNode(ctx context.Context, agents Agents, node *apiv1.Node, request *nodev1.ReadTaskLogRequest) (*nodev1.ReadTaskLogResponse, error) {
	switch {
	case node == nil:
		return nil, rpc.Refuse(connect.CodeUnavailable, rpc.ReasonLogUnavailable, "", "it was removed from the cluster")
	case node.State != apiv1.NodeState_NODE_STATE_UP:
		return nil, rpc.Refuse(connect.CodeUnavailable, rpc.ReasonLogUnavailable, "", "it is down")
	}
	ctx, cancel := context.WithTimeout(ctx, agentTimeout)
	defer cancel()
	piece, err := agents.ReadTaskLog(ctx, node.Spec.AgentAddress, request)
	isAgentAway := err != nil && errdetail.Of(err) == nil
	if isAgentAway && node.Spec.KeeperAddress != "" {
		// A lease keeper listens only while its agent is away, so its absence would hide why the agent cannot be reached.
		if kept, keeperErr := agents.ReadTaskLog(ctx, node.Spec.KeeperAddress, request); keeperErr == nil || errdetail.Of(keeperErr) != nil {
			return kept, keeperErr
		}
	}
	return piece, err
}

// substitutes returns live nodes that may see the file: first the step's, then the partition's. Their order is stable, so that
// successive pieces come from one node.
func substitutes(view *fsm.View, stream Stream, home uint32) []*apiv1.Node {
	var nodes []*apiv1.Node
	candidates := slices.AppendSeq(slices.Clip(shape.Nodes(stream.Step.Placement)), view.PartitionNodes(stream.Job.Status.Partition).All())
	for _, number := range candidates {
		node := view.RegisteredNode(number)
		isLive := node.GetState() == apiv1.NodeState_NODE_STATE_UP && !node.GetSuspect()
		if number != home && isLive && !slices.Contains(nodes, node) {
			nodes = append(nodes, node)
		}
		if len(nodes) == maxSubstitutes {
			break
		}
	}
	return nodes
}

func describeFailure(node string, err error) string {
	if errdetail.Of(err) == nil {
		return node + ": its agent does not answer"
	}
	return node + ": " + errdetail.Sentence(err)
}

func refuseUnavailable(request *nodev1.ReadTaskLogRequest, step *apiv1.Step, home string, homeErr error, failures []string) error {
	code := connect.CodeFailedPrecondition
	if errdetail.Of(homeErr) == nil && !fsm.StepEnded(step.State) {
		code = connect.CodeUnavailable // the agent comes back, or the step ends
	}
	causes := strings.Join(failures, "; ")
	message := fmt.Sprintf("the output of job %d was written to %s on node %s, and no node can read it now (%s); look for the file on a host that has that file system",
		request.JobId, request.Path, home, causes)
	if request.Path == "" {
		message = fmt.Sprintf("the output of job %d went to the spool of node %s and cannot be read (%s); to keep output, write it to a file with --output",
			request.JobId, home, causes)
	}
	return rpc.Refuse(code, rpc.ReasonLogUnavailable, fmt.Sprintf("job %d", request.JobId), message)
}

// Respond turns an agent's piece into the answer for a client. isFinal says that nothing was written after the piece was read.
// Text ends at a character's boundary, so that the next piece begins at one.
func Respond(piece *nodev1.ReadTaskLogResponse, raw, isFinal bool) *apiv1.ReadLogResponse {
	data := piece.Data
	isEnd := isFinal && piece.Offset+uint64(len(data)) >= piece.Size
	response := &apiv1.ReadLogResponse{Offset: piece.Offset, Size: piece.Size, Path: piece.Path, End: &isEnd}
	if !raw && !isEnd {
		data = withoutPartialRune(data)
	}
	if raw {
		response.Data = data
	} else {
		response.Text = strings.ToValidUTF8(string(data), string(utf8.RuneError))
	}
	response.NextOffset = proto.Uint64(piece.Offset + uint64(len(data)))
	return response
}

func withoutPartialRune(data []byte) []byte {
	for start := max(0, len(data)-utf8.UTFMax+1); start < len(data); start++ {
		if utf8.RuneStart(data[start]) && !utf8.FullRune(data[start:]) {
			return data[:start]
		}
	}
	return data
}
