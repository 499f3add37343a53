package pmix

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/muster-hpc/muster/node/run/pmi"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"
)

const (
	// maxRelayed bounds the direct modex messages that wait for muster-pmix. Further ones are dropped, and repeated by their sender.
	maxRelayed = 64
	// lastWordsTime bounds the reading from a muster-pmix that has ended, in case another process holds its socket.
	lastWordsTime = time.Second
	// maxFailureRunes bounds the message of a failure.
	maxFailureRunes = 600
)

// Config is what a Server needs. All fields are required.
type Config struct {
	// Listener comes from Listen. The server takes it over.
	Listener *net.TCPListener
	// Step is what muster-pmix is told.
	Step *supervisorv1.PmixStart
	// NodeName is this node's name in Step.node_list.
	NodeName string
	// Launch starts muster-pmix with the descriptors as its ControlFD and ClientsFD. It is called at most once, and must not
	// use the descriptors after ctx has ended. Its error is shown to the user.
	Launch func(ctx context.Context, control, clients int) error
	// End is called when the step cannot continue, at most once, from any goroutine. It must not wait for the Server.
	End func(pmi.Failure)
	// Log gets structured lines.
	Log *slog.Logger
}

// Server stands in for muster-pmix until a task connects, and then links it to the step's other nodes.
type Server struct {
	c     Config
	nodes *pmi.Shared
	wait  sync.WaitGroup
	// accepting ends in Stop.
	accepting     context.Context
	stopAccepting context.CancelFunc

	// queue has room for the end of each task and the result of one fence.
	queue   chan *supervisorv1.PmixMessage
	relayed chan *supervisorv1.PmixMessage

	launchOnce sync.Once
	// control and clients are set within launchOnce, and stay nil unless muster-pmix was started.
	control, clients *net.UnixConn
	// heard is closed when muster-pmix has closed control.
	heard    chan struct{}
	failOnce sync.Once
}

// NewServer returns a server that does nothing before Start.
func NewServer(c Config) *Server {
	s := &Server{
		c:       c,
		queue:   make(chan *supervisorv1.PmixMessage, len(c.Step.GetRanks())+1),
		relayed: make(chan *supervisorv1.PmixMessage, maxRelayed),
		heard:   make(chan struct{}),
	}
	s.accepting, s.stopAccepting = context.WithCancel(context.Background())
	return s
}

// Start begins to accept tasks.
func (s *Server) Start(nodes *pmi.Shared) {
	s.nodes = nodes
	s.wait.Go(s.acceptClients)
}

// TaskEnded reports the end of a task's process, once for each task.
func (s *Server) TaskEnded(rank uint32) {
	s.enqueue(&supervisorv1.PmixMessage{Kind: &supervisorv1.PmixMessage_TaskEnded{TaskEnded: rank}})
}

func (s *Server) enqueue(message *supervisorv1.PmixMessage) {
	select {
	case s.queue <- message:
	default: // only a program that asks for fences without reading their results fills the queue
	}
}

// Relayed takes data from the muster-pmix of another node.
func (s *Server) Relayed(from int, data []byte) {
	relay := &supervisorv1.PmixRelay{Node: uint32(from), Data: data}
	select {
	case s.relayed <- &supervisorv1.PmixMessage{Kind: &supervisorv1.PmixMessage_Relay{Relay: relay}}:
	default:
	}
}

// Stop refuses further tasks and tells muster-pmix to exit. It may be called again.
func (s *Server) Stop() {
	s.stopAccepting()
	_ = s.c.Listener.Close() // fails only if it was closed before
}

// Hear returns when everything that muster-pmix said has been acted on. Call it after Stop.
func (s *Server) Hear() {
	s.launchOnce.Do(func() {})
	if s.control != nil {
		_ = s.control.SetReadDeadline(time.Now().Add(lastWordsTime)) // a closed socket needs none
		<-s.heard
	}
}

// Close ends everything, and removes the directory of a muster-pmix that was killed.
func (s *Server) Close() {
	s.Stop()
	s.launchOnce.Do(func() {})
	if s.control == nil {
		s.wait.Wait()
		return
	}
	_ = s.control.Close() // wakes its reader and writer
	_ = s.clients.Close()
	s.wait.Wait()
	if err := os.RemoveAll(s.c.Step.GetPlan().GetDirectory()); err != nil {
		s.c.Log.Warn("removing the PMIx directory", "error", err)
	}
}

func (s *Server) fail(f pmi.Failure) {
	s.failOnce.Do(func() {
		s.nodes.Abort(f)
		s.c.End(f)
	})
}

func (s *Server) launch() {
	err := s.startProgram()
	if err != nil && s.accepting.Err() == nil {
		s.fail(pmi.Failure{Rank: -1, Sentence: fmt.Sprintf("node %s cannot start its PMIx server: %v", s.c.NodeName, err)})
	}
}

func (s *Server) startProgram() error {
	control, controlFD, err := newSocketPair(unix.SOCK_STREAM)
	if err != nil {
		return err
	}
	defer unix.Close(controlFD)
	clients, clientsFD, err := newSocketPair(unix.SOCK_SEQPACKET)
	if err != nil {
		return errors.Join(err, control.Close())
	}
	defer unix.Close(clientsFD)
	if err := s.c.Launch(s.accepting, controlFD, clientsFD); err != nil {
		return errors.Join(err, control.Close(), clients.Close())
	}
	s.control, s.clients = control, clients
	s.wait.Go(s.writeMessages)
	s.wait.Go(s.readMessages)
	return nil
}

// writeMessages runs until Stop. If a write fails, the reader reports that muster-pmix has ended.
func (s *Server) writeMessages() {
	defer s.control.CloseWrite()
	message := &supervisorv1.PmixMessage{Kind: &supervisorv1.PmixMessage_Start{Start: s.c.Step}}
	for WriteMessage(s.control, message) == nil {
		select {
		case message = <-s.queue:
		case message = <-s.relayed:
		case <-s.accepting.Done():
			if len(s.queue) == 0 {
				return
			}
			message = <-s.queue
		}
	}
}

func (s *Server) readMessages() {
	defer close(s.heard)
	reader := bufio.NewReader(s.control)
	// fencing holds a value while a fence runs, because muster-pmix asks for one at a time.
	fencing := make(chan struct{}, 1)
	for {
		message, err := ReadMessage(reader)
		if err != nil {
			break
		}
		switch kind := message.GetKind().(type) {
		case *supervisorv1.PmixMessage_Fence:
			fencing <- struct{}{}
			s.wait.Go(func() {
				defer func() { <-fencing }()
				s.runFence(kind.Fence)
			})
		case *supervisorv1.PmixMessage_Relay:
			s.nodes.Relay(int(kind.Relay.GetNode()), kind.Relay.GetData())
		case *supervisorv1.PmixMessage_Failure:
			s.fail(convertFailure(kind.Failure))
		}
	}
	if s.accepting.Err() == nil {
		s.fail(pmi.Failure{Rank: -1, Sentence: "the PMIx server of node " + s.c.NodeName +
			" has ended unexpectedly; the output of the node's first task may say why"})
	}
}

func (s *Server) runFence(mine []byte) {
	all, err := s.nodes.Gather(s.accepting, mine)
	switch {
	case err == nil:
		s.enqueue(&supervisorv1.PmixMessage{Kind: &supervisorv1.PmixMessage_Fence{Fence: all}})
	case s.accepting.Err() == nil && !errors.Is(err, pmi.ErrEnded):
		s.fail(pmi.Failure{Rank: -1, Sentence: "the MPI processes could not exchange their addresses: " + err.Error()})
	}
}

// convertFailure bounds what muster-pmix said: it runs as the user.
func convertFailure(failure *supervisorv1.PmixFailure) pmi.Failure {
	message := cmp.Or(fmt.Sprintf("%.*s", maxFailureRunes, failure.GetMessage()), "the PMIx server has failed")
	return pmi.Failure{Rank: int(failure.GetRank()), Code: int(failure.GetExitCode() & 0xff), Sentence: message}
}
