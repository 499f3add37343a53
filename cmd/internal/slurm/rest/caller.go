package rest

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"strings"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/client"
)

const (
	tokenHeader = "X-SLURM-USER-TOKEN"
	userHeader  = "X-SLURM-USER-NAME"
)

// call is one request and its reply.
type call struct {
	request *http.Request
	query   url.Values
	// version is that of the API, such as "v0.0.42".
	version string
	// cluster sends the caller's token.
	cluster *client.Client
	// caller is nil until the cluster has accepted the token.
	caller *apiv1.GetCallerResponse
	reply  reply
}

// runAsCaller authenticates a request and runs its operation.
func (s *Server) runAsCaller(ctx context.Context, c *call, run operation) *failure {
	token, failed := findToken(c.request.Header)
	if failed != nil {
		return failed
	}
	location := s.location.Load()
	cluster, err := client.OpenRemote(client.Remote{Controllers: location.Controllers, CAPEM: location.CAPEM, Token: token, Timeout: s.config.Timeout})
	if err != nil {
		return failureOf(err, tokenHeader)
	}
	defer cluster.Close()
	caller, err := cluster.Tokens().GetCaller(ctx, &apiv1.GetCallerRequest{})
	if err != nil {
		return failureOf(err, tokenHeader)
	}
	for _, name := range c.request.Header.Values(userHeader) {
		if name != "" && name != caller.Principal.GetName() {
			return refusalOf("UNAUTHENTICATED", userHeader,
				fmt.Sprintf("the token is for user %s, not %.100q; a token acts only as its own user", caller.Principal.GetName(), name))
		}
	}
	c.cluster, c.caller = cluster, caller
	if c.query, err = url.ParseQuery(c.request.URL.RawQuery); err != nil {
		return invalidQuery("query", err.Error())
	}
	body := &pacedBody{ReadCloser: c.request.Body, ctx: rpc.WithPrincipal(ctx, caller.Principal), slots: s.largeBodies}
	defer body.releaseSlot()
	c.request.Body = body
	return run(ctx, c)
}

func findToken(header http.Header) (string, *failure) {
	own := header.Get(tokenHeader)
	scheme, bearer, _ := strings.Cut(header.Get("Authorization"), " ")
	if !strings.EqualFold(scheme, "Bearer") {
		bearer = ""
	}
	switch {
	case own == "" && bearer == "":
		return "", refusalOf("UNAUTHENTICATED", tokenHeader, "the request has no token; get one with `scontrol token`, and send it in "+tokenHeader)
	case own != "" && bearer != "" && own != bearer:
		return "", refusalOf("UNAUTHENTICATED", tokenHeader, "the request has two different tokens; send one")
	}
	return cmp.Or(own, bearer), nil
}
