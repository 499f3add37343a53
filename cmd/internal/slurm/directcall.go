package slurm

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/muster-hpc/muster/cmd/internal/job/noanswer"
	"github.com/muster-hpc/muster/cmd/internal/slurm/directcall"
	"github.com/muster-hpc/muster/rpc/agentsocket"
	"github.com/muster-hpc/muster/rpc/client"
)

// serveDirectCall is the child's side of package directcall. It returns the exit code.
func serveDirectCall(input io.Reader, output io.Writer) int {
	var request directcall.Request
	if err := json.NewDecoder(input).Decode(&request); err != nil {
		fmt.Fprintf(os.Stderr, "muster-srun: %s is for muster-slurm only: %v\n", directcall.Verb, err)
		return 2
	}
	// The call ends with the parent's input, so the parent decides whether it outlasts a SIGTERM to the whole job.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGTERM)
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	go func() { // ends with the process
		_, _ = io.Copy(io.Discard, input)
		cancel()
	}()
	replies := json.NewEncoder(output)
	last := directcall.Reply{Done: true}
	if err := callDirectly(ctx, request, replies); err != nil {
		noanswer.Report(ctx, os.Getenv, err)
		last = directcall.Reply{Error: new(agentsocket.NewWireError(err))}
	}
	if replies.Encode(last) != nil {
		return 1
	}
	return 0
}

func callDirectly(ctx context.Context, request directcall.Request, replies *json.Encoder) error {
	cluster, err := client.Open(ctx, client.Config{Patient: request.Patient})
	if err != nil {
		return err
	}
	defer cluster.Close()
	err = replies.Encode(directcall.Reply{Cluster: &directcall.Cluster{Name: cluster.ClusterName(), Controllers: cluster.Controllers()}})
	if err != nil || request.Procedure == "" {
		return err
	}
	spec := connect.Spec{Procedure: request.Procedure, StreamType: connect.StreamTypeUnary}
	if request.IsStream {
		spec.StreamType = connect.StreamTypeServer
	}
	if request.IsRead {
		spec.IdempotencyLevel = connect.IdempotencyNoSideEffects
	}
	// To an empty message all fields are unknown, so it carries any encoded message unchanged.
	var message emptypb.Empty
	message.ProtoReflect().SetUnknown(request.Message)
	stream, err := connect.NewClient(cluster.Transport()).CallServerStream(ctx, spec, &message)
	if err != nil {
		return err
	}
	defer stream.Close()
	for {
		if err := stream.Receive(&message); err != nil {
			if errors.Is(err, io.EOF) {
				return nil
			}
			return err
		}
		if err := replies.Encode(directcall.Reply{Message: message.ProtoReflect().GetUnknown()}); err != nil {
			return err
		}
	}
}
