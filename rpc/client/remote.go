package client

import (
	"context"
	"log/slog"
	"strings"
	"sync"
	"time"
	"unicode"

	"connectrpc.com/connect/v2"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	"github.com/muster-hpc/muster/rpc"
	"github.com/muster-hpc/muster/rpc/login"
	"github.com/muster-hpc/muster/rpc/tokentext"
)

// Remote says how to call a cluster from outside, with a service token or an OIDC token.
type Remote struct {
	// Controllers are API addresses (host:port). No other address is called.
	Controllers []string
	// CAPEM has the cluster's CA certificates.
	CAPEM []byte
	// Token is sent with every call.
	Token string
	// Timeout, Patient and Log as in Config.
	Timeout time.Duration
	Patient bool
	Log     *slog.Logger
}

// remoteState is what only a client of OpenRemote has.
type remoteState struct {
	// clusterName asks the cluster once; it returns "" if that fails.
	clusterName func() string
}

// OpenRemote makes a client that needs no agent. It makes no round trip. Its calls to nodes fail, because agents accept only
// the tokens that agents issue.
func OpenRemote(remote Remote) (*Client, error) {
	timeout, err := timeoutOf(remote.Timeout)
	if err != nil {
		return nil, err
	}
	hasTokenForm := tokentext.IsServiceToken(remote.Token) || tokentext.IsJWT(remote.Token)
	if !hasTokenForm || strings.ContainsFunc(remote.Token, unicode.IsSpace) {
		return nil, refuseLogin("the token is neither a service token (muster_…) nor a JWT; get one with `muster token create`")
	}
	if len(remote.Controllers) == 0 {
		return nil, refuseLogin("no controller address is given")
	}
	roots, err := rpc.Roots(remote.CAPEM)
	if err != nil {
		return nil, refuseLogin(err.Error())
	}
	c := OpenDirect(Direct{
		Controllers: remote.Controllers, TLS: rpc.CheckingTLS(roots, rpc.RoleController, ""), Token: remote.Token,
		Timeout: timeout, Patient: remote.Patient, Log: remote.Log,
	})
	c.balance.keepsAddresses = true
	c.remote = &remoteState{clusterName: sync.OnceValue(func() string {
		caller, _ := c.Tokens().GetCaller(context.Background(), &apiv1.GetCallerRequest{}) // the next call reports the error
		return caller.GetClusterName()
	})}
	return c, nil
}

// openLogin is Open with the token of the environment or the login file.
func openLogin(ctx context.Context, config Config, local *voucher) (*Client, error) {
	found, err := login.Load()
	if err != nil {
		return nil, refuseLogin(err.Error())
	}
	remote := Remote{
		Controllers: found.Controllers, CAPEM: []byte(found.CAPEM), Token: found.Token,
		Timeout: config.Timeout, Patient: config.Patient, Log: config.Log,
	}
	if len(remote.Controllers) == 0 || len(remote.CAPEM) == 0 {
		answer, err := local.insist(ctx)
		if err != nil {
			return nil, err
		}
		if len(remote.Controllers) == 0 {
			remote.Controllers = answer.Controllers
		}
		if len(remote.CAPEM) == 0 {
			remote.CAPEM = answer.CaPem
		}
	}
	return OpenRemote(remote)
}

func refuseLogin(why string) error {
	return rpc.Refuse(connect.CodeUnauthenticated, "LOGIN_INVALID", "login", why)
}

// IsRemote reports whether the client uses a service token or an OIDC token instead of the local agent.
func (c *Client) IsRemote() bool { return c.remote != nil }

// RefuseWithoutAgent returns the error for an action that talks to nodes, which a service token or an OIDC token cannot.
func RefuseWithoutAgent(action, alternative string) error {
	return rpc.Refuse(connect.CodeFailedPrecondition, "NEEDS_AGENT", action, action+" talks to compute nodes, which accept no service or OIDC token; "+
		alternative+", or run it on a host of the cluster without "+login.TokenVariable+" and "+login.SlurmTokenVariable)
}

// noNodes is the transport to nodes of a remote client.
type noNodes struct{}

func (noNodes) NewClientStream(context.Context, connect.Spec) (connect.ClientStream, error) {
	return nil, RefuseWithoutAgent("this call", "ask a controller")
}

// Locate asks the local agent for the controllers' addresses and the cluster's CA, and waits for the agent as Open does. The result
// has no token: a gateway adds that of each of its callers, and passes it to OpenRemote.
func Locate(ctx context.Context, config Config) (Remote, error) {
	timeout, err := timeoutOf(config.Timeout)
	if err != nil {
		return Remote{}, err
	}
	agent := &voucher{socket: config.socket(), timeout: timeout}
	answer, err := agent.insist(ctx)
	if err != nil {
		return Remote{}, err
	}
	return Remote{Controllers: answer.Controllers, CAPEM: answer.CaPem}, nil
}
