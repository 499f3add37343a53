package agentsocket

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"net"
	"os"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/muster-hpc/muster/ops/host/hostlayout"
)

// Variable is the environment variable that names the agent's socket.
const Variable = "MUSTER_AGENT_SOCKET"

// Bounds of a connection.
const (
	// reuseFor is how long an idle connection is used again. The agent closes it after twice that time.
	reuseFor = time.Second
	// stallTimeout is how long a response that has begun may take to arrive whole. It normally takes milliseconds.
	stallTimeout = 5 * time.Second
)

// DefaultPath returns the socket that the environment names, or else that of an installed host.
func DefaultPath() string {
	return cmp.Or(os.Getenv(Variable), hostlayout.FromEnvironment().AgentSocket())
}

// Client calls one agent and keeps one idle connection. It starts no goroutine and is safe for concurrent use.
type Client struct {
	// Path is the agent's socket.
	Path string

	idle atomic.Pointer[connection]
}

// Response is the answer to a call.
type Response struct {
	// Message is the encoded protobuf message.
	Message []byte
	// Leader is the leader's API address, and Cluster the cluster's name. Either may be empty.
	Leader, Cluster string
}

type connection struct {
	net.Conn
	reader    *bufio.Reader
	idleSince time.Time
}

// Connect reports whether the agent's socket takes a connection, and keeps that for the next call.
func (c *Client) Connect() error {
	conn, err := c.takeConnection()
	if err == nil {
		c.keep(conn)
	}
	return err
}

// Call sends an encoded request and waits for the response until ctx ends. A refusal is a *connect.Error.
func (c *Client) Call(ctx context.Context, procedure string, request []byte) (Response, error) {
	return c.call(ctx, procedure, request, 0)
}

// CloseIdle closes the idle connection.
func (c *Client) CloseIdle() {
	if conn := c.idle.Swap(nil); conn != nil {
		_ = conn.Close()
	}
}

// call waits at most patience for the response to begin; 0 means no bound but ctx.
func (c *Client) call(ctx context.Context, procedure string, request []byte, patience time.Duration) (Response, error) {
	conn, err := c.takeConnection()
	if err != nil {
		return Response{}, err
	}
	stopWatching := context.AfterFunc(ctx, func() { _ = conn.Close() })
	reply, err := conn.exchange(procedure, request, patience)
	stillOpen := stopWatching()
	if err == nil && stillOpen && !reply.closes {
		c.keep(conn)
	} else {
		_ = conn.Close()
	}
	if err != nil {
		return Response{}, cmp.Or(ctx.Err(), err)
	}
	return reply.toResponse()
}

func (c *connection) exchange(procedure string, request []byte, patience time.Duration) (reply, error) {
	var deadline time.Time
	if patience > 0 {
		deadline = time.Now().Add(patience)
	}
	if err := c.SetDeadline(deadline); err != nil {
		return reply{}, err
	}
	// The agent may answer and close before it has read the whole request.
	_, writeErr := c.Write(encodeRequest(procedure, request))
	if _, err := c.reader.Peek(1); err != nil {
		return reply{}, cmp.Or(writeErr, err)
	}
	if err := c.SetDeadline(time.Now().Add(stallTimeout)); err != nil {
		return reply{}, err
	}
	answer, err := readReply(c.reader)
	answer.closes = answer.closes || writeErr != nil
	if err != nil {
		return reply{}, errors.Join(writeErr, err)
	}
	return answer, nil
}

func (c *Client) takeConnection() (*connection, error) {
	if conn := c.idle.Swap(nil); conn != nil {
		if time.Since(conn.idleSince) < reuseFor {
			return conn, nil
		}
		_ = conn.Close()
	}
	conn, err := net.DialUnix("unix", nil, &net.UnixAddr{Name: c.Path, Net: "unix"}) // never blocks: a full backlog is an error
	if err != nil {
		return nil, err
	}
	return &connection{Conn: conn, reader: bufio.NewReader(conn)}, nil
}

func (c *Client) keep(conn *connection) {
	conn.idleSince = time.Now()
	if older := c.idle.Swap(conn); older != nil {
		_ = older.Close()
	}
}

const (
	// TimeoutVariable is the environment variable that says how long a call may take, in seconds or as a Go duration.
	TimeoutVariable = "MUSTER_TIMEOUT"
	// DefaultTimeout applies without it.
	DefaultTimeout = 30 * time.Second
)

// TimeoutFromEnvironment returns the timeout of a call. If the variable is not valid, it returns the default and false.
func TimeoutFromEnvironment() (timeout time.Duration, isValid bool) {
	text := os.Getenv(TimeoutVariable)
	if text == "" {
		return DefaultTimeout, true
	}
	if seconds, err := strconv.Atoi(text); err == nil && seconds > 0 {
		return time.Duration(seconds) * time.Second, true
	}
	if duration, err := time.ParseDuration(text); err == nil && duration > 0 {
		return duration, true
	}
	return DefaultTimeout, false
}
