package pmix

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"os"

	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/encoding/protodelim"

	supervisorv1 "github.com/muster-hpc/muster/proto/muster/supervisor/v1"
)

const (
	// ClientsFD is the descriptor at which muster-pmix receives the tasks' connections.
	ClientsFD = 0
	// ControlFD is the descriptor at which muster-pmix exchanges messages with its supervisor.
	ControlFD = 6
	// LibraryVariable names the libpmix to load, if it is in the step's environment.
	LibraryVariable = "MUSTER_PMIX_LIBRARY"
	// ServerName is the PMIx namespace of the server itself.
	ServerName = "muster-pmix"

	// maxMessageBytes has room for the largest fence that package pmi carries.
	maxMessageBytes = 65 << 20
)

// WriteMessage sends one message.
func WriteMessage(w io.Writer, message *supervisorv1.PmixMessage) error {
	_, err := protodelim.MarshalTo(w, message)
	return err
}

// ReadMessage receives one message. io.EOF means that the other side has finished.
func ReadMessage(r *bufio.Reader) (*supervisorv1.PmixMessage, error) {
	message := new(supervisorv1.PmixMessage)
	return message, protodelim.UnmarshalOptions{MaxSize: maxMessageBytes}.UnmarshalFrom(r, message)
}

// OpenSocket takes over the descriptor of a Unix socket.
func OpenSocket(fd int) (*net.UnixConn, error) {
	conn, err := adoptSocket(fd)
	if err != nil {
		return nil, err
	}
	socket, isUnix := conn.(*net.UnixConn)
	if !isUnix {
		return nil, errors.Join(fmt.Errorf("descriptor %d is not a Unix socket", fd), conn.Close())
	}
	return socket, nil
}

func adoptSocket(fd int) (net.Conn, error) {
	file := os.NewFile(uintptr(fd), "socket")
	defer file.Close() // the connection has a copy
	return net.FileConn(file)
}

// newSocketPair returns the supervisor's end of a connection, and the descriptor for muster-pmix.
func newSocketPair(kind int) (*net.UnixConn, int, error) {
	fds, err := unix.Socketpair(unix.AF_UNIX, kind|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, 0, err
	}
	ours, err := OpenSocket(fds[0])
	if err != nil {
		return nil, 0, errors.Join(err, unix.Close(fds[1]))
	}
	return ours, fds[1], nil
}

func sendClient(clients *net.UnixConn, client *net.TCPConn) error {
	raw, err := client.SyscallConn()
	if err != nil {
		return err
	}
	var sendErr error
	err = raw.Control(func(fd uintptr) {
		_, _, sendErr = clients.WriteMsgUnix([]byte{0}, unix.UnixRights(int(fd)), nil)
	})
	return errors.Join(err, sendErr)
}

// ReceiveClient waits for the connection of a task. io.EOF means that none follows.
func ReceiveClient(clients *net.UnixConn) (net.Conn, error) {
	rights := make([]byte, unix.CmsgSpace(4))
	_, size, _, _, err := clients.ReadMsgUnix(make([]byte, 1), rights)
	if err != nil {
		return nil, err
	}
	messages, err := unix.ParseSocketControlMessage(rights[:size])
	if err != nil {
		return nil, err
	}
	if len(messages) == 0 {
		return nil, errors.New("a connection arrived without its descriptor; raise the limit of open files (ulimit -n)")
	}
	fds, err := unix.ParseUnixRights(&messages[0])
	if err != nil {
		return nil, err
	}
	return adoptSocket(fds[0])
}
