//go:build cgo

package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"time"

	"github.com/muster-hpc/muster/node/run/pmix"
	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"
)

const (
	// maxFences bounds the fences that wait for their turn. MPI libraries have one at a time.
	maxFences = 64
	// stopTime bounds the library's cleanup, so that a library that hangs does not keep the step from ending.
	stopTime = 2 * time.Second
)

// fence is one that all its local tasks have entered.
type fence struct {
	data []byte
	// isLocal is set if no task of another node takes part.
	isLocal bool
	done    completion
}

// server is the host that libpmix calls. Its goroutines end with the process.
type server struct {
	step  *supervisorv1.PmixStart
	names []string
	link  *supervisorLink
	tasks *taskTracker
	modex *directModex
	// rootRanks tell libpmix that their user and group are 0.
	rootRanks []uint32
	// layout is set before the first client reaches the library.
	layout *layout
	fences chan fence
}

func (s *server) namespace() string { return s.step.GetPlan().GetNamespace() }

// serve returns when the supervisor has closed its connection.
func serve(step *supervisorv1.PmixStart, names []string, rootRanks []uint32, link *supervisorLink) error {
	if _, err := loadLibrary(); err != nil {
		return err
	}
	plan := step.GetPlan()
	s := &server{
		step: step, names: names, rootRanks: rootRanks, link: link, fences: make(chan fence, maxFences),
		tasks: &taskTracker{link: link, isAlone: step.GetSize() == 1, programs: make(map[uint32]int), connections: make(map[uint32]int)},
		modex: &directModex{
			link: link, namespace: plan.GetNamespace(), asked: make(map[uint32]*modexRequest), answering: make(map[nodeAndRank]bool),
		},
	}
	if err := os.Mkdir(plan.GetDirectory(), 0o700); err != nil {
		return err
	}
	defer os.RemoveAll(plan.GetDirectory())
	s.sendFence(encodeRanks(step.GetRanks())) // the layout is exchanged while the library starts
	if err := s.configureLibrary(); err != nil {
		return err
	}
	defer stopLibraryInTime()
	return s.handleMessages()
}

func (s *server) configureLibrary() error {
	directory := s.step.GetPlan().GetDirectory()
	err := errors.Join(
		os.Mkdir(namespaceDirectory(s.step.GetPlan()), 0o700),
		os.Chdir(directory),
		os.Setenv("PMIX_MCA_gds", "hash"),
		os.Setenv("PMIX_MCA_psec", "native"),
		os.Setenv("HWLOC_PLUGINS_PATH", directory), // has none: they would open every GPU
	)
	if err != nil {
		return err
	}
	return startLibrary(s, []attribute{
		textAttribute("pmix.srv.nspace", pmix.ServerName),
		rankAttribute("pmix.srv.rank", 0),
		textAttribute("pmix.srvr.tmpdir", directory),
		textAttribute("pmix.sys.tmpdir", directory),
		textAttribute("pmix.hname", s.names[s.step.GetNode()]),
		uint32Attribute("pmix.nodeid", s.step.GetNode()),
	})
}

func stopLibraryInTime() {
	stopped := make(chan struct{})
	go func() {
		stopLibrary()
		close(stopped)
	}()
	select {
	case <-stopped:
	case <-time.After(stopTime):
	}
}

func (s *server) sendFence(data []byte) {
	s.link.send(&supervisorv1.PmixMessage{Kind: &supervisorv1.PmixMessage_Fence{Fence: data}})
}

func (s *server) readMessages(messages chan<- *supervisorv1.PmixMessage) {
	defer close(messages)
	for {
		message, err := pmix.ReadMessage(s.link.reader)
		if err != nil {
			return
		}
		messages <- message
	}
}

// handleMessages runs the fences one after the other. The first is that of the layout.
func (s *server) handleMessages() error {
	messages := make(chan *supervisorv1.PmixMessage)
	go s.readMessages(messages)
	repeat := time.NewTicker(modexRepeat)
	defer repeat.Stop()
	var running fence
	var waiting <-chan fence // nil while a fence runs
	for {
		select {
		case <-repeat.C:
			s.modex.repeatRequests()
		case running = <-waiting:
			if running.isLocal {
				running.done(statusSuccess, running.data)
				continue
			}
			waiting = nil
			s.sendFence(running.data)
		case message, isOpen := <-messages:
			if !isOpen {
				return nil
			}
			switch kind := message.GetKind().(type) {
			case *supervisorv1.PmixMessage_Fence:
				waiting = s.fences
				if s.layout != nil {
					running.done(statusSuccess, kind.Fence)
				} else if err := s.admitTasks(kind.Fence); err != nil {
					return err
				}
			case *supervisorv1.PmixMessage_Relay:
				if s.layout != nil { // otherwise the request is repeated
					s.modex.receive(kind.Relay)
				}
			case *supervisorv1.PmixMessage_TaskEnded:
				s.tasks.end(kind.TaskEnded)
			}
		}
	}
}

func (s *server) registerStep() error {
	return registerNamespace(s.namespace(), len(s.step.GetRanks()), describeStep(s.step, s.names, s.layout))
}

// admitTasks registers the step with the library, and lets the tasks' connections through.
func (s *server) admitTasks(encodedLayout []byte) error {
	var err error
	if s.layout, err = decodeLayout(encodedLayout, len(s.names), s.step.GetSize()); err != nil {
		return err
	}
	local := s.step.GetRanks()
	if err := s.registerStep(); err != nil {
		return err
	}
	for _, rank := range local {
		uid, gid := os.Geteuid(), os.Getegid()
		if slices.Contains(s.rootRanks, rank) {
			uid, gid = 0, 0
		}
		if err := registerClient(s.namespace(), rank, uid, gid); err != nil {
			return err
		}
	}
	address, err := findLibraryAddress(s.namespace(), local[0])
	if err != nil {
		return err
	}
	clients, err := pmix.OpenSocket(pmix.ClientsFD)
	if err != nil {
		return fmt.Errorf("receive the tasks' connections: %w", err)
	}
	go func() {
		if err := s.forwardClients(clients, address); !errors.Is(err, io.EOF) {
			s.link.fail(-1, 0, "node %s cannot connect a task to libpmix: %v", s.names[s.step.GetNode()], err)
		}
	}()
	return nil
}

// enterFence takes a fence of the ranks. The supervisors join all nodes, so a fence must involve all of them or only this one.
func (s *server) enterFence(ranks []uint32, data []byte, done completion) status {
	nodes := s.layout.countNodes(ranks)
	if nodes != 1 && nodes != len(s.names) {
		return statusNotSupported
	}
	select {
	case s.fences <- fence{data: data, isLocal: nodes == 1, done: done}:
		return statusSuccess
	default:
		return statusNotSupported
	}
}

func (s *server) fetchModex(rank uint32, done completion) status {
	node, exists := s.layout.nodeOfRank[rank]
	if !exists || node == s.step.GetNode() {
		return statusNotFound
	}
	s.modex.fetch(node, rank, done)
	return statusSuccess
}
