package client

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"google.golang.org/protobuf/types/known/timestamppb"

	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/muster/node/v1/nodev1connect"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/errdetail"
)

// answerInTurn makes an agent that gives token1, token2, ... with a CA that depends on the turn.
func answerInTurn(controller string, caPEM func(turn int) []byte) *agent {
	return &agent{answer: func(turn int) (*nodev1.VouchResponse, error) {
		token := fmt.Sprint("token", turn)
		return &nodev1.VouchResponse{Token: token, AgentToken: token, Expires: timestamppb.New(time.Now().Add(time.Hour)),
			Controllers: []string{controller}, CaPem: caPEM(turn)}, nil
	}}
}

func TestCommandLearnsANewCAFromItsAgentAndOnlyFromThere(t *testing.T) {
	for agentKnowsIt, wantReason := range map[bool]string{true: "", false: "WRONG_PEER"} {
		s, retired := newSite(t), newSite(t).ca
		a := answerInTurn(s.start(&fake{name: "c1"}), func(turn int) []byte {
			if turn > 1 && agentKnowsIt {
				return s.ca.PEM()
			}
			return retired.PEM()
		})
		c, err := Open(t.Context(), Config{Socket: s.agent(a)})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		if _, err := submit(t, c); errdetail.Reason(err) != wantReason || (err == nil) != agentKnowsIt {
			t.Errorf("the agent knows the new CA: %v; got %v", agentKnowsIt, err)
		}
	}
}

// rotatedAgent refuses the first token, as an agent does whose CA was retired.
type rotatedAgent struct {
	nodev1connect.UnimplementedNodeServiceHandler
}

func refuseFirstToken(ctx context.Context) error {
	if info, _ := connect.CallInfoForServerContext(ctx); info.RequestHeader().Get("Authorization") == "Bearer token1" {
		return rpc.Refuse(connect.CodeUnauthenticated, rpc.ReasonUnauthenticated, "", "not from this cluster's CA")
	}
	return nil
}

func (rotatedAgent) WriteInput(ctx context.Context, request *nodev1.WriteInputRequest) (*nodev1.WriteInputResponse, error) {
	if len(request.Data) == 0 {
		return nil, rpc.Refuse(connect.CodeInvalidArgument, rpc.ReasonMalformed, "", "the request was lost")
	}
	return &nodev1.WriteInputResponse{}, refuseFirstToken(ctx)
}

func (rotatedAgent) ReadOutput(ctx context.Context, _ *nodev1.ReadOutputRequest, stream nodev1connect.NodeServiceReadOutputServerStream) error {
	if err := refuseFirstToken(ctx); err != nil {
		return err
	}
	return stream.Send(&nodev1.ReadOutputResponse{Started: true})
}

func TestCallToAnAgentIsRepeatedWithANewToken(t *testing.T) {
	s := newSite(t)
	services := connect.NewServer()
	nodev1connect.RegisterNodeServiceHandler(services, rotatedAgent{})
	mux := http.NewServeMux()
	connecthttp.Mount(mux, services)
	server := httptest.NewUnstartedServer(mux)
	server.TLS = s.issue("n1", rpc.RoleNode).ServerTLS()
	server.StartTLS()
	t.Cleanup(server.Close)
	openNode := func() nodev1connect.NodeServiceClient {
		c, err := Open(t.Context(), Config{Socket: s.agent(answerInTurn("unused:1", func(int) []byte { return s.ca.PEM() }))})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(c.Close)
		return c.Node(server.Listener.Addr().String())
	}
	if _, err := openNode().WriteInput(t.Context(), &nodev1.WriteInputRequest{Data: []byte("x")}); err != nil {
		t.Errorf("WriteInput: %v", err)
	}
	stream, err := openNode().ReadOutput(t.Context(), &nodev1.ReadOutputRequest{})
	if err != nil {
		t.Fatal(err)
	}
	defer stream.Close()
	if piece, err := stream.Receive(); !piece.GetStarted() {
		t.Errorf("ReadOutput: %v", err)
	}
}
