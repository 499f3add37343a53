package serve

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"net/http"
	"os"
	"strconv"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/ops/nss"
	nodev1 "github.com/muster-hpc/muster/proto/muster/node/v1"
	"github.com/muster-hpc/muster/proto/muster/node/v1/nodev1connect"
	"github.com/muster-hpc/muster/rpc"
)

// maxSocketPath is the longest path that a Unix socket's address can hold.
const maxSocketPath = 107

// ListenLocal makes the socket at path, which every user of the node may connect to. A socket that an earlier agent
// left is replaced: the caller holds the lock of the agent's directory.
func ListenLocal(path string) (net.Listener, error) {
	if len(path) > maxSocketPath {
		return nil, fmt.Errorf("the socket's path %s has %d bytes; the limit is %d: choose a shorter --dir", path, len(path), maxSocketPath)
	}
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("replace the agent's socket: %w", err)
	}
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: path, Net: "unix"})
	if err != nil {
		return nil, fmt.Errorf("listen on the agent's socket: %w", err)
	}
	l.SetUnlinkOnClose(false) // a successor may have put its own socket there
	if err := os.Chmod(path, 0o666); err != nil {
		return nil, errors.Join(fmt.Errorf("open the agent's socket to all users: %w", err), l.Close())
	}
	return l, nil
}

type credentialsKey struct{}

// KeepCredentials is the ConnContext of the HTTP server on the local socket: it asks the kernel who connected.
func KeepCredentials(ctx context.Context, conn net.Conn) context.Context {
	c, ok := conn.(*net.UnixConn)
	if !ok {
		return ctx
	}
	raw, err := c.SyscallConn()
	if err != nil {
		return ctx
	}
	var cred *unix.Ucred
	var credErr error
	if err := raw.Control(func(fd uintptr) {
		cred, credErr = unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED)
	}); err != nil || credErr != nil {
		return ctx
	}
	return context.WithValue(ctx, credentialsKey{}, cred)
}

// LocalHandler answers on the local socket: VouchService, ProgressService and LoginService. The certificate is the node's, with its key. It must be
// served with KeepCredentials.
func LocalHandler(host Host, node string, certificate tls.Certificate, caPEM []byte, log *slog.Logger) http.Handler {
	return RenewingLocalHandler(host, node, func() (tls.Certificate, []byte) { return certificate, caPEM }, log)
}

// Signer returns the host's current certificate, with its key, and the CAs that it trusts.
type Signer func() (certificate tls.Certificate, caPEM []byte)

// RenewingLocalHandler is LocalHandler for a certificate that is renewed while it serves.
func RenewingLocalHandler(host Host, node string, signer Signer, log *slog.Logger) http.Handler {
	server := connect.NewServer()
	nodev1connect.RegisterVouchServiceHandler(server, &vouchService{
		host: host, node: node, signer: signer, log: log,
	})
	nodev1connect.RegisterProgressServiceHandler(server, progressService{host})
	registerLoginService(server, host, node)
	mux := http.NewServeMux()
	connecthttp.Mount(mux, server, connecthttp.WithReadMaxBytes(maxPiece))
	return mux
}

type vouchService struct {
	host   ClusterDirectory
	node   string
	signer Signer
	log    *slog.Logger
}

// Vouch returns tokens for the user who owns the calling process: one for controllers, one for agents.
func (v *vouchService) Vouch(ctx context.Context, _ *nodev1.VouchRequest) (*nodev1.VouchResponse, error) {
	cred, ok := ctx.Value(credentialsKey{}).(*unix.Ucred)
	if !ok {
		return nil, rpc.Refuse(connect.CodeUnauthenticated, rpc.ReasonUnauthenticated, "", "could not get the caller's credentials from the kernel")
	}
	now := time.Now()
	certificate, caPEM := v.signer()
	left := certificate.Leaf.NotAfter.Sub(now)
	if left <= 0 { // busy, so that the command waits for the renewal that follows a start
		return nil, rpc.Refuse(connect.CodeUnavailable, rpc.ReasonBusy, "host "+v.node, fmt.Sprintf(
			"the certificate of this host expired at %s and is not renewed yet; see its agent's log", certificate.Leaf.NotAfter.Format(time.RFC3339)))
	}
	expires := timestamppb.New(now.Add(min(rpc.TokenLifetime, left))) // a token ends with the certificate that signs it
	claim := &nodev1.UserToken{
		Uid: cred.Uid, Gid: cred.Gid, User: loginName(cred.Uid), Node: v.node, Issued: timestamppb.New(now), Expires: expires,
	}
	cluster, controllers := v.host.Cluster()
	answer := &nodev1.VouchResponse{Expires: expires, Controllers: controllers, CaPem: caPEM, ClusterName: cluster, Node: v.node}
	if witness, ok := v.host.(restoreWitness); ok {
		answer.RestoredIncarnation = witness.RestoredIncarnation()
	}
	for audience, token := range map[nodev1.TokenAudience]*string{
		nodev1.TokenAudience_TOKEN_AUDIENCE_CONTROLLERS: &answer.Token,
		nodev1.TokenAudience_TOKEN_AUDIENCE_AGENTS:      &answer.AgentToken,
	} {
		claim.Audience = audience
		var err error
		if *token, err = rpc.SignToken(claim, certificate); err != nil {
			v.log.Error("a token could not be signed", "uid", cred.Uid, "err", err)
			return nil, rpc.Refuse(connect.CodeInternal, rpc.ReasonInternal, "", "the agent could not sign a token: "+err.Error())
		}
	}
	return answer, nil
}

// loginName returns the login name, or the number of a user whom the node cannot resolve. A failed lookup refuses no token:
// commands in running jobs must work during a directory outage.
func loginName(uid uint32) string {
	if user, err := nss.System.UserByID(uid); err == nil {
		return user.Name
	}
	return strconv.FormatUint(uint64(uid), 10)
}
