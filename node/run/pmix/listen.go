package pmix

import (
	"bytes"
	"context"
	"errors"
	"net"
	"strconv"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// greetingTime and maxGreetingBytes bound a connection until it has named the namespace. libpmix does so at once.
	greetingTime     = 30 * time.Second
	maxGreetingBytes = 4096
	// maxStrangers are the connections, beside one of each task, that may be waited for at a time. Any local user can connect.
	maxStrangers = 64
	// acceptPause follows a failure to accept, such as a lack of descriptors.
	acceptPause = 100 * time.Millisecond
)

// Listen opens the socket at which a step's tasks find their PMIx server.
func Listen() (*net.TCPListener, error) {
	return net.ListenTCP("tcp4", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
}

// Environment returns the variables by which libpmix in a task finds the server. They are what PMIx_server_setup_fork would
// return, which cannot be asked before the server runs. The hash store needs no shared files, so containers need no mount.
func (s *Server) Environment(rank uint32) []string {
	uri := ServerName + ".0;tcp4://" + s.c.Listener.Addr().String()
	return []string{
		"PMIX_NAMESPACE=" + s.c.Step.GetPlan().GetNamespace(),
		"PMIX_RANK=" + strconv.FormatUint(uint64(rank), 10),
		"PMIX_HOSTNAME=" + s.c.NodeName,
		"PMIX_SERVER_URI2=" + uri,
		"PMIX_SERVER_URI21=" + uri,
		"PMIX_SERVER_URI3=" + uri,
		"PMIX_SERVER_URI4=" + uri,
		"PMIX_SERVER_URI41=" + uri,
		"PMIX_SECURITY_MODE=native",
		"PMIX_GDS_MODULE=hash",
		"PMIX_BFROP_BUFFER_TYPE=PMIX_BFROP_BUFFER_NON_DESC",
	}
}

// acceptClients runs until the listener is closed.
func (s *Server) acceptClients() {
	slots := make(chan struct{}, len(s.c.Step.GetRanks())+maxStrangers)
	for {
		conn, err := s.c.Listener.AcceptTCP()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil {
			s.c.Log.Warn("accepting a PMIx client", "error", err)
			time.Sleep(acceptPause)
			continue
		}
		slots <- struct{}{} // Stop frees all slots
		s.wait.Go(func() {
			defer func() { <-slots }()
			s.admitClient(conn)
		})
	}
}

// admitClient passes a task's connection to muster-pmix, which it starts if need be.
func (s *Server) admitClient(conn *net.TCPConn) {
	defer conn.Close()
	defer context.AfterFunc(s.accepting, func() { _ = conn.SetReadDeadline(time.Now()) })()
	if !s.namesNamespace(conn) {
		return
	}
	s.launchOnce.Do(s.launch)
	if s.clients == nil {
		return
	}
	if err := sendClient(s.clients, conn); err != nil {
		s.c.Log.Warn("passing a connection to muster-pmix", "error", err)
	}
}

// namesNamespace waits for the namespace to appear in a connection's first bytes, and leaves them unread.
func (s *Server) namesNamespace(conn *net.TCPConn) bool {
	raw, err := conn.SyscallConn()
	if err != nil || conn.SetReadDeadline(time.Now().Add(greetingTime)) != nil || s.accepting.Err() != nil {
		return false
	}
	namespace := []byte(s.c.Step.GetPlan().GetNamespace())
	greeting := make([]byte, maxGreetingBytes)
	found := false
	err = raw.Read(func(fd uintptr) (done bool) {
		size, _, err := unix.Recvfrom(int(fd), greeting, unix.MSG_PEEK)
		if err != nil {
			return !errors.Is(err, unix.EAGAIN)
		}
		found = bytes.Contains(greeting[:size], namespace)
		return found || size == 0 || size == len(greeting)
	})
	return err == nil && found
}
