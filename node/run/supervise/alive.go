package supervise

import (
	"errors"
	"fmt"
	"log/slog"
	"net"
	"time"
)

// Bounds of the port that answers whether the step is alive.
const (
	// aliveTimeout bounds the writing of the answer, which fits into any socket's buffer.
	aliveTimeout = time.Second
	// alivePause is the pause after a connection could not be accepted.
	alivePause = 100 * time.Millisecond
)

// alive answers "alive LABEL" to whoever connects, so that the other nodes of a gang find out whether this one is there when its agent is not.
// It says nothing else and reads nothing. nil answers nobody.
type alive struct {
	listener net.Listener
	port     uint32
	done     chan struct{}
}

// answerAlive begins to answer, if the plan asks for it. Without a port the step is as good as any other.
func (s *supervisor) answerAlive() {
	if !s.plan.GetAnswersAlive() {
		return
	}
	listener, err := net.Listen("tcp", net.JoinHostPort(s.plan.GetAliveListen(), "0"))
	if err != nil {
		s.log.Warn("other nodes cannot ask whether the step is alive", "error", err)
		return
	}
	s.alive = &alive{listener: listener, port: uint32(listener.Addr().(*net.TCPAddr).Port), done: make(chan struct{})}
	go s.alive.serve("alive "+s.plan.GetLabel()+"\n", s.log)
}

func (a *alive) serve(answer string, log *slog.Logger) {
	defer close(a.done)
	for {
		conn, err := a.listener.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil { // out of descriptors, for example
			log.Warn("accepting a liveness probe connection", "error", err)
			time.Sleep(alivePause)
			continue
		}
		if err = conn.SetDeadline(time.Now().Add(aliveTimeout)); err == nil {
			_, err = fmt.Fprint(conn, answer)
		}
		if err = errors.Join(err, conn.Close()); err != nil {
			log.Debug("answering a liveness probe", "error", err)
		}
	}
}

// told is the port; 0 if nobody is answered.
func (a *alive) told() uint32 {
	if a == nil {
		return 0
	}
	return a.port
}

// close ends the answers: no task is left.
func (a *alive) close() {
	if a != nil && a.port != 0 {
		a.port = 0
		_ = a.listener.Close() // Its goroutine ends.
		<-a.done
	}
}
