package serve

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"os"
	"sync"
	"time"

	"connectrpc.com/connect/v2"
	"golang.org/x/sys/unix"

	"github.com/muster-hpc/muster/rpc"
)

// Bounds of the local socket.
const (
	// maxUserConnections keeps one user from using up the agent's file descriptors or filling its run queue.
	maxUserConnections = 1024
	// maxLocalStreams does the same for the calls on one HTTP/2 connection.
	maxLocalStreams = 4
	// localIdleTimeout frees the connections of long-running commands.
	localIdleTimeout = 2 * time.Second
	localReadTimeout = 10 * time.Second
)

// maxSocketPath is the longest path that a Unix socket's address can hold.
const maxSocketPath = 107

// ListenLocal makes the socket at path, which every user of the node may connect to. A socket that an earlier agent
// left is replaced: the caller holds the lock of the agent's directory.
func ListenLocal(path string) (net.Listener, error) {
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("replace the agent's socket: %w", err)
	}
	return ListenLocalIfVacant(path)
}

// ListenLocalIfVacant is ListenLocal for a caller without the lock. It fails if the path exists.
func ListenLocalIfVacant(path string) (net.Listener, error) {
	if len(path) > maxSocketPath {
		return nil, fmt.Errorf("the socket's path %s has %d bytes; the limit is %d: choose a shorter --dir", path, len(path), maxSocketPath)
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

// callerOf returns the kernel's credentials of the process that called.
func callerOf(ctx context.Context) (*unix.Ucred, error) {
	caller, ok := ctx.Value(credentialsKey{}).(*unix.Ucred)
	if !ok {
		return nil, rpc.Refuse(connect.CodeUnauthenticated, rpc.ReasonUnauthenticated, "", "could not get the caller's credentials from the kernel")
	}
	return caller, nil
}

// NewLocalServer returns the server for the local socket: HTTP/1 and HTTP/2 without encryption, because the kernel identifies the
// caller. It closes a user's connections beyond a bound; commands then connect again.
func NewLocalServer(handler http.Handler) *http.Server {
	return newLocalServer(handler, maxUserConnections)
}

func newLocalServer(handler http.Handler, perUser int) *http.Server {
	protocols := new(http.Protocols)
	protocols.SetHTTP1(true)
	protocols.SetUnencryptedHTTP2(true)
	open := &localConnections{counts: newUserCounts(perUser, 0), owners: map[net.Conn]uint32{}}
	return &http.Server{
		Handler:           handler,
		Protocols:         protocols,
		HTTP2:             &http.HTTP2Config{MaxConcurrentStreams: maxLocalStreams},
		ReadHeaderTimeout: localReadTimeout,
		IdleTimeout:       localIdleTimeout,
		MaxHeaderBytes:    maxPiece,
		ConnContext:       open.admit,
		ConnState:         open.forgetClosed,
	}
}

// localConnections counts the open connections of each user.
type localConnections struct {
	counts *userCounts

	mu     sync.Mutex
	owners map[net.Conn]uint32
}

func (l *localConnections) admit(ctx context.Context, conn net.Conn) context.Context {
	ctx = KeepCredentials(ctx, conn)
	caller, err := callerOf(ctx)
	if err != nil || !l.counts.take(caller.Uid) {
		_ = conn.Close() // the server notices when it reads
		return ctx
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.owners[conn] = caller.Uid
	return ctx
}

func (l *localConnections) forgetClosed(conn net.Conn, state http.ConnState) {
	if state != http.StateClosed && state != http.StateHijacked {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if uid, admitted := l.owners[conn]; admitted {
		delete(l.owners, conn)
		l.counts.release(uid)
	}
}
