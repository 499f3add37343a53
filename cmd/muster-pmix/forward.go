//go:build cgo

package main

import (
	"bytes"
	"encoding/binary"
	"io"
	"net"

	"github.com/muster-hpc/muster/node/run/pmix"
)

// greetingBytes hold what libpmix sends on connecting. The supervisor has waited for it.
const greetingBytes = 4096

// forwardClients joins each task's connection to one with the library, which cannot take over a socket.
func (s *server) forwardClients(clients *net.UnixConn, address string) error {
	for {
		task, err := pmix.ReceiveClient(clients)
		if err != nil {
			return err
		}
		library, err := net.Dial("tcp4", address)
		if err != nil {
			return err
		}
		go s.forward(task, library.(*net.TCPConn))
	}
}

// forward returns when the library has seen the end of the task's connection. That is the only sign of a crash if the MPI program
// is the child of a shell.
func (s *server) forward(task net.Conn, library *net.TCPConn) {
	greeting := make([]byte, greetingBytes)
	size, _ := task.Read(greeting) // the copy meets the error again
	greeting = greeting[:size]
	if rank, isNamed := parseRank(greeting, s.namespace()); isNamed {
		s.tasks.open(rank)
		defer s.closeConnection(rank)
	}
	go func() {
		copyPlainly(library, io.MultiReader(bytes.NewReader(greeting), task))
		_ = library.CloseWrite()
	}()
	copyPlainly(task, library)
	_ = task.Close()
	_ = library.Close()
}

// closeConnection lets the only task of a step run another program after a crash: the library has stopped counting the task.
func (s *server) closeConnection(rank uint32) {
	if hasCrashed := s.tasks.close(rank); hasCrashed && s.tasks.isAlone {
		if err := s.registerStep(); err != nil {
			s.link.fail(int32(rank), 0, "task %d cannot run another MPI program: %v", rank, err)
		}
	}
}

// parseRank reads the rank that follows the namespace in a client's greeting.
func parseRank(greeting []byte, namespace string) (rank uint32, isNamed bool) {
	_, rest, _ := bytes.Cut(greeting, []byte(namespace+"\x00"))
	if len(rest) < 4 {
		return 0, false
	}
	return binary.BigEndian.Uint32(rest), true
}

func copyPlainly(to io.Writer, from io.Reader) {
	// Hiding the types avoids splice, which would hold two more descriptors for each direction.
	_, _ = io.Copy(struct{ io.Writer }{to}, struct{ io.Reader }{from}) // either side treats an error as the end
}
